//! `cargo run --example attested --features attested`.

use std::process::Command;

use mosaik::tee::Measurement;
use mosaik_tests::{example, unique_name};
use simulated_tee::tdx::Domain;

/// Returns the output of a run, or its errors. The example bounds its own time.
fn run(arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(example("attested"));
    let output = command
        .args(["--network", &unique_name(), "--mdns=false"])
        .args(arguments)
        .output()
        .unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() { Ok(printed) } else { Err(printed) }
}

#[test]
#[cfg_attr(not(all(unix, debug_assertions)), ignore = "needs Unix and a debug build")]
fn payments_pass_the_corridor_and_every_line_warns() {
    let printed = run(&["--simulate"]).unwrap();
    assert!(printed.lines().all(|line| line.contains("SIMULATED")), "{printed}");
    assert!(printed.contains("990000 cents declined") && !printed.contains("4111 "), "{printed}");
    assert!(printed.contains("the outsider received nothing"), "{printed}");
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "needs a debug build")]
fn machine_and_its_ticket_file_measure_the_same() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    assert!(run(&["measure", path]).unwrap_err().contains("no ticket"));
    run(&["--simulate", "ticket", path]).unwrap();
    let printed = run(&["--simulate", "measure"]).unwrap();
    let mrtd = Measurement::new(Domain::default().mrtd);
    assert!(printed.contains(&format!(".require_mrtd(\"{mrtd}\")")), "{printed}");
    assert_eq!(run(&["measure", path, "--simulate"]).unwrap(), printed);
}
