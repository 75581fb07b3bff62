//! Decides what an operator may see and do: no more than its tickets and keys let a program do.

use std::{future::pending, slice, sync::Arc};

use futures::{StreamExt, stream};

use super::{Feed, InspectServer};
use crate::{
    discovery::{
        Discovery, PeerInfo,
        credential::{Denial, Expiration},
    },
    eligibility::{Requirements, end_of_access},
    groups::{KeyProof, MemberState},
    id::{GroupId, PeerId},
    inspect::{
        InspectRefusal,
        protocol::{InspectResponse, operator_proof},
    },
    transport::AccessKey,
};

/// Checks a peer, given the expiration of its access so far.
type OperatorCheck =
    dyn Fn(&PeerInfo, Option<Expiration>, &Discovery) -> Result<Expiration, Denial> + Send + Sync;

/// An operator's access to one stream or collection.
pub(super) struct OperatorAccess {
    /// The operator, and the expiration of its access; `None` for this node, which needs no ticket.
    granted: Option<(PeerId, Expiration)>,
    discovery: Discovery,
    check: Box<OperatorCheck>,
}

impl OperatorAccess {
    /// Returns the feed, which ends with a refusal when the access does.
    pub(super) fn guard(self, feed: Feed) -> Feed {
        let Self { granted, discovery, check } = self;
        let lost = Box::pin(async move {
            let Some((operator, held)) = granted else { return pending().await };
            let renew = |peer: Option<PeerInfo>, held| {
                check(&peer.ok_or(Denial::Pending)?, Some(held), &discovery)
            };
            refusal_of(end_of_access(&operator, held, &discovery, renew).await)
        });

        let guarded = stream::unfold(Some((feed, lost)), |state| async move {
            let (mut feed, mut lost) = state?;
            tokio::select! {
                biased;
                refusal = &mut lost => Some((InspectResponse::Refused(refusal), None)),
                next = feed.next() => Some((next?, Some((feed, lost)))),
            }
        });
        guarded.boxed()
    }
}

fn refusal_of(denial: Denial) -> InspectRefusal {
    match denial {
        Denial::Pending => InspectRefusal::Pending,
        Denial::Invalid => InspectRefusal::NotAllowed,
    }
}

impl InspectServer {
    pub(super) fn admit(
        &self,
        operator: PeerId,
        check: Box<OperatorCheck>,
    ) -> Result<OperatorAccess, InspectRefusal> {
        let discovery = self.parts.discovery.clone();
        if operator == self.local() {
            return Ok(OperatorAccess { granted: None, discovery, check });
        }

        let peer = discovery.peer_info(&operator).ok_or(InspectRefusal::Pending)?;
        let until = check(&peer, None, &discovery).map_err(refusal_of)?;
        Ok(OperatorAccess { granted: Some((operator, until)), discovery, check })
    }

    /// Returns this node's member of a group, if the operator could join that group or is one of its
    /// zone's operators. A member that has failed has no state, and refuses with the cause.
    pub(super) fn open_member(
        &self,
        operator: PeerId,
        group: &GroupId,
        proof: &KeyProof,
    ) -> Result<(Arc<MemberState>, OperatorAccess), InspectRefusal> {
        let member = self.parts.groups.member(group).ok_or(InspectRefusal::NotFound)?;
        let config = member.config();
        let is_proved = |key: AccessKey| {
            let key = key.or(config.profile.operator_key);
            proof.equals(&operator_proof(&key, &operator, &self.local()))
        };
        if operator != self.local() && config.keyring.verify(operator, is_proved).is_none() {
            return Err(InspectRefusal::WrongKey);
        }

        let validators = config.validators.clone();
        let operators = config.profile.operators.clone();
        let check = move |peer: &PeerInfo, held, discovery: &Discovery| {
            let authorize =
                |validators| Requirements::tickets(validators).authorize(peer, held, discovery);
            // The zone's own validators would report an operator as a refused node, so they come last.
            match operators.as_ref().map(|operators| authorize(slice::from_ref(operators))) {
                None | Some(Err(Denial::Invalid)) => authorize(&validators),
                Some(outcome) => outcome,
            }
        };
        let access = self.admit(operator, Box::new(check))?;

        match member.failure() {
            Some(failure) => Err(InspectRefusal::failed(failure)),
            None => Ok((member, access)),
        }
    }
}
