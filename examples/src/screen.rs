//! Terminal output that is printed above the line being typed.

use std::io::{self, IsTerminal, Write};

/// Standard output: a terminal with a prompt, or plain lines.
#[derive(Debug)]
pub struct Screen {
    prompt: String,
    interactive: bool,
}

impl Screen {
    /// Creates a screen on standard output with the given prompt.
    pub fn new(prompt: String) -> Self {
        let interactive = io::stdin().is_terminal() && io::stdout().is_terminal();
        Self { prompt, interactive }
    }

    /// Returns true if both standard input and standard output are terminals.
    pub fn is_interactive(&self) -> bool {
        self.interactive
    }

    /// Prints the prompt.
    pub fn prompt(&self) {
        if self.interactive {
            self.write(&format!("\r\x1b[K{}", self.prompt));
        }
    }

    /// Ends the prompt line.
    pub fn end_prompt(&self) {
        if self.interactive {
            self.write("\n");
        }
    }

    /// Prints a line.
    ///
    /// The terminal buffers the current input until Enter is pressed, so it cannot be redrawn. The
    /// line is inserted above it instead.
    pub fn print(&self, line: impl AsRef<str>) {
        let line = line.as_ref();
        if !self.interactive {
            return self.write(&format!("{line}\n"));
        }

        let rows = self.rows(line);
        let text = format!(
            // Scroll if needed, so that `rows` rows fit below the cursor.
            "{down}\x1b[{rows}A\
             \x1b7\r\x1b[{rows}L{line}\x1b8\
             \x1b[{rows}B",
            down = "\x1bD".repeat(rows),
        );
        self.write(&text);
    }

    /// Returns an upper bound on the rows that a line occupies.
    fn rows(&self, line: &str) -> usize {
        let width = width().unwrap_or(80).max(1);
        // East Asian characters and most emoji are two columns wide.
        let columns: usize = line.chars().map(|c| if c < '\u{1100}' { 1 } else { 2 }).sum();
        columns.div_ceil(width).max(1)
    }

    fn write(&self, text: &str) {
        let mut out = io::stdout().lock();
        // Ignore errors: the terminal may have been closed.
        let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
    }
}

/// Returns the width of the terminal in columns, if known.
#[cfg(unix)]
fn width() -> Option<usize> {
    let size = rustix::termios::tcgetwinsize(rustix::stdio::stdout()).ok()?;
    Some(usize::from(size.ws_col))
}

#[cfg(not(unix))]
fn width() -> Option<usize> {
    None
}

/// Strips control characters, with which a peer could take over the terminal.
pub fn printable(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).collect()
}
