//! Parses the values of flags and variables.

use std::{net::SocketAddr, path::PathBuf, str::FromStr, time::Duration};

use crate::{
    discovery::{self, FAILURE_DOMAIN, Label},
    network,
    system::text::clean,
};

/// Parses the [clean] form of a value.
pub(super) fn parsed<T: FromStr>(text: &str) -> Result<T, T::Err> {
    clean(text).parse()
}

/// Reads a socket address. Without a host it means all interfaces, and `localhost` is `127.0.0.1`.
pub(super) fn address(text: &str) -> Result<SocketAddr, &'static str> {
    let text = clean(text);
    let address = match text.rsplit_once(':') {
        Some(("", port)) => format!("0.0.0.0:{port}").parse(),
        Some((host, port)) if host.eq_ignore_ascii_case("localhost") => {
            format!("127.0.0.1:{port}").parse()
        }
        _ => text.parse(),
    };
    address.map_err(|_| "expected an IP address and a port, such as 10.0.0.5:4700 or :4700")
}

/// Reads a limit of memory. One without a unit, such as `512`, is too likely meant as more than bytes.
pub(super) fn memory_limit(text: &str) -> Result<u64, &'static str> {
    match parsed::<bytesize::ByteSize>(text) {
        Ok(size) if size >= bytesize::ByteSize::mib(1) => Ok(size.as_u64()),
        _ => Err("a limit of memory is at least 1 MiB, and is written as 512MiB, 2GB or in bytes"),
    }
}

pub(super) fn failure_domain(text: &str) -> Result<Label, discovery::Error> {
    format!("{FAILURE_DOMAIN}={}", clean(text)).parse()
}

/// Reads `GROUP=FILE`.
pub(super) fn group_file(text: &str) -> Result<(String, PathBuf), &'static str> {
    let (group, file) = clean(text).split_once('=').ok_or("expected GROUP=FILE")?;
    Ok((clean(group).into(), file.into()))
}

/// Reads a build id.
pub(super) fn build_id(text: &str) -> Result<String, network::Error> {
    network::build_id::check(clean(text)).map(|id| id.to_string())
}

/// Reads a duration such as `500ms`, `1.5s`, `10m`, `8h` or `30d`; seconds without a unit.
pub fn span(text: &str) -> Result<Duration, String> {
    const UNITS: [(&str, f64); 6] =
        [("ms", 0.001), ("s", 1.0), ("m", 60.0), ("h", 3600.0), ("d", 86_400.0), ("", 1.0)];
    const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);
    let text = clean(text).to_ascii_lowercase();
    let read = |(unit, seconds): &(&str, f64)| {
        let number: f64 = text.strip_suffix(unit)?.trim().parse().ok()?;
        Duration::try_from_secs_f64(number * seconds).ok()
    };
    let span = UNITS.iter().find_map(read).filter(|span| !span.is_zero() && *span <= CENTURY);
    span.ok_or_else(|| "expected a time such as 500ms, 10s, 5m, 8h or 30d".to_owned())
}
