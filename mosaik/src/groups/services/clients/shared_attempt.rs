//! Lets the reads that wait for the same news get it from one attempt.

use tokio::sync::watch;

use crate::system::tasks::Tasks;

/// An attempt that many callers repeat, of which one runs at a time. It runs in a task, since a caller may stop
/// polling its read without dropping it.
#[derive(Debug)]
pub(super) struct SharedAttempt<T>(watch::Sender<AttemptState<T>>);

#[derive(Debug)]
struct AttemptState<T> {
    finished: u64,
    last: Option<T>,
    is_running: bool,
}

impl<T: Clone + Send + Sync + 'static> SharedAttempt<T> {
    pub(super) fn new() -> Self {
        Self(watch::Sender::new(AttemptState { finished: 0, last: None, is_running: false }))
    }

    /// Returns the number of outcomes so far.
    pub(super) fn finished(&self) -> u64 {
        self.0.borrow().finished
    }

    /// Returns an outcome after the first `seen`, and starts `attempt` only if none exists or is under way. The
    /// caller bounds the wait: once `tasks` are cancelled, no outcome comes.
    pub(super) async fn next(
        &self,
        seen: &mut u64,
        tasks: &Tasks,
        attempt: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let mut starts = false;
        self.0.send_if_modified(|state| {
            starts = state.finished <= *seen && !state.is_running;
            state.is_running |= starts;
            false
        });
        if starts {
            let shared = self.0.clone();
            tasks.spawn("groups.search", async move {
                let last = Some(attempt.await);
                shared.send_modify(|state| {
                    *state = AttemptState { finished: state.finished + 1, last, is_running: false };
                });
            });
        }

        let mut changes = self.0.subscribe();
        let before = *seen;
        let state =
            changes.wait_for(|state| state.finished > before).await.expect("`self` has a sender");
        *seen = state.finished;
        state.last.clone().expect("a finished attempt has an outcome")
    }
}
