//! Awaitable conditions on the handlers of a function.

use std::future::Future;

use crate::eligibility::{self, Conditions};

/// Awaitable conditions of a caller. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("{_0:?}")]
pub struct When(eligibility::When);

impl When {
    pub(super) fn new(when: eligibility::When) -> Self {
        Self(when)
    }

    /// Resolves when the function can be called: when the condition given to `online_when` is met.
    /// At once if it is so already. Cancel safe.
    #[must_use]
    pub fn online(&self) -> Conditions {
        self.0.online()
    }

    /// Resolves when the caller is offline; at once if it already is. Cancel safe.
    pub fn offline(&self) -> impl Future<Output = ()> + Send + Sync + 'static + use<> {
        self.0.offline()
    }

    /// Returns true if the function can be called right now.
    #[must_use]
    pub fn is_online(&self) -> bool {
        self.0.is_online()
    }

    /// A condition on those who serve the function: at least one unless
    /// [`minimum_of`](Conditions::minimum_of) says otherwise.
    #[must_use]
    pub fn available(&self) -> Conditions {
        self.0.subscribed()
    }

    /// The opposite of [`When::available`].
    #[must_use]
    pub fn unavailable(&self) -> Conditions {
        self.0.unsubscribed()
    }
}
