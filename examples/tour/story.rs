//! The tour's output, formatted for a terminal or a pipe, with or without colours.

use std::{
    env, fmt,
    io::{IsTerminal, Write, stdout},
    time::{Duration, Instant},
};

use anyhow::bail;

use crate::cluster::NodeHandle;

/// The column at which text wraps.
const WIDTH: usize = 84;
const INDENT: &str = "   ";

const PLAIN: &str = "0";
const BOLD: &str = "1";
const DIM: &str = "2";
const RED: &str = "1;31";
const GREEN: &str = "32";
/// The nodes' colours, assigned in start order.
const NODE_COLOURS: [&str; 4] = ["1;36", "1;33", "1;35", "1;34"];

/// Prints a line, ignoring errors so that a closed pipe does not abort the tour.
macro_rules! print_line {
    ($($text:tt)*) => {{
        let _ = writeln!(stdout(), $($text)*);
    }};
}

/// Prints the tour and counts its verified claims.
#[derive(Debug)]
pub struct Story {
    coloured: bool,
    started: Instant,
    chapters: usize,
    claims: usize,
}

impl Story {
    pub fn new() -> Self {
        let unwanted = env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || env::var_os("TERM").is_some_and(|value| value == "dumb");
        let coloured = stdout().is_terminal() && !unwanted;
        Self { coloured, started: Instant::now(), chapters: 0, claims: 0 }
    }

    fn paint(&self, style: &str, text: impl fmt::Display) -> String {
        if self.coloured && style != PLAIN {
            format!("\x1b[{style}m{text}\x1b[0m")
        } else {
            text.to_string()
        }
    }

    /// Prints a chapter heading.
    pub fn chapter(&mut self, title: &str) {
        self.chapters += 1;
        print_line!("\n{}", self.paint(BOLD, format!("{}. {title}", self.chapters)));
    }

    /// Prints a wrapped paragraph.
    pub fn text(&self, text: &str) {
        let mut line = String::new();
        for word in text.split_whitespace() {
            if INDENT.len() + line.chars().count() + 1 + word.chars().count() > WIDTH {
                print_line!("{INDENT}{line}");
                line.clear();
            }
            if !line.is_empty() {
                line.push(' ');
            }
            line.push_str(word);
        }
        print_line!("{INDENT}{line}");
    }

    /// Prints an event of one node.
    pub fn event(&self, node: &NodeHandle, text: impl fmt::Display) {
        let style = NODE_COLOURS[node.number() % NODE_COLOURS.len()];
        // Pad before painting: escape codes would count towards the width.
        let name = self.paint(style, format!("{:<5}", node.name()));
        print_line!("{INDENT}  {name} {text}");
    }

    /// Prints a dimmed progress line.
    pub fn progress(&self, text: impl fmt::Display) {
        print_line!("{INDENT}  {}", self.paint(DIM, text));
    }

    /// Prints a claim if it holds, and returns an error otherwise.
    pub fn claim(&mut self, holds: bool, text: impl fmt::Display) -> anyhow::Result<()> {
        if !holds {
            bail!("claim failed: {text}");
        }
        self.claims += 1;
        print_line!("{INDENT}{} {text}", self.paint(GREEN, "✔"));
        Ok(())
    }

    pub fn print_success(&self) {
        let took = human(self.started.elapsed());
        let end = format!("Done: {} claims verified in {took}.", self.claims);
        print_line!("\n{}", self.paint(BOLD, end));
        print_line!("Next: cargo run --example ledger, in three terminals.");
    }

    pub fn print_failure(&self, error: &anyhow::Error) {
        print_line!("\n{} {error:#}", self.paint(RED, "✘ The tour failed:"));
    }
}

/// Formats a duration with a suitable unit.
pub fn human(duration: Duration) -> String {
    match duration.as_secs_f64() {
        seconds if seconds < 0.001 => format!("{:.0} µs", seconds * 1e6),
        seconds if seconds < 1.0 => format!("{:.0} ms", seconds * 1e3),
        seconds => format!("{seconds:.1} s"),
    }
}
