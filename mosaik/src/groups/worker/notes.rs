//! Stores a member's [`MembershipNotes`], and exchanges them with its peers.

use super::{context::WorkerContext, evictions::Evictions, incarnation::ActiveIncarnation, spec};
use crate::{
    groups::{
        commands::{
            notices::WorkerNotice,
            requests::{decode, encode},
        },
        consensus::bonds::BondHandle,
        member::membership::MembershipNotes,
        storage::DiskStore,
        types::ids::{IncarnationId, MemberId},
    },
    id::PeerId,
};

#[derive(Default)]
pub(super) struct NotesKeeper {
    /// The notes as they were last stored and sent.
    published: MembershipNotes,
    /// The members of the incarnation that this node has left last.
    previous_members: Vec<PeerId>,
}

impl NotesKeeper {
    pub(super) fn load(
        &mut self,
        cx: &WorkerContext,
        store: &DiskStore,
        evictions: &mut Evictions,
    ) {
        match store.membership_of(cx.config().group_id()) {
            // A member that has stored no notes has no file.
            Ok(stored) if stored.is_empty() => self.published = MembershipNotes::default(),
            Ok(stored) => {
                self.published = decode(&stored).unwrap_or_else(|| {
                    tracing::warn!(group = %cx.group(), "{} cannot decode its notes on evictions, and takes those of its peers", cx.name());
                    MembershipNotes::default()
                });
            }
            Err(error) => {
                tracing::warn!(group = %cx.group(), %error, "{} has lost its notes on evictions, and takes those of its peers", cx.name());
            }
        }

        evictions.resume(self.published.evictions.iter().copied());
        *cx.core.membership().notes.lock() = self.published.clone();
    }

    /// Stores and sends the notes if they have changed.
    pub(super) async fn publish(
        &mut self,
        cx: &WorkerContext,
        store: Option<&DiskStore>,
        evictions: &Evictions,
    ) {
        {
            let mut notes = cx.core.membership().notes.lock();
            if cx.config().is_instance() {
                // Its owner asks again. A peer's notes would revive an eviction that the leader has withdrawn.
                notes.evictions.clear();
            } else if store.is_some() {
                notes.evictions.clone_from(evictions.requested());
            }
            if *notes == self.published {
                return;
            }
            self.published = notes.clone();
        }

        if !cx.core.is_observer() {
            cx.broadcast(&WorkerNotice::Membership(self.published.clone()));
        }

        if let Some(store) = store
            && let Err(error) =
                Box::pin(store.store_membership(cx.config().group_id(), encode(&self.published)))
                    .await
        {
            tracing::warn!(group = %cx.group(), %error, "{} cannot store its notes on evictions", cx.name());
        }
    }

    pub(super) fn send_to(&self, bond: &BondHandle) {
        if self.published != MembershipNotes::default() {
            // If this fails, the next bond carries them.
            let _ = bond.send(encode(&WorkerNotice::Membership(self.published.clone())));
        }
    }

    pub(super) fn on_left(&mut self, active: &ActiveIncarnation) {
        self.previous_members = active.members().iter().filter_map(MemberId::peer).collect();
    }

    /// The previous members count as lost until they join the new incarnation.
    pub(super) fn on_reformed(&self, cx: &WorkerContext, incarnation: IncarnationId) {
        let mut notes = cx.core.membership().notes.lock();
        notes.reformed_with = Some((incarnation, spec::strict(cx.config()).unwrap_or(1)));
        for peer in &self.previous_members {
            notes.former.set_copy(*peer, *peer != cx.core.local());
        }
    }
}

/// Adds a peer's notes to those of this member. A reader's do not count.
pub(super) fn merge(
    cx: &WorkerContext,
    from: MemberId,
    theirs: MembershipNotes,
    active: Option<&ActiveIncarnation>,
    evictions: &mut Evictions,
) {
    if cx.bonds.member(&from).is_none_or(|bond| bond.is_observer()) {
        return;
    }

    let members = active.map(ActiveIncarnation::members).unwrap_or_default();
    if members.voters.contains(&from) {
        evictions.resume(theirs.evictions.into_iter().filter(|member| members.contains(member)));
    }

    let mut notes = cx.core.membership().notes.lock();
    notes.former.merge(theirs.former);

    // The note on this member's incarnation stays. Otherwise it may be about to join the latest.
    let ours = active.map(ActiveIncarnation::id);
    let reformings = notes.reformed_with.into_iter().chain(theirs.reformed_with);
    notes.reformed_with = reformings.max_by_key(|&(id, quorum)| (Some(id) == ours, id, quorum));
}
