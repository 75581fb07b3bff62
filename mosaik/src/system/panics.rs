//! The text of panics and of errors, and the scope in which it is withheld.
//!
//! Such a text may quote a value: Rust's own panic at a wrong index into a string does, and so do serde's
//! errors. The code of a trust zone therefore runs [`confidentially`], and each text is replaced where it
//! arises, so that no log line, response or report has to know where its text came from.

use std::{
    any::Any,
    cell::Cell,
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use futures::future::BoxFuture;

/// Replaces a text within a trust zone. It names no place in the code, since members store it in their
/// responses, and must agree on it across builds.
pub(crate) const WITHHELD: &str = "(the text is withheld in a trust zone)";

thread_local! {
    static IS_CONFIDENTIAL: Cell<bool> = const { Cell::new(false) };
}

static HAS_ZONE: AtomicBool = AtomicBool::new(false);

/// Runs code that handles the values of a trust zone, if `is_in_zone`. A panic passes through, without its
/// text.
#[inline]
pub(crate) fn confidentially<R>(is_in_zone: bool, run: impl FnOnce() -> R) -> R {
    if !is_in_zone {
        return run();
    }

    let before = IS_CONFIDENTIAL.replace(true);
    let outcome = catch_unwind(AssertUnwindSafe(run));
    IS_CONFIDENTIAL.set(before);
    outcome.unwrap_or_else(|_| resume_unwind(Box::new(WITHHELD)))
}

/// Like [`confidentially`], for each poll of a future.
pub(crate) fn confidential_future<T: 'static>(
    is_in_zone: bool,
    mut future: BoxFuture<'static, T>,
) -> BoxFuture<'static, T> {
    if !is_in_zone {
        return future;
    }
    Box::pin(poll_fn(move |cx| confidentially(true, || future.as_mut().poll(cx))))
}

/// Returns true while this thread runs [`confidentially`].
pub(crate) fn is_confidential() -> bool {
    IS_CONFIDENTIAL.get()
}

/// Returns the message of a panic payload, unless it is withheld.
pub(crate) fn panic_text(panic: &(dyn Any + Send)) -> &str {
    if is_confidential() {
        return WITHHELD;
    }

    panic
        .downcast_ref::<&'static str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("(no message)")
}

/// Runs user code, and returns the panic message as the error if it panics.
pub(crate) fn guarded<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|panic| panic_text(&*panic).to_owned())
}

/// Records that this process has a trust zone.
pub(crate) fn on_zone() {
    HAS_ZONE.store(true, Relaxed);
}

/// Returns true once this process has a trust zone: the rule for a text whose origin is not known.
#[cfg(any(feature = "main", feature = "axum"))]
pub(crate) fn has_zone() -> bool {
    HAS_ZONE.load(Relaxed)
}

/// Makes the process print only the place of each panic, once it has a trust zone. That holds for all
/// panics, since the program's own tasks handle the zone's values too.
#[cfg(feature = "main")]
pub(crate) fn install_hook() {
    use std::{
        backtrace::{Backtrace, BacktraceStatus},
        io::{Write, stderr},
        panic::{set_hook, take_hook},
    };

    let earlier = take_hook();
    set_hook(Box::new(move |panic| {
        if !has_zone() {
            return earlier(panic);
        }

        let place = panic.location().map_or("an unknown place".into(), ToString::to_string);
        let mut text = format!("panicked at {place}: {WITHHELD}\n");
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            text += &backtrace.to_string();
        }
        // A failure has nowhere to be reported.
        let _ = stderr().write_all(text.as_bytes());
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_withheld_whether_a_panic_is_caught_inside_or_outside_the_scope() {
        let fail = || panic!("a bid of {}", 7);
        let text = |is_in_zone| {
            let inside = confidentially(is_in_zone, || guarded(fail));
            let outside = guarded(|| confidentially(is_in_zone, fail));
            [inside, outside].map(Result::<(), String>::unwrap_err)
        };

        assert_eq!(text(true), [WITHHELD; 2]);
        assert_eq!(text(false), ["a bid of 7"; 2]);
    }

    #[test]
    fn inner_scope_does_not_end_the_outer_one() {
        confidentially(true, || {
            confidentially(true, || ());
            assert!(confidentially(false, is_confidential));
        });
        assert!(!is_confidential());
    }
}
