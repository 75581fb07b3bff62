//! Human-readable logging to standard error.

use std::io::{self, IsTerminal};

use tracing::Subscriber;
use tracing_subscriber::{EnvFilter, Layer, Registry, prelude::*, registry::LookupSpan};

#[cfg(feature = "opentelemetry")]
use crate::trace::{OtlpError, OtlpExporter};

/// Starts logging by `filter`. A program that has set up its own keeps that.
#[cfg(any(feature = "cli", not(feature = "opentelemetry")))]
pub(super) fn start(filter: &str) {
    start_beside(filter, None);
}

/// Like `start`, and exports spans if the environment names a collector. The host of a confidential node must
/// not get them, since the program's spans may have any value as a field.
#[cfg(feature = "opentelemetry")]
pub(super) fn start_with_traces(
    filter: &str,
    is_confidential: bool,
) -> Result<Option<OtlpExporter>, OtlpError> {
    let exporter = if is_confidential { None } else { OtlpExporter::from_env()? };
    start_beside(filter, exporter.as_ref().map(|exporter| exporter.layer().boxed()));

    if is_confidential && OtlpExporter::is_requested() {
        tracing::warn!("the OTEL_ variables have no effect on a confidential node");
    }
    if exporter.is_some() {
        for name in OtlpExporter::ignored_variables() {
            tracing::warn!("the export of traces does not support {name}, and ignores it");
        }
    }
    Ok(exporter)
}

fn start_beside(filter: &str, other: Option<Box<dyn Layer<Registry> + Send + Sync>>) {
    let (filter, wrong) = match filter.parse::<EnvFilter>() {
        Ok(filter) => (filter, None),
        Err(error) => (EnvFilter::new("info"), Some(error)),
    };

    let registry = tracing_subscriber::registry();
    let started = match other {
        Some(other) => registry.with(other).with(log().with_filter(filter)).try_init(),
        // A filter for the whole subscriber costs less than one for a layer.
        None => registry.with(log()).with(filter).try_init(),
    };
    if let (Ok(()), Some(error)) = (started, wrong) {
        tracing::warn!(%error, "MOSAIK_LOG is not understood; logging at level info. \
            Correct the filter");
    }
}

fn log<S: Subscriber + for<'span> LookupSpan<'span>>() -> impl Layer<S> {
    tracing_subscriber::fmt::layer()
        .with_writer(io::stderr)
        // The report of a failed write would go to the same closed pipe, and panic.
        .log_internal_errors(false)
        .with_ansi(io::stderr().is_terminal())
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
