//! Keeps openraft's lines of the level `info` out of a program's log, unless that has its `debug` lines too.
//!
//! They trace its algorithm, with dumps of its state, and would be most of a log at `info`. Openraft has no
//! setting for them, and a program's subscriber is not ours to change. So openraft's futures are polled under
//! a subscriber that passes all other events on to the program's.

use std::{cell::RefCell, future::poll_fn, pin::pin, sync::LazyLock};

use tracing::{
    Dispatch, Event, Level, Metadata, Subscriber, dispatcher,
    level_filters::LevelFilter,
    span::{Attributes, Id, Record},
    subscriber::Interest,
};

const TARGET: &str = "openraft";

/// One for the process, since each new subscriber makes `tracing` visit all call sites.
static FILTER: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(InfoFilter));

thread_local! {
    /// The program's subscriber, while this thread polls under the filter.
    static PROGRAM: RefCell<Option<Dispatch>> = const { RefCell::new(None) };
}

/// Runs a future of openraft. The check is made at each poll, so that it follows a filter that is reloaded.
pub(super) async fn filtered<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|cx| {
        let _filtered = is_needed().then(|| {
            let program = dispatcher::get_default(Dispatch::clone);
            (ProgramGuard(PROGRAM.replace(Some(program))), dispatcher::set_default(&FILTER))
        });
        future.as_mut().poll(cx)
    })
    .await
}

/// Runs the user's code, within a [`filtered`] future, under the program's subscriber. It needs spans.
pub(super) fn unfiltered<R>(run: impl FnOnce() -> R) -> R {
    let is_filtered = dispatcher::get_default(Dispatch::is::<InfoFilter>);
    match PROGRAM.with_borrow(|program| program.clone().filter(|_| is_filtered)) {
        Some(program) => dispatcher::with_default(&program, run),
        None => run(),
    }
}

/// It is false under the filter itself, which therefore never passes events to itself.
fn is_needed() -> bool {
    tracing::event_enabled!(target: TARGET, Level::INFO)
        && !tracing::event_enabled!(target: TARGET, Level::DEBUG)
}

/// Puts the previous value of [`PROGRAM`] back, also after a panic.
struct ProgramGuard(Option<Dispatch>);

impl Drop for ProgramGuard {
    fn drop(&mut self) {
        PROGRAM.set(self.0.take());
    }
}

/// It has no spans: they outlive a poll, and could then not find the program's subscriber.
struct InfoFilter;

impl Subscriber for InfoFilter {
    /// It adds no interest of its own. Where the program's subscriber has one, the two differ, and `tracing`
    /// calls `enabled` for each event.
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::never()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::OFF)
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_dropped = *metadata.level() == Level::INFO && metadata.target().starts_with(TARGET);
        !is_dropped
            && !metadata.is_span()
            && PROGRAM.with_borrow(|program| {
                program.as_ref().is_some_and(|program| program.enabled(metadata))
            })
    }

    fn event(&self, event: &Event<'_>) {
        if let Some(program) = PROGRAM.with_borrow(Option::clone) {
            program.event(event);
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
