//! Proposes log entries, and reports their outcomes.

use openraft::errors::{ClientWriteError, ForwardReason, ForwardToLeader};
use tokio::sync::oneshot;

use super::{
    errors::ProposeError,
    node::RaftNode,
    type_config::{Callback, EntryData, Types, WriteResult},
};
use crate::groups::{index::Cursor, state::LogPayload};

/// A pending proposal. Dropping the handle does not withdraw it.
#[derive(Debug)]
pub(crate) struct ProposalHandle {
    appended: oneshot::Receiver<Cursor>,
    place: Option<Cursor>,
    outcome: oneshot::Receiver<Result<(), ProposeError>>,
}

impl ProposalHandle {
    /// Waits until this leader has appended the entry. Returns the position of its last command.
    ///
    /// Cancel safe.
    pub(crate) async fn appended(&mut self) -> Result<Cursor, ProposeError> {
        if let Some(place) = self.place {
            return Ok(place);
        }
        match (&mut self.appended).await {
            Ok(place) => {
                self.place = Some(place);
                Ok(place)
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
                let place = self.place.or_else(|| self.appended.try_recv().ok());
                place.ok_or(ProposeError::Stopped)
            }
            Ok(Err(refusal)) => Err(refusal),
            Err(_) => Err(ProposeError::Stopped),
        }
    }
}

impl RaftNode {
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
        self.renew_lease().await;
        let (told, outcome) = oneshot::channel();
        let tell = move |result: WriteResult| {
            drop(guard);
            // The proposer may have stopped waiting.
            let _ = told.send(result.map(|_| ()).map_err(refusal));
        };
        let (place, appended) = oneshot::channel();
        let logged = EntryData { item, appended: Some(place) };
        let written = self.raft().client_write_ff(logged, Some(Callback(Box::new(tell))));
        self.ask(written).await?;
        Ok(ProposalHandle { appended, place: None, outcome })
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
