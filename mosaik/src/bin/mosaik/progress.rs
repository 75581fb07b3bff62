//! Shows the progress of a backup or a restore on standard error.

use std::{
    cell::Cell,
    io::{self, IsTerminal, Write},
    time::{Duration, Instant},
};

use mosaik::inspect::{BackupProgress, BackupStage};

use crate::output::{Output, printable, scaled};

/// The time between two updates on a terminal, where each replaces the last, and elsewhere.
const ON_TERMINAL: Duration = Duration::from_millis(100);
const ELSEWHERE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct ProgressLine<'a> {
    name: &'a str,
    /// The size of the file that is sent, if it is known.
    size: Option<u64>,
    is_json: bool,
    is_terminal: bool,
    shown_at: Cell<Instant>,
    shown: Cell<Option<(BackupStage, u64)>>,
}

impl<'a> ProgressLine<'a> {
    pub fn new(name: &'a str, size: Option<u64>, out: &Output) -> Self {
        let is_json = out.is_json;
        let is_terminal = io::stderr().is_terminal() && !out.is_json;
        let shown_at = Instant::now().into();
        let shown = None.into();
        Self { name, size, is_json, is_terminal, shown_at, shown }
    }

    /// Shows the progress if an update is due, or a stage is complete.
    pub fn show(&self, BackupProgress { stage, bytes, total, .. }: BackupProgress) {
        let total = total.or(self.size);
        let pause = if self.is_terminal { ON_TERMINAL } else { ELSEWHERE };
        let is_due = match total == Some(bytes) {
            true => self.shown.get() != Some((stage, bytes)),
            false => self.shown_at.get().elapsed() >= pause,
        };
        if !is_due {
            return;
        }

        self.shown_at.set(Instant::now());
        self.shown.set(Some((stage, bytes)));

        let done = scaled(bytes as f64, "B");
        let amount = match total {
            Some(total) => format!("{done} of {}", scaled(total as f64, "B")),
            None => done,
        };
        let text =
            format!("{}: {} {amount}", printable(self.name), format!("{stage:?}").to_lowercase());

        // Here and below, a failed write cannot be reported anywhere.
        let _ = if self.is_json {
            let progress = serde_json::json!({
                "name": self.name, "stage": stage, "bytes": bytes, "total": total,
            });
            writeln!(io::stderr(), "{}", serde_json::json!({ "progress": progress }))
        } else if self.is_terminal {
            write!(io::stderr(), "\r{text}\x1b[K")
        } else {
            writeln!(io::stderr(), "{text}")
        };
    }
}

impl Drop for ProgressLine<'_> {
    fn drop(&mut self) {
        if self.is_terminal && self.shown.get().is_some() {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}
