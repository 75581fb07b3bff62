//! Proposes log entries, and reports their outcomes.

use std::sync::atomic::Ordering;

use openraft::errors::{ClientWriteError, ForwardReason, ForwardToLeader};
use tokio::sync::oneshot;

use super::{
    errors::ProposeError,
    node::RaftNode,
    type_config::{Callback, EntryData, Types, WriteResult},
};
use crate::groups::{replica::state::LogPayload, types::index::Cursor};

/// A pending proposal. Dropping the handle does not withdraw it.
#[derive(Debug)]
pub(crate) struct ProposalHandle {
    appended: oneshot::Receiver<Cursor>,
    position: Option<Cursor>,
    outcome: oneshot::Receiver<Result<(), ProposeError>>,
}

impl ProposalHandle {
    /// Waits until this leader has appended the entry. Returns the position of its last command.
    ///
    /// Cancel safe.
    pub(crate) async fn appended(&mut self) -> Result<Cursor, ProposeError> {
        if let Some(position) = self.position {
            return Ok(position);
        }
        match (&mut self.appended).await {
            Ok(position) => {
                self.position = Some(position);
                Ok(position)
            }
            // The entry was dropped before it was appended; the outcome has the reason.
            Err(_) => match (&mut self.outcome).await {
                Ok(Err(refusal)) => Err(refusal),
                Ok(Ok(())) | Err(_) => Err(ProposeError::Stopped),
            },
        }
    }

    /// Waits until the entry is committed, and applied on this member. Returns the position of its
    /// last command. Must not be called after [`Self::appended`] has failed.
    pub(crate) async fn committed(mut self) -> Result<Cursor, ProposeError> {
        match self.outcome.await {
            Ok(Ok(())) => {
                let position = self.position.or_else(|| self.appended.try_recv().ok());
                position.ok_or(ProposeError::Stopped)
            }
            Ok(Err(refusal)) => Err(refusal),
            Err(_) => Err(ProposeError::Stopped),
        }
    }
}

impl RaftNode {
    /// Refuses the proposals that change the state machine, or accepts them again. Their senders retry.
    pub(crate) fn hold_commands(&self, is_held: bool) {
        self.holds().commands.store(is_held, Ordering::SeqCst);
    }

    /// Proposes an item. The order of calls is the order in the log. It waits only if tens of
    /// thousands of proposals are queued.
    pub(crate) async fn propose(&self, item: LogPayload) -> Result<ProposalHandle, ProposeError> {
        self.propose_holding(item, ()).await
    }

    /// As [`RaftNode::propose`]; `guard` is dropped when the item is applied or refused.
    pub(crate) async fn propose_holding(
        &self,
        item: LogPayload,
        guard: impl Send + 'static,
    ) -> Result<ProposalHandle, ProposeError> {
        // Appends would keep the followers from electing another leader.
        if self.contact().is_stalled() {
            return Err(ProposeError::NotLeader { leader: None });
        }
        self.renew_lease().await;
        if self.holds().commands.load(Ordering::SeqCst) && item.changes_machine() {
            return Err(ProposeError::NotReady);
        }

        let (outcome_tx, outcome) = oneshot::channel();
        let on_written = move |result: WriteResult| {
            drop(guard);
            // The proposer may have stopped waiting.
            let _ = outcome_tx.send(result.map(|_| ()).map_err(refusal));
        };

        let (appended_tx, appended) = oneshot::channel();
        let logged = EntryData { appended: Some(appended_tx), ..EntryData::new(item) };
        let written = self.raft().client_write_ff(logged, Some(Callback(Box::new(on_written))));
        self.call_infallible(written).await?;
        Ok(ProposalHandle { appended, position: None, outcome })
    }
}

fn refusal(error: ClientWriteError<Types>) -> ProposeError {
    match error {
        ClientWriteError::ForwardToLeader(ForwardToLeader { leader_id, reason, .. }) => {
            match reason {
                ForwardReason::NotLeader => ProposeError::NotLeader { leader: leader_id },
                ForwardReason::LeadershipTransfer | ForwardReason::LeaseExpired => {
                    ProposeError::NotReady
                }
            }
        }
        ClientWriteError::LogEntryDiscarded(_) => ProposeError::Discarded,
        // Only membership changes cause these errors.
        ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_) => {
            ProposeError::NotReady
        }
    }
}
