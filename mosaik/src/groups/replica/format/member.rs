//! The formats that a member knows, which its worker, its bonds and its handles share.

use std::{collections::BTreeMap, fmt, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{DeclaredFormats, Format, FormatBinding, FormatId, FormatRefusal, UpgradeHold};
use crate::{groups::types::config::Upgrade, util::sync::Mutex};

/// The most formats of peers that are kept. Beyond it one is forgotten, and sent again when needed.
const MAX_KNOWN: usize = 32;

/// The formats of a member, as it announces them in its handshake and its status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FormatClaim {
    pub(crate) own: FormatId,
    /// `None` for a node without a log.
    pub(crate) log: Option<LogClaim>,
    /// True if the way from the agreed format to its own is a migration.
    pub(crate) migrates: bool,
    pub(crate) upgrade: Upgrade,
    /// True while an operator's request for the switch waits at this member.
    pub(crate) is_requested: bool,
    /// True for a while after its migration or `on_upgrade` has failed on a copy of the state.
    pub(crate) has_failed_trial: bool,
    /// The number of voters before the group reformed, until it has as many again; otherwise 0.
    pub(crate) awaited_voters: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogClaim {
    pub(crate) base: FormatId,
    pub(crate) agreed: FormatId,
    pub(crate) generation: u8,
}

impl FormatClaim {
    pub(crate) fn ids(&self) -> impl Iterator<Item = FormatId> + use<> {
        self.log.into_iter().flat_map(|log| [log.base, log.agreed]).chain([self.own])
    }
}

/// The formats of a member's log.
#[derive(Clone, Debug)]
pub(crate) struct LogFormats {
    pub(crate) base: Arc<Format>,
    /// The agreed format, as far as the log is applied.
    pub(crate) binding: Arc<FormatBinding>,
    pub(crate) generation: u8,
}

/// The progress of a group's [upgrade](crate::guide::upgrading), as one member knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UpgradeStatus {
    /// The version in which the group works.
    pub agreed_version: u32,
    /// A short digest of that version's types.
    pub agreed_types: String,
    /// The version of this member's program.
    pub own_version: u32,
    /// A short digest of its types.
    pub own_types: String,
    /// The members that hold the switch back; empty if none is due.
    pub holds: Vec<UpgradeHold>,
}

/// A write that needs types to which its group has not [switched](crate::guide::upgrading) yet.
/// Nothing was sent. It succeeds after [`When::upgraded`](crate::groups::When::upgraded).
///
/// An elastic group that has gone on without its majority waits for the lost members before it
/// switches. Meanwhile a transaction gets this error even for reading a collection that the rollout
/// adds, because the lost members may have switched and filled that collection.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NotYet {
    /// The part of the write that the agreed types lack, such as ``the field `Order.note` ``.
    pub needs: String,
    /// The members that hold the switch back.
    pub holds: Vec<UpgradeHold>,
}

impl fmt::Display for NotYet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the write needs {}, and the group has not switched to it yet", self.needs)?;
        let separators = [": "].into_iter().chain(std::iter::repeat(", "));
        self.holds
            .iter()
            .zip(separators)
            .try_for_each(|(hold, separator)| write!(f, "{separator}{hold}"))
    }
}

impl std::error::Error for NotYet {}

#[derive(Debug)]
pub(crate) struct MemberFormats {
    pub(crate) declared: Arc<DeclaredFormats>,
    own: FormatId,
    upgrade: Upgrade,
    state: Mutex<MemberFormatsState>,
}

#[derive(Debug, Default)]
struct MemberFormatsState {
    log: Option<(LogFormats, LogClaim)>,
    known: BTreeMap<FormatId, Arc<Format>>,
    holds: Vec<UpgradeHold>,
    awaited_voters: u8,
    is_requested: bool,
    has_failed_trial: bool,
    /// The reason why this program cannot follow its log.
    refusal: Option<String>,
}

impl MemberFormats {
    pub(crate) fn new(declared: Arc<DeclaredFormats>, upgrade: Upgrade) -> Self {
        Self { own: declared.own.id(), declared, upgrade, state: Mutex::default() }
    }

