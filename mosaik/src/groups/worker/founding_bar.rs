//! Keeps a node from founding an empty group that would pass for a stored one. Such a node only joins.

use std::time::Duration;

use tokio::time::Instant;

use super::{WorkerParts, context::WorkerContext, spec};
use crate::{
    groups::{GroupCaller, GroupConfig, health::outage::Outage, storage::DiskStore},
    id::GroupId,
};

/// The time for which a barred node reaches no member before it ends its member.
const PATIENCE: Duration = Duration::from_secs(10);

pub(super) struct FoundingBar {
    /// `None` without a data directory.
    store: Option<DiskStore>,
    has_node_key: bool,
    /// The reason why this node founds nothing, with the remedy.
    reason: Option<String>,
    alone_since: Option<Instant>,
}

impl FoundingBar {
    pub(super) fn new(parts: &WorkerParts) -> Self {
        let store = parts.node_store.clone();
        Self { store, has_node_key: parts.has_node_key, reason: None, alone_since: None }
    }

    pub(super) fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }

    /// Finds the reason again, since the program may have opened a namesake. `has_state` is true while the
    /// member is in an incarnation, or retains the log of one.
    pub(super) fn update(&mut self, cx: &WorkerContext, has_state: bool) {
        // Only an operator founds the groups of a family.
        let is_exempt = has_state || cx.core.is_observer() || cx.config().is_instance();
        self.reason = if is_exempt { None } else { self.find_reason(cx) };
    }

    fn find_reason(&self, cx: &WorkerContext) -> Option<String> {
        let config = cx.config();
        let is_on_disk = spec::is_on_disk(config);
        let is_stored = self.store.as_ref().is_some_and(|store| store.holds(&config.id));
        if is_on_disk && is_stored {
            return None;
        }

        if config.key.is_empty() {
            return Some(
                "its secret is empty, as when a variable has got lost; give it a value".to_owned(),
            );
        }

        if is_on_disk && let Some(name) = config.default_name {
            return Some(format!(
                "on disk it needs a name that stays when its type or package is renamed; write {name:?} \
                 as the first argument of its attribute"
            ));
        }

        // It serves nothing before it has the backup's state.
        if cx.core.awaits_restore() {
            return None;
        }

        if is_stored {
            return Some(
                "it is opened in memory, while the data directory holds its state; open it on disk \
                 (without --storage memory), or delete that state with `mosaik storage forget`"
                    .to_owned(),
            );
        }

        if !self.has_node_key {
            return None;
        }
        let namesake = closed_namesake(&cx.core, self.store.as_ref()?)?;
        Some(format!(
            "the data directory holds one of that name under another key or zone (group {}); give the \
             previous key by --group-key-file or MOSAIK_GROUP_KEY (by default it was the network's secret, \
             or `public` without one), or delete that state with `mosaik storage forget`",
            namesake.fmt_short()
        ))
    }

    /// Records the member's outage. Returns true once no member is to be expected any more.
    pub(super) fn gives_up(&mut self, cx: &WorkerContext, outage: Option<Outage>) -> bool {
        if outage != Some(Outage::NothingToJoin) || cx.config().joins_only {
            self.alone_since = None;
            return false;
        }

        let search = cx.discovery.search();
        let expects_peer = search.expected_peer().is_some() && !search.is_over();
        self.alone_since.get_or_insert_with(Instant::now).elapsed() >= PATIENCE && !expects_peer
    }
}

/// Returns a stored group with the name of this one, which the node has not opened.
pub(crate) fn closed_namesake(core: &GroupCaller, store: &DiskStore) -> Option<GroupId> {
    let me = core.discovery().me();
    let mut closed = store.held_groups().into_iter().filter(|group| !me.groups().contains(group));
    closed.find(|group| is_namesake(core.config(), store, group))
}

fn is_namesake(config: &GroupConfig, store: &DiskStore, group: &GroupId) -> bool {
    // A title is a kind, a space and a name.
    let name = |title: &str| title.split_once(' ').map(|(_, name)| name.to_owned());
    match store.name_of(group) {
        Some(title) => name(&title) == name(&config.title.name),
        // Older releases stored no names. The types of a collection say little about it.
        None => {
            !config.is_collection()
                && store.read(group, |member| member.machine) == Some(config.format())
        }
    }
}
