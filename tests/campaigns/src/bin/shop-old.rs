//! The service of `faults --change behaviour`, before its fix.

use mosaik_campaigns::faults::{ShopBuild, serve_shop};

fn main() -> std::process::ExitCode {
    serve_shop(ShopBuild::Old)
}
