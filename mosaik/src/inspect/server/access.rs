//! Decides what an operator may see and do: no more than its tickets and keys let a program do.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use tokio::time::sleep;

use super::{Feed, InspectServer};
use crate::{
    discovery::{
        Discovery, PeerInfo,
        ticket::{Denial, Expiration},
    },
    groups::MemberState,
    id::{GroupId, PeerId},
    inspect::{
        InspectRefusal,
        protocol::{InspectResponse, KeyProof},
    },
    streams::eligible,
};

/// The time between two judgements of an operator with a tap or a watch.
const REVIEW: Duration = Duration::from_secs(1);

/// Judges a peer, given the expiration of its access so far.
type OperatorCheck =
    dyn Fn(&PeerInfo, Option<Expiration>, &Discovery) -> Result<Expiration, Denial> + Send + Sync;

/// An operator's access to one stream or collection.
pub(super) struct OperatorAccess {
    /// `None` for this node itself, which needs no ticket.
    operator: Option<PeerId>,
    discovery: Discovery,
    check: Box<OperatorCheck>,
    held: Option<Expiration>,
}

impl OperatorAccess {
    fn judge(&mut self) -> Result<(), InspectRefusal> {
        let Some(operator) = &self.operator else { return Ok(()) };
        let peer = self.discovery.peer_info(operator).ok_or(InspectRefusal::Pending)?;
        self.held = Some(match (self.check)(&peer, self.held, &self.discovery) {
            Ok(until) => until,
            Err(Denial::Pending) => return Err(InspectRefusal::Pending),
            Err(Denial::Invalid) => return Err(InspectRefusal::NotAllowed),
        });
        Ok(())
    }

    /// Returns the feed, which ends with a refusal when the access does.
    pub(super) fn guard(mut self, feed: Feed) -> Feed {
        let lost = Box::pin(async move {
            loop {
                sleep(REVIEW).await;
                if let Err(refusal) = self.judge() {
                    return refusal;
                }
            }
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

impl InspectServer {
    pub(super) fn admit(
        &self,
        operator: PeerId,
        check: Box<OperatorCheck>,
    ) -> Result<OperatorAccess, InspectRefusal> {
        let operator = Some(operator).filter(|operator| *operator != self.local());
        let discovery = self.parts.discovery.clone();
        let mut access = OperatorAccess { operator, discovery, check, held: None };
        access.judge().map(|()| access)
    }

    /// Returns this node's member of a group, if the operator could join that group. A member that
    /// has failed has no state, and refuses with the cause.
    pub(super) fn open_member(
        &self,
        operator: PeerId,
        group: &GroupId,
        proof: &KeyProof,
    ) -> Result<(Arc<MemberState>, OperatorAccess), InspectRefusal> {
        let member = self.parts.groups.member(group).ok_or(InspectRefusal::NotFound)?;
        let config = member.config();
        let expected = KeyProof::new(&config.profile.operator_key, &operator, &self.local());
        if operator != self.local() && !proof.equals(&expected) {
            return Err(InspectRefusal::WrongKey);
        }
        let (name, validators) = (config.title.name.clone(), config.validators.clone());
        let check = move |peer: &PeerInfo, held, discovery: &Discovery| {
            eligible::want_tickets(&[], &validators, peer, discovery);
            eligible::admits(&name, &[], &validators, peer, held, discovery)
        };
        let access = self.admit(operator, Box::new(check))?;
        match member.failure() {
            Some(failure) => Err(InspectRefusal::Failed(failure.to_string())),
            None => Ok((member, access)),
        }
    }
}
