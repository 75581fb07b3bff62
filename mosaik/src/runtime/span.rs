//! Durations on the command line.

use std::time::Duration;

/// Reads a duration such as `500ms`, `1.5s`, `10m`, `8h` or `30d`; seconds without a unit.
pub fn span(text: &str) -> Result<Duration, String> {
    const UNITS: [(&str, f64); 6] =
        [("ms", 0.001), ("s", 1.0), ("m", 60.0), ("h", 3600.0), ("d", 86_400.0), ("", 1.0)];
    const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);
    let text = text.trim().to_ascii_lowercase();
    let read = |(unit, seconds): &(&str, f64)| {
        let number: f64 = text.strip_suffix(unit)?.trim().parse().ok()?;
        Duration::try_from_secs_f64(number * seconds).ok()
    };
    let span = UNITS.iter().find_map(read).filter(|span| !span.is_zero() && *span <= CENTURY);
    span.ok_or_else(|| "expected a time such as 500ms, 10s, 5m, 8h or 30d".to_owned())
}