    pub(crate) fn claim(&self) -> FormatClaim {
        let MemberFormatsState { log, awaited_voters, is_requested, has_failed_trial, .. } =
            &*self.state.lock();
        FormatClaim {
            own: self.own,
            log: log.as_ref().map(|(_, claim)| *claim),
            migrates: log.as_ref().is_some_and(|(log, _)| log.binding.earlier.is_some()),
            upgrade: self.upgrade,
            is_requested: *is_requested,
            has_failed_trial: *has_failed_trial,
            awaited_voters: *awaited_voters,
        }
    }

    pub(crate) fn log(&self) -> Option<LogFormats> {
        self.state.lock().log.as_ref().map(|(log, _)| log.clone())
    }

    pub(crate) fn set_log(&self, log: Option<LogFormats>) {
        self.state.lock().log = log.map(|log| {
            let base = log.base.id();
            let agreed = log.binding.agreed.id();
            let claim = LogClaim { base, agreed, generation: log.generation };
            (log, claim)
        });
    }

    /// Records that the member has a log that begins in this format.
    pub(crate) fn begin_log(&self, base: Arc<Format>, binding: FormatBinding, generation: u8) {
        self.set_log(Some(LogFormats { base, binding: Arc::new(binding), generation }));
    }

    pub(crate) fn is_upgraded(&self) -> bool {
        self.claim().log.is_some_and(|log| log.agreed == self.own)
    }

    pub(crate) fn set_requested(&self, is_requested: bool) {
        self.state.lock().is_requested = is_requested;
    }

    pub(crate) fn set_failed_trial(&self, has_failed: bool) {
        self.state.lock().has_failed_trial = has_failed;
    }

    pub(crate) fn set_refusal(&self, reason: String) {
        self.state.lock().refusal = Some(reason);
    }

    pub(crate) fn refusal(&self) -> Option<String> {
        self.state.lock().refusal.clone()
    }

    pub(crate) fn set_awaited_voters(&self, voters: u8) {
        self.state.lock().awaited_voters = voters;
    }

    /// Returns the formats that this member's claim names.
    pub(crate) fn offer(&self) -> Vec<Arc<Format>> {
        let of_log = self.log().map(|log| [log.base, log.binding.agreed.clone()]);
        let all = of_log.into_iter().flatten().chain([self.declared.own.clone()]);
        all.map(|format| (format.id(), format)).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Keeps the formats of a peer's offer.
    pub(crate) fn learn(&self, offer: Vec<Arc<Format>>) {
        let known = &mut self.state.lock().known;
        while known.len() + offer.len() > MAX_KNOWN && known.pop_first().is_some() {}
        known.extend(offer.into_iter().map(|format| (format.id(), format)));
    }

    pub(crate) fn get(&self, id: FormatId) -> Option<Arc<Format>> {
        if id == self.own {
            return Some(self.declared.own.clone());
        }
        let known = self.state.lock().known.get(&id).cloned();
        known.or_else(|| self.offer().into_iter().find(|format| format.id() == id))
    }

    /// Checks that this program holds a peer's agreed format, or the own one of a peer without a log.
    pub(crate) fn check(&self, theirs: &FormatClaim) -> Result<(), FormatRefusal> {
        let format = self.get(theirs.log.map_or(theirs.own, |log| log.agreed));
        self.declared.bind(&format.ok_or(FormatRefusal::Opaque)?).map(drop)
    }

    pub(crate) fn holds(&self) -> Vec<UpgradeHold> {
        self.state.lock().holds.clone()
    }

    pub(crate) fn set_holds(&self, holds: Vec<UpgradeHold>) {
        self.state.lock().holds = holds;
    }

    pub(crate) fn not_yet(&self, needs: Box<str>) -> NotYet {
        NotYet { needs: needs.into(), holds: self.holds() }
    }

    pub(crate) fn status(&self) -> Option<UpgradeStatus> {
        let agreed = self.log()?.binding.agreed.clone();
        let own = &self.declared.own;
        Some(UpgradeStatus {
            agreed_version: agreed.version(),
            agreed_types: agreed.id().to_string(),
            own_version: own.version(),
            own_types: self.own.to_string(),
            holds: self.holds(),
        })
    }
}
