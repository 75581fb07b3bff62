//! Prints results as text or JSON.
//!
//! Names and values come from peers, so no control character of a text reaches the terminal.

use std::{
    env,
    fmt::Display,
    io::{self, IsTerminal, Write},
    time::Duration,
};

use anyhow::ensure;
use serde::Serialize;

/// The style of a text on a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    Plain = 0,
    Bold = 1,
    Dim = 2,
    Bad = 31,
    Good = 32,
    Warning = 33,
}

/// One cell of a table, or one part of a line.
#[derive(Clone, Debug)]
pub struct Styled(Tone, String);

impl Tone {
    pub fn of(self, text: impl Display) -> Styled {
        Styled(self, printable(&text.to_string()))
    }
}

impl<T: Display> From<T> for Styled {
    fn from(text: T) -> Self {
        Tone::Plain.of(text)
    }
}

/// Replaces control characters by their escapes.
pub fn printable(text: &str) -> String {
    let escaped =
        |c: char| if c.is_control() { c.escape_default().collect() } else { String::from(c) };
    if text.contains(char::is_control) { text.chars().map(escaped).collect() } else { text.into() }
}

#[derive(Clone, Copy, Debug)]
pub struct Output {
    pub is_json: bool,
    is_coloured: bool,
    /// True if the user has agreed to every question.
    pub is_confirmed: bool,
}

impl Output {
    pub fn new(is_json: bool, is_confirmed: bool) -> Self {
        let is_unwanted = env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || env::var_os("TERM").is_some_and(|value| value == "dumb");
        Self { is_json, is_confirmed, is_coloured: io::stdout().is_terminal() && !is_unwanted }
    }

    /// Prints `value` with `--json`, and otherwise runs `text`.
    pub fn either(
        &self,
        value: &impl Serialize,
        text: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        if self.is_json {
            writeln!(io::stdout(), "{}", serde_json::to_string(value)?)
        } else {
            text()
        }
    }

    pub fn line(&self, text: impl Into<Styled>) -> io::Result<()> {
        self.parts([text.into()])
    }

    /// Prints a line of several parts.
    pub fn parts(&self, parts: impl IntoIterator<Item = Styled>) -> io::Result<()> {
        let paint = |Styled(tone, text)| match tone {
            _ if !self.is_coloured || tone == Tone::Plain => text,
            _ => format!("\x1b[{}m{text}\x1b[0m", tone as u8),
        };
        writeln!(io::stdout(), "{}", parts.into_iter().map(paint).collect::<String>().trim_end())
    }

    /// Prints aligned columns, under a heading unless that is empty.
    pub fn table(&self, heading: &[&str], rows: Vec<Vec<Styled>>) -> io::Result<()> {
        /// A longer cell shifts only the rest of its own row.
        const WIDEST: usize = 60;
        let heading: Vec<_> =
            heading.iter().map(|name| Tone::Dim.of(name.to_uppercase())).collect();
        let rows: Vec<_> =
            [heading].into_iter().filter(|row| !row.is_empty()).chain(rows).collect();

        let mut widths = vec![0; rows.iter().map(Vec::len).max().unwrap_or(0)];
        for (column, cell) in rows.iter().flat_map(|row| (0..).zip(row)) {
            widths[column] = cell.1.chars().count().clamp(widths[column], WIDEST);
        }

        rows.into_iter().try_for_each(|row| {
            let cells = row.into_iter().zip(&widths).flat_map(|(cell, width)| {
                let gap = " ".repeat(width.saturating_sub(cell.1.chars().count()) + 2);
                [cell, gap.into()]
            });
            self.parts(cells)
        })
    }

    /// Says what is about to be lost, and fails unless the user agrees.
    pub async fn confirm(&self, risk: impl Display) -> anyhow::Result<()> {
        if self.is_confirmed {
            return Ok(());
        }
        ensure!(
            io::stdin().is_terminal() && io::stderr().is_terminal(),
            "{risk}. Nothing was done, since there is no terminal to ask at: add --yes to go on"
        );

        write!(io::stderr(), "warning: {}.\nGo on? [y/N] ", printable(&risk.to_string()))?;
        // On another thread, so that Ctrl-C is noticed.
        let line = tokio::task::spawn_blocking(|| io::stdin().lines().next().transpose()).await??;
        let line = line.unwrap_or_default().trim().to_lowercase();
        ensure!(line == "y" || line == "yes", "nothing was done");
        Ok(())
    }

    /// Prints a remark that is no part of the result, to standard error.
    pub fn note(&self, text: impl Display) {
        self.aside("note", &text.to_string());
    }

    pub fn error(&self, error: &anyhow::Error) {
        self.aside("error", &format!("{error:#}"));
    }

    fn aside(&self, kind: &str, text: &str) {
        // A failed write cannot be reported anywhere.
        let _ = match self.is_json {
            true => writeln!(io::stderr(), "{}", serde_json::json!({ kind: text })),
            false => writeln!(io::stderr(), "{kind}: {}", printable(text)),
        };
    }
}

/// Formats a number with three significant digits and a decimal prefix, such as `1.25 M`.
pub fn scaled(value: f64, unit: &str) -> String {
    let prefixes = [(1e9, "G"), (1e6, "M"), (1e3, "k")];
    let (size, prefix) = prefixes.into_iter().find(|(size, _)| value >= *size).unwrap_or((1.0, ""));
    let value = value / size;
    let decimals = [100.0, 10.0].into_iter().filter(|least| value < *least && value > 0.0).count();
    let decimals = if prefix.is_empty() && unit == "B" { 0 } else { decimals };
    let gap = if prefix.is_empty() && unit.starts_with('/') { "" } else { " " };
    format!("{value:.decimals$}{gap}{prefix}{unit}")
}

/// Formats a rate, or a dash if it is not known.
pub fn rate(value: Option<f64>, unit: &str) -> String {
    value.map_or_else(|| "-".to_owned(), |value| scaled(value, unit))
}

/// Formats a duration in its largest unit.
pub fn time(span: Duration) -> String {
    match span.as_secs_f64() {
        seconds if seconds < 0.001 => format!("{:.0} µs", seconds * 1e6),
        seconds if seconds < 1.0 => format!("{:.1} ms", seconds * 1e3),
        seconds if seconds < 120.0 => format!("{seconds:.1} s"),
        seconds if seconds < 7200.0 => format!("{:.0} min", seconds / 60.0),
        seconds if seconds < 172_800.0 => format!("{:.0} h", seconds / 3600.0),
        seconds => format!("{:.0} d", seconds / 86_400.0),
    }
}

pub fn size(bytes: u64) -> String {
    match (bytes.max(1).ilog2() / 10).min(4) as usize {
        0 => format!("{bytes} B"),
        power => format!(
            "{:.1} {}iB",
            bytes as f64 / (1_u64 << (10 * power)) as f64,
            ["K", "M", "G", "T"][power - 1]
        ),
    }
}

pub fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
