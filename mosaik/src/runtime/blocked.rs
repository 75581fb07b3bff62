//! Ends a program whose body blocks its thread and therefore cannot handle a signal.

use std::{future::Future, io, process, thread, time::Duration};

use tokio::{runtime::Builder, select, time::timeout};
use tokio_util::sync::CancellationToken;

use super::signals::Signals;

/// The time that the body's thread has to handle a signal before the watchdog takes over.
const HEARD_WITHIN: Duration = Duration::from_millis(500);

/// Listens for signals on a thread of its own until `heard` is cancelled. If that does not happen soon
/// after a signal, it runs `leave`, which must be bounded, and ends the process.
pub(super) fn watch(
    leave: impl Future<Output = ()> + Send + 'static,
    heard: CancellationToken,
) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let mut signals = {
        let _entered = runtime.enter();
        Signals::listen()?
    };
    let watching = async move {
        select! {
            () = heard.cancelled() => return,
            () = signals.next() => {}
        }
        if timeout(HEARD_WITHIN, heard.cancelled()).await.is_ok() {
            return;
        }
        tracing::warn!("the program's main function blocks its thread: leaving without it");
        select! {
            () = leave => {}
            () = signals.next() => {}
        }
        process::exit(0);
    };
    let thread = thread::Builder::new().name("mosaik-signals".to_owned());
    thread.spawn(move || runtime.block_on(watching))?;
    Ok(())
}
