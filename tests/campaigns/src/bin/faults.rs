//! Groups in real processes under seeded faults. See `faults --help`.

use std::process::ExitCode;

fn main() -> ExitCode {
    mosaik_campaigns::faults::main().unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::from(2)
    })
}
