//! Captures the log output of a test's nodes.

use std::{
    io,
    sync::{Arc, LazyLock, Mutex, PoisonError},
};

use tracing::{
    Dispatch, Level,
    subscriber::{DefaultGuard, NoSubscriber},
};

/// Collects what is logged on this thread until it is dropped. On a current-thread runtime these are all
/// tasks.
#[derive(Debug)]
pub struct NodeLog {
    lines: Lines,
    _guard: DefaultGuard,
}

#[derive(Clone, Debug, Default)]
struct Lines(Arc<Mutex<Vec<u8>>>);

impl io::Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl NodeLog {
    /// Starts capturing events at `WARN` and above.
    #[must_use]
    pub fn listen() -> Self {
        Self::listen_at(Level::WARN)
    }

    /// Starts capturing events at `level` and above.
    #[must_use]
    pub fn listen_at(level: Level) -> Self {
        // While there is one listener only, `tracing` asks just the thread that comes to a line first whether
        // anybody listens to it, and remembers the answer for all.
        static SECOND: LazyLock<Dispatch> =
            LazyLock::new(|| Dispatch::new(NoSubscriber::default()));
        LazyLock::force(&SECOND);
        let lines = Lines::default();
        let writer = lines.clone();
        let log = tracing_subscriber::fmt()
            .with_max_level(level)
            .with_ansi(false)
            .with_writer(move || writer.clone())
            .finish();
        Self { lines, _guard: tracing::subscriber::set_default(log) }
    }

    /// Returns the number of lines so far that contain `words`.
    #[must_use]
    pub fn count(&self, words: &str) -> usize {
        self.lines().lines().filter(|line| line.contains(words)).count()
    }

    /// Returns the output logged so far.
    #[must_use]
    pub fn lines(&self) -> String {
        let lines = self.lines.0.lock().unwrap_or_else(PoisonError::into_inner);
        String::from_utf8_lossy(&lines).into_owned()
    }
}
