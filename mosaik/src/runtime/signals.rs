//! The signals that end a program.

use std::{io, sync::LazyLock};

use tokio::select;
#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows::{CtrlBreak, CtrlC, ctrl_break, ctrl_c};
use tokio_util::sync::CancellationToken;

static STOP_REQUESTED: LazyLock<CancellationToken> = LazyLock::new(CancellationToken::new);

/// Has the effect of a first signal, and never that of a second.
pub(super) fn request_stop() {
    STOP_REQUESTED.cancel();
}

/// Receives Ctrl-C and SIGTERM (Ctrl-Break on Windows) from the moment it is created.
pub(super) struct Signals {
    #[cfg(unix)]
    interrupt: Signal,
    #[cfg(unix)]
    terminate: Signal,
    #[cfg(windows)]
    interrupt: CtrlC,
    #[cfg(windows)]
    terminate: CtrlBreak,
    received: u32,
}

impl Signals {
    pub(super) fn listen() -> io::Result<Self> {
        Ok(Self {
            #[cfg(unix)]
            interrupt: signal(SignalKind::interrupt())?,
            #[cfg(unix)]
            terminate: signal(SignalKind::terminate())?,
            #[cfg(windows)]
            interrupt: ctrl_c()?,
            #[cfg(windows)]
            terminate: ctrl_break()?,
            received: 0,
        })
    }

    /// Waits until one has been received, which begins a shutdown. Cancel safe.
    pub(super) async fn first(&mut self) {
        self.count_to(1).await;
    }

    /// Waits until two have been received, which cuts a shutdown short. The first may still be
    /// pending here when another listener has begun the shutdown. Cancel safe.
    pub(super) async fn second(&mut self) {
        self.count_to(2).await;
    }

    async fn count_to(&mut self, count: u32) {
        while self.received < count {
            select! {
                _ = self.interrupt.recv() => {}
                _ = self.terminate.recv() => {}
                () = STOP_REQUESTED.cancelled(), if self.received == 0 => {}
            }
            self.received += 1;
        }
    }
}
