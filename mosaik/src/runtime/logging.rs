//! Human-readable logging to standard error.

use std::io::{self, IsTerminal};

use tracing_subscriber::EnvFilter;

/// Starts logging by `filter`. A program that has set up its own keeps that.
pub(super) fn start(filter: &str) {
    let (filter, wrong) = match filter.parse::<EnvFilter>() {
        Ok(filter) => (filter, None),
        Err(error) => (EnvFilter::new("info"), Some(error)),
    };

    let started = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(io::stderr)
        // The report of a failed write would go to the same closed pipe, and panic.
        .log_internal_errors(false)
        .with_ansi(io::stderr().is_terminal())
        .try_init();
    if let (Ok(()), Some(error)) = (started, wrong) {
        tracing::warn!(%error, "MOSAIK_LOG is not understood; logging at level info");
    }
}

/// Returns the filter for a count of `-v` flags. Dependencies get a stricter level: they are
/// verbose, and without internet they warn about every unreachable address service.
pub(super) fn filter(verbose: u8) -> String {
    let (ours, below) = match verbose {
        0 => ("info", "error"),
        1 => ("debug", "warn"),
        2 => ("trace", "info"),
        _ => return "trace".to_owned(),
    };
    let below = BELOW.map(|target| format!("{target}={below}")).join(",");
    // Where the DHT is blocked it reports an error every few seconds.
    let dht = if verbose < 2 { "off" } else { "warn" };
    format!("{ours},{below},mainline={dht}")
}

/// Returns a user's filter with the DHT silenced, unless the filter names it. A blocked DHT reports
/// an error every few seconds.
pub(super) fn written(filter: String) -> String {
    if filter.contains("mainline") { filter } else { format!("{filter},mainline=off") }
}

/// The logging targets of mosaik's dependencies.
const BELOW: [&str; 9] = [
    "iroh",
    "iroh_relay",
    "net_report",
    "netwatch",
    "noq",
    "noq_proto",
    "noq_udp",
    "openraft",
    "portmapper",
];
