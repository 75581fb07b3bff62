//! The process-wide network of a program whose body does not take ownership of it.

use std::sync::Arc;

use crate::{Network, util::sync::Mutex};

static CURRENT: Mutex<Option<Arc<Network>>> = Mutex::new(None);

/// A guard that keeps a network available through `Network::current`.
pub(super) struct CurrentNetworkGuard(());

impl CurrentNetworkGuard {
    pub(super) fn set(network: Arc<Network>) -> Self {
        *CURRENT.lock() = Some(network);
        Self(())
    }
}

impl Drop for CurrentNetworkGuard {
    fn drop(&mut self) {
        // Release the lock first: this may drop the last reference to the network.
        let network = CURRENT.lock().take();
        drop(network);
    }
}

impl Network {
    /// The network of this program, in the body of a `#[mosaik::main]` whose function takes no
    /// network (or an `Arc<Network>`), and in the tasks it spawns.
    ///
    /// ```no_run
    /// #[mosaik::main("my-app")]
    /// async fn main() {
    ///     println!("I am {}", mosaik::Network::current().local().id());
    /// }
    /// ```
    ///
    /// # Panics
    /// Anywhere else; see [`Network::try_current`].
    #[must_use]
    pub fn current() -> Arc<Self> {
        Self::try_current().expect(
            "there is no current network: this is not the body of a `#[mosaik::main]`, or its \
             function took the `Network` for itself",
        )
    }

    /// As [`Network::current`]; `None` where that would panic.
    #[must_use]
    pub fn try_current() -> Option<Arc<Self>> {
        CURRENT.lock().clone()
    }
}
