//! Decides when a group switches to the format of its members.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use super::{FormatClaim, FormatId};
use crate::{
    groups::types::{config::Upgrade, majority::majority},
    id::PeerId,
};

/// A member that holds a group's switch back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UpgradeHold {
    /// The member.
    pub peer: PeerId,
    /// The reason.
    pub reason: HoldReason,
}

/// The reason for an [`UpgradeHold`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum HoldReason {
    /// It runs other types.
    OtherTypes,
    /// It votes, and is not connected.
    Unreachable,
    /// It is set to [`Upgrade::ByHand`].
    ByHand,
    /// Its group has reformed, and has fewer voters than before.
    LostMembers,
    /// Its migration or `on_upgrade` has failed on a copy of a state in memory.
    MigrationFails,
    /// Never reported. It holds the place of the next variant in reports.
    #[doc(hidden)]
    Retired,
    /// It holds a [shard](crate::guide::shards), whose service has not ordered the switch.
    AwaitsOrder,
}

impl HoldReason {
    /// Returns true if an operator can overrule it.
    #[must_use]
    pub fn yields_to_operator(self) -> bool {
        matches!(self, Self::ByHand | Self::LostMembers | Self::AwaitsOrder)
    }

    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::OtherTypes => "runs other types",
            Self::Unreachable => "is not connected",
            Self::ByHand => "upgrades by hand",
            Self::LostMembers => "waits for the members that were lost",
            Self::MigrationFails => "has a migration that fails",
            Self::Retired => "holds the switch back",
            Self::AwaitsOrder => "waits for the switch of its whole service",
        }
    }
}

impl fmt::Display for UpgradeHold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.peer.fmt_short(), self.reason.text())
    }
}

/// The members of a group as one of them sees them.
#[derive(Debug)]
pub(crate) struct SwitchView {
    pub(crate) me: PeerId,
    pub(crate) agreed: FormatId,
    pub(crate) voters: BTreeSet<PeerId>,
    /// The voters whose nodes have restarted since, and so do not vote yet.
    pub(crate) restarted: BTreeSet<PeerId>,
    /// This member and the bonded ones, observers aside.
    pub(crate) writers: Vec<(PeerId, FormatClaim)>,
    /// True if an operator has requested the switch at any member or observer.
    pub(crate) is_requested: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SwitchDecision {
    /// All writers have the agreed format.
    Stay,
    Wait(Vec<UpgradeHold>),
    /// One of these members is to log the switch to its own format.
    Switch(Vec<PeerId>),
}

impl SwitchView {
    /// Returns the voters whose own format is the agreed one.
    pub(crate) fn unchanged_voters(&self) -> Vec<PeerId> {
        let unchanged = self.writers.iter().filter(|(_, claim)| claim.own == self.agreed);
        unchanged.map(|(peer, _)| *peer).filter(|peer| self.voters.contains(peer)).collect()
    }

    pub(crate) fn decide(&self) -> SwitchDecision {
        let claims = || self.writers.iter().copied();
        // A member that has yet to learn of the last switch has older types.
        let is_behind = |claim: &FormatClaim| claim.log.is_some_and(|log| log.agreed == claim.own);
        let newer = || claims().filter(|(_, claim)| claim.own != self.agreed && !is_behind(claim));
        let Some((_, target)) = newer().max_by_key(|(peer, _)| *peer == self.me) else {
            return SwitchDecision::Stay;
        };

        let ready = claims().filter(|(_, claim)| claim.own == target.own);
        let ready: Vec<_> = ready.map(|(peer, _)| peer).collect();

        let mut holds = Vec::new();
        let writers: BTreeSet<_> = self.writers.iter().map(|(peer, _)| *peer).collect();
        for peer in writers.union(&self.voters).copied().filter(|peer| !ready.contains(peer)) {
            let is_bonded = writers.contains(&peer);
            let reason = if is_bonded { HoldReason::OtherTypes } else { HoldReason::Unreachable };
            holds.push(UpgradeHold { peer, reason });
        }

        let votes = ready
            .iter()
            .filter(|peer| self.voters.contains(*peer) && !self.restarted.contains(*peer))
            .count();
        if target.migrates && votes >= majority(self.voters.len()) {
            holds.clear();
        }

        let failed = newer().filter(|(_, claim)| claim.has_failed_trial);
        holds.extend(
            failed.map(|(peer, _)| UpgradeHold { peer, reason: HoldReason::MigrationFails }),
        );

        if !self.is_requested {
            let by_hand =
                claims().filter(|(_, claim)| claim.upgrade == Upgrade::ByHand && !target.migrates);
            holds.extend(by_hand.map(|(peer, _)| UpgradeHold { peer, reason: HoldReason::ByHand }));
            let awaits =
                |claim: &FormatClaim| usize::from(claim.awaited_voters) > self.voters.len();
            let reformed = claims().find(|(_, claim)| awaits(claim));
            holds.extend(
                reformed.map(|(peer, _)| UpgradeHold { peer, reason: HoldReason::LostMembers }),
            );
        }

        #[cfg(any(test, feature = "faults"))]
        if crate::test_hooks::faults::is_present(crate::test_hooks::faults::Fault::SwitchesEarly) {
            holds.clear();
        }

        if holds.is_empty() { SwitchDecision::Switch(ready) } else { SwitchDecision::Wait(holds) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::replica::format::member::LogClaim;

    #[test]
    fn member_that_has_not_applied_the_switch_yet_makes_no_further_one_due() {
        let [old, new] = [1, 2].map(|byte| FormatId([byte; 8]));
        let [me, late] = [1, 2].map(|seed| iroh::SecretKey::from_bytes(&[seed; 32]).public());
        let claim = |own, agreed| FormatClaim {
            own,
            log: Some(LogClaim { base: old, agreed, generation: u8::from(agreed == new) }),
            migrates: false,
            upgrade: Upgrade::Automatic,
            is_requested: false,
            has_failed_trial: false,
            awaited_voters: 0,
        };
        let view = |agreed| SwitchView {
            me,
            agreed,
            voters: [me, late].into(),
            restarted: BTreeSet::new(),
            writers: vec![(me, claim(new, agreed)), (late, claim(old, old))],
            is_requested: false,
        };
        let hold = UpgradeHold { peer: late, reason: HoldReason::OtherTypes };
        assert_eq!(view(old).decide(), SwitchDecision::Wait(vec![hold]));
        assert_eq!(view(new).decide(), SwitchDecision::Stay);
    }
}
