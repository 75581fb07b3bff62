//! Tracks which members are healthy, caught up or due for removal.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use super::{
    action::Reason,
    settings::Settings,
    view::{AutopilotView, Member, VotingPreference},
};
use crate::{groups::types::ids::MemberId, id::PeerId, util::backoff::Backoff};

/// The most peers that are remembered as evicted. Beyond it, the oldest eviction is forgotten.
const MAX_EVICTED: usize = 256;
/// The time after which an eviction is forgotten.
const FORGET: Duration = Duration::from_secs(3_600);

/// The leader's history of its members' health and evictions.
#[derive(Debug, Default)]
pub(super) struct Health {
    /// The time at which each member was first seen during this leadership.
    known_since: BTreeMap<MemberId, Instant>,
    /// The time since which each member has been continuously healthy and caught up.
    well_since: BTreeMap<MemberId, Instant>,
    evicted: BTreeMap<PeerId, EvictionRecord>,
}

#[derive(Debug)]
struct EvictionRecord {
    times: u32,
    last: MemberId,
    at: Instant,
}

impl Health {
    /// Clears the observations of the previous leadership. Evictions are kept.
    pub(super) fn begin(&mut self) {
        self.known_since.clear();
        self.well_since.clear();
    }

    pub(super) fn observe(&mut self, settings: &Settings, view: &AutopilotView, now: Instant) {
        let members: BTreeSet<MemberId> = view.voters.union(&view.learners).copied().collect();
        self.known_since.retain(|member, _| members.contains(member));
        self.well_since.retain(|member, _| members.contains(member));

        for member in members {
            self.known_since.entry(member).or_insert(now);
            if is_fresh(settings, view, &member) && is_caught_up(settings, view, &member) {
                self.well_since.entry(member).or_insert(now);
            } else {
                self.well_since.remove(&member);
            }
        }

        self.evicted.retain(|_, evicted| now.duration_since(evicted.at) < FORGET);
    }

    /// Returns the reason to remove this member, if there is one.
    pub(super) fn cause(
        &self,
        settings: &Settings,
        view: &AutopilotView,
        member: &MemberId,
        now: Instant,
    ) -> Option<Reason> {
        if has_restarted(view, member) {
            return Some(Reason::Restarted);
        }
        let state = state(view, member);
        if state.evict {
            return Some(Reason::Evicted);
        }
        if state.leaving {
            return Some(Reason::Leaving);
        }
        if state.expired {
            return Some(Reason::TicketExpired);
        }
        if *member == view.me {
            return None;
        }

        let silent = match (state.acknowledged, self.known_since.get(member)) {
            (None, None) => Duration::ZERO,
            (None, Some(since)) => now.duration_since(*since),
            // Silence before this leadership does not count.
            (Some(age), Some(since)) => age.min(now.duration_since(*since)),
            (Some(age), None) => age,
        };
        let limit = match settings.replace_after {
            Some(replace_after) if view.voters.contains(member) => replace_after,
            _ => settings.evict_after,
        };
        (silent >= limit).then_some(Reason::Silent)
    }

    /// Returns true if the member has been healthy and caught up for long enough to vote.
    pub(super) fn is_stable(&self, settings: &Settings, member: &MemberId, now: Instant) -> bool {
        let evicted = self.evicted.iter().find(|(peer, _)| member.is_of(peer));
        let times = evicted.map_or(0, |(_, evicted)| evicted.times.min(20));
        let most = settings.stabilization_max.max(settings.stabilization);
        let needed = Backoff::new(settings.stabilization, most).nth(times as usize).unwrap_or(most);
        self.well_since.get(member).is_some_and(|since| now.duration_since(*since) >= needed)
    }

    /// Records an eviction of the member's node, once per member id.
    pub(super) fn evicted(&mut self, member: MemberId, now: Instant) {
        let Some(peer) = member.peer() else { return };
        if self.evicted.len() >= MAX_EVICTED && !self.evicted.contains_key(&peer) {
            let oldest = self.evicted.iter().min_by_key(|(_, evicted)| evicted.at);
            if let Some(oldest) = oldest.map(|(peer, _)| *peer) {
                self.evicted.remove(&oldest);
            }
        }

        match self.evicted.get_mut(&peer) {
            Some(before) if before.last == member => {}
            Some(before) => {
                *before =
                    EvictionRecord { times: before.times.saturating_add(1), last: member, at: now };
            }
            None => {
                self.evicted.insert(peer, EvictionRecord { times: 1, last: member, at: now });
            }
        }
    }
}

pub(super) fn state(view: &AutopilotView, member: &MemberId) -> Member {
    view.members.get(member).copied().unwrap_or_default()
}

/// Returns true if the member is healthy: it is the leader, or has acknowledged recently.
pub(super) fn is_fresh(settings: &Settings, view: &AutopilotView, member: &MemberId) -> bool {
    let acknowledged = state(view, member).acknowledged;
    *member == view.me || acknowledged.is_some_and(|age| age < settings.fresh)
}

pub(super) fn is_caught_up(settings: &Settings, view: &AutopilotView, member: &MemberId) -> bool {
    let matched = state(view, member).matched;
    *member == view.me || matched.is_some_and(|at| at.saturating_add(settings.lag) >= view.log_end)
}

/// Returns true if the member's node is bonded with another session.
pub(super) fn has_restarted(view: &AutopilotView, member: &MemberId) -> bool {
    view.alive.iter().any(|(peer, present)| member.is_of(peer) && present != member)
}

pub(super) fn is_willing(view: &AutopilotView, member: &MemberId) -> bool {
    state(view, member).preference == VotingPreference::Normal
}

pub(super) fn is_observer(view: &AutopilotView, member: &MemberId) -> bool {
    state(view, member).preference == VotingPreference::Observer
}
