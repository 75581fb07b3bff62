//! Keeps what is logged, for tests of log lines.

use std::{
    fmt::{Debug, Write},
    mem,
    sync::{Arc, Mutex},
};

use tracing::{
    Event, Level, Metadata, Subscriber,
    field::{Field, Visit},
    span,
    subscriber::{DefaultGuard, set_default},
};

/// The warnings and errors that this thread logs, whatever crate they come from. Each line has the
/// level, the target and all fields.
#[derive(Clone, Default)]
pub(in crate::groups) struct LogLines(Arc<Mutex<Vec<String>>>);

impl LogLines {
    /// Keeps lines for as long as the guard lives.
    pub(in crate::groups) fn keep() -> (Self, DefaultGuard) {
        let lines = Self::default();
        let guard = set_default(lines.clone());
        (lines, guard)
    }

    /// The lines since the last call.
    pub(in crate::groups) fn take(&self) -> Vec<String> {
        mem::take(&mut self.0.lock().unwrap())
    }

    /// Counts the lines since the last call that contain these words.
    pub(in crate::groups) fn count(&self, words: &str) -> usize {
        self.take().iter().filter(|line| line.contains(words)).count()
    }
}

impl Visit for LogLines {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if let Some(line) = self.0.lock().unwrap().last_mut() {
            write!(line, " {field}={value:?}").unwrap();
        }
    }
}

impl Subscriber for LogLines {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn event(&self, event: &Event<'_>) {
        let of = event.metadata();
        self.0.lock().unwrap().push(format!("{} {}", of.level(), of.target()));
        event.record(&mut self.clone());
    }

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
