//! Keeps openraft's `info` and `warn` lines out of a program's log, unless that has its `debug` lines too.
//!
//! They trace its algorithm, with dumps of its state, and would be most of a log at `info`. Its warnings are
//! of ordinary races, and mosaik has its own for all that needs an action. Openraft has no
//! setting for them, and a program's subscriber is not ours to change. So openraft's futures are polled under
//! a subscriber that passes all other events on to the program's.

use std::{cell::RefCell, future::poll_fn, mem::DropGuard, pin::pin, sync::LazyLock};

use tracing::{
    Dispatch, Event, Level, Metadata, Subscriber,
    callsite::{DefaultCallsite, Identifier},
    dispatcher,
    field::FieldSet,
    level_filters::LevelFilter,
    metadata::Kind,
    span::{Attributes, Id, Record},
    subscriber::Interest,
};

const TARGET: &str = "openraft";
/// Logs an error for each membership change that meets a change of leader. The caller gets that error too.
const MANAGEMENT: &str = "openraft::raft::api::management";

/// One for the process, since each new subscriber makes `tracing` visit all call sites.
static FILTER: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(OpenraftFilter));

thread_local! {
    /// The program's subscriber, while this thread polls under the filter.
    static PROGRAM: RefCell<Option<Dispatch>> = const { RefCell::new(None) };
}

/// Runs a future of openraft. The check is made at each poll, so that it follows a filter that is reloaded.
pub(super) async fn filtered<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|cx| {
        let program = is_needed().then(|| dispatcher::get_default(Dispatch::clone));
        let _filtered = program.filter(|program| !program.is::<OpenraftFilter>()).map(|program| {
            let restore =
                DropGuard::new(PROGRAM.replace(Some(program)), |before| PROGRAM.set(before));
            (restore, dispatcher::set_default(&FILTER))
        });
        future.as_mut().poll(cx)
    })
    .await
}

/// Runs the user's code, within a [`filtered`] future, under the program's subscriber. It needs spans.
pub(super) fn unfiltered<R>(run: impl FnOnce() -> R) -> R {
    let is_filtered = dispatcher::get_default(Dispatch::is::<OpenraftFilter>);
    match PROGRAM.with_borrow(|program| program.clone().filter(|_| is_filtered)) {
        Some(program) => dispatcher::with_default(&program, run),
        None => run(),
    }
}

/// Returns true if any subscriber may want openraft's events of this level.
///
/// It reads the interest that `tracing` keeps for a call site. `tracing::enabled!` would ask the subscriber, whose
/// layers would keep their verdicts for the thread's next event, and could drop that.
macro_rules! is_wanted {
    ($level:expr) => {{
        static CALLSITE: DefaultCallsite = DefaultCallsite::new(&METADATA);
        static METADATA: Metadata<'static> = {
            let fields = FieldSet::new(&[], Identifier(&CALLSITE));
            Metadata::new(TARGET, TARGET, $level, None, None, None, fields, Kind::EVENT)
        };
        LevelFilter::current() >= $level && !CALLSITE.interest().is_never()
    }};
}

fn is_needed() -> bool {
    is_wanted!(Level::ERROR) && !is_wanted!(Level::DEBUG)
}

/// It has no spans: they outlive a poll, and could then not find the program's subscriber.
struct OpenraftFilter;

impl Subscriber for OpenraftFilter {
    /// It adds no interest of its own. Where the program's subscriber has one, the two differ, and `tracing`
    /// calls `enabled` for each event.
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::never()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::OFF)
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_fault = *metadata.level() == Level::ERROR && metadata.target() != MANAGEMENT;
        let is_dropped = !is_fault && metadata.target().starts_with(TARGET);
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
