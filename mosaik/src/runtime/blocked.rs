//! Ends a program whose body blocks its thread and therefore cannot handle a signal.

use std::{future::Future, io, process, thread, time::Duration};

use tokio::{runtime::Builder, select, time::sleep};
use tokio_util::sync::CancellationToken;

use super::signals::Signals;

/// The time that the body's thread has to drop the body before the watchdog takes over.
const DROPPED_WITHIN: Duration = Duration::from_millis(500);

/// Follows a shutdown on a thread of its own, until `body_dropped` is cancelled. If that does not
/// happen soon after the drain or a second signal, it leaves and ends the process. `drain` and
/// `leave` must be bounded.
pub(super) fn watch(
    drain: impl Future<Output = ()> + Send + 'static,
    leave: impl Future<Output = ()> + Send + 'static,
    body_dropped: CancellationToken,
) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let mut signals = {
        let _entered = runtime.enter();
        Signals::listen()?
    };

    let watching = async move {
        signals.first().await;
        let is_hurried = select! {
            () = drain => false,
            () = signals.second() => true,
        };

        sleep(DROPPED_WITHIN).await;
        tracing::warn!(
            "the program's main function blocks its thread: leaving without it; \
            move blocking work to `spawn_blocking`"
        );
        select! {
            () = leave, if !is_hurried => {}
            () = signals.second(), if !is_hurried => {}
            else => {}
        }
        process::exit(0);
    };

    let thread = thread::Builder::new().name("mosaik-signals".to_owned());
    thread.spawn(move || runtime.block_on(body_dropped.run_until_cancelled(watching)))?;
    Ok(())
}
