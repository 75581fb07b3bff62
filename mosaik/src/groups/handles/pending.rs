//! The handle to a command that timed out.

use super::{error::CommandError, group::CommandSender};
use crate::groups::{member::committed::CommittedMany, replica::machine::StateMachine};

/// A command that timed out and may still be applied. See [`CommandError::Timeout`].
///
/// Dropping it discards the response, but does not cancel the command.
#[derive(derive_more::Debug)]
pub struct Pending<M: StateMachine> {
    #[debug(skip)]
    pub(crate) sender: CommandSender<M>,
    pub(crate) id: u64,
    /// The number of commands in the call.
    #[debug(skip)]
    pub(crate) count: usize,
    /// True while the queue keeps the outcome for this handle, which must release it on drop.
    #[debug(skip)]
    pub(crate) kept: bool,
}

impl<M: StateMachine> Pending<M> {
    /// Waits for the same command for as long again. The command is applied once,
    /// however often this is called. For a single command, the result holds one response.
    ///
    /// Dropping the future does not cancel the command, but loses its response.
    ///
    /// ```no_run
    /// use mosaik::groups::CommandError;
    ///
    /// # async fn example<M: mosaik::groups::StateMachine>(group: mosaik::Group<M>, command: M::Command) -> anyhow::Result<()> {
    /// let response = match group.execute(command).await {
    ///     Err(CommandError::Timeout(pending)) => pending.retry().await?.responses.remove(0),
    ///     outcome => outcome?.response,
    /// };
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Those of [`Group::execute`](crate::groups::Group::execute), except `Offline`. Returns
    /// [`CommandError::Lost`] if the group has forgotten this node's client session meanwhile.
    pub async fn retry(mut self) -> Result<CommittedMany<M::Response>, CommandError<M>> {
        self.kept = false;
        self.sender.clone().resume(self.id, self.count).await
    }
}

impl<M: StateMachine> Drop for Pending<M> {
    fn drop(&mut self) {
        if self.kept {
            self.sender.core().queue().forget(self.id);
        }
    }
}
