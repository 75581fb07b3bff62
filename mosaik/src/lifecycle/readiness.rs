//! A node's readiness: the set of reasons why it should get no traffic yet, or no more.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    id::GroupId,
    telemetry::{self, Metered, Sample},
    util::fmt::ShortFmtExt,
};

/// The shortest start-up, in which a program opens its groups and finds its peers.
const STARTUP: Duration = Duration::from_secs(1);
/// The longest time for which a start-up waits for a group or a peer that may never come.
pub(crate) const STARTUP_LIMIT: Duration = Duration::from_secs(10);
/// The time without another reason that ends a start-up: a program may open a group as soon as the
/// previous one is online.
const QUIET: Duration = Duration::from_millis(200);
/// The id of the start-up's own reason.
const STARTING_ID: u64 = 0;
/// The id of the reason that the node leaves.
const LEAVING_ID: u64 = u64::MAX;
const STARTING: &str = "the node is starting";

/// Says whether a node can serve, as `/readyz` and systemd see it. Cheap to clone.
///
/// A node becomes ready when each group and collection that it has opened has caught up, and it votes
/// where a voter is needed. It then stays ready, even without a quorum, until it leaves or one of
/// its groups fails. The [guide](crate::guide::deploying#readiness) has the details.
///
/// ```
/// # async fn example(network: mosaik::Network) -> Result<(), mosaik::network::NotReady> {
/// let warming_up = network.readiness().hold("the cache is cold");
/// // Load the cache, open collections.
/// drop(warming_up);
/// network.readiness().wait().await?;
/// # Ok(())
/// # }
/// ```
///
/// # At the start
/// A node stays unready for its first second, so that the program can open its groups. It then waits up
/// to 10 s more for:
///
/// - a first peer, if it uses a bootstrap node or the DHT;
/// - the program to open the groups that are stored on its disk;
/// - the program to open every group that a peer has opened, if that peer shares a group with this
///   node. Until the program opens a group or client, this applies to all peers. With roles, only peers
///   with the same roles count.
///
/// [`opened_all`](Self::opened_all) ends the last two waits.
///
/// A node without a strict group can become ready without finding another member. It turns
/// unready if, before another writer has joined it, it finds members that refuse it for their types or
/// settings. A failed group keeps its node unready until its last handle is dropped.
#[derive(Clone)]
pub struct Readiness(watch::Sender<ReadinessState>);

#[derive(Debug, Default)]
struct ReadinessState {
    reasons: BTreeMap<u64, UnreadyReason>,
    /// The title and the id of the group of each guard that has one.
    groups: BTreeMap<u64, (String, GroupId)>,
    last_id: u64,
    was_ready: bool,
    has_opened_all: bool,
}

impl ReadinessState {
    /// Returns the titles that several groups of this node have.
    fn shared_titles(&self) -> BTreeSet<&str> {
        let mut first_ids = BTreeMap::new();
        let mut shared = BTreeSet::new();
        for (title, id) in self.groups.values() {
            if *first_ids.entry(title).or_insert(id) != id {
                shared.insert(title.as_str());
            }
        }
        shared
    }

    /// Returns the text of a guard's reason, with the id of its group if that has a shared title.
    fn text(&self, guard: u64, reason: &UnreadyReason, shared: &BTreeSet<&str>) -> String {
        match self.groups.get(&guard) {
            Some((title, id)) if shared.contains(title.as_str()) => {
                format!("{} (group {})", reason.text, id.short())
            }
            _ => reason.text.clone(),
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
struct UnreadyReason {
    text: String,
    /// True if waiting does not help.
    is_final: bool,
}

/// The error of [`Readiness::wait`]: the node is leaving, or one of its groups has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node will not be ready: {0}")]
pub struct NotReady(String);

impl Readiness {
    /// Creates the readiness of a node that is starting; see [`Readiness::run_startup`].
    pub(crate) fn starting() -> Self {
        let readiness = Self(watch::Sender::default());
        readiness.update(STARTING_ID, false, |_| Some(STARTING.to_owned()));
        readiness
    }

    /// Returns true if the node is ready.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.0.borrow().reasons.is_empty()
    }

    /// Returns the reasons why the node is not ready, each as a line of text; none if it is.
    #[must_use]
    pub fn reasons(&self) -> Vec<String> {
        let state = self.0.borrow();
        if state.reasons.is_empty() {
            return Vec::new();
        }

        let shared = state.shared_titles();
        // Any other reason says more than that of the start-up.
        let is_shown = |id: u64| id != STARTING_ID || state.reasons.len() == 1;
        let shown = state.reasons.iter().filter(|(id, _)| is_shown(**id));
        shown.map(|(id, reason)| state.text(*id, reason, &shared)).collect()
    }

    /// Waits until the node is ready. Cancel safe.
    ///
    /// # Errors
    /// [`NotReady`] once the node is leaving, or one of its groups has failed.
    pub async fn wait(&self) -> Result<(), NotReady> {
        let mut result = Ok(());
        self.wait_for(|state| {
            result = match state.reasons.iter().find(|(_, reason)| reason.is_final) {
                Some((id, reason)) => {
                    Err(NotReady(state.text(*id, reason, &state.shared_titles())))
                }
                None => Ok(()),
            };
            state.reasons.is_empty() || result.is_err()
        })
        .await;
        result
    }

    /// Keeps the node from being ready, or makes it unready, until the guard is dropped. Groups that
    /// are opened before the node is first ready count towards its readiness.
    pub fn hold(&self, reason: impl Into<String>) -> ReadinessGuard {
        let guard = self.guard();
        guard.set(Some(reason.into()));
        guard
    }

    /// Declares that the program has opened all its groups and collections. The node then does not
    /// wait, for up to 10 s, for those that only its peers or its disk have.
    ///
    /// ```no_run
    /// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
    /// let stock = mosaik::collections::Map::<String, u64>::new(&network, "shop.stock");
    /// network.readiness().opened_all();
    /// # Ok(()) }
    /// ```
    pub fn opened_all(&self) {
        self.0.send_modify(|state| state.has_opened_all = true);
    }

    /// Returns a guard that has no reason yet.
    pub(crate) fn guard(&self) -> ReadinessGuard {
        let mut id = 0;
        self.0.send_if_modified(|state| {
            state.last_id += 1;
            id = state.last_id;
            false
        });
        ReadinessGuard { readiness: self.clone(), id }
    }

    /// Like [`Readiness::guard`], for the reasons of one group.
    pub(crate) fn guard_of(&self, title: &str, group: GroupId) -> ReadinessGuard {
        let guard = self.guard();
        self.0.send_if_modified(|state| {
            state.groups.insert(guard.id, (title.to_owned(), group));
            false
        });
        guard
    }

    pub(crate) fn was_ready(&self) -> bool {
        self.0.borrow().was_ready
    }

    /// Returns a receiver that is notified of each change.
    #[cfg(all(feature = "main", unix))]
    pub(crate) fn changes(&self) -> watch::Receiver<impl Send + Sync + use<>> {
        self.0.subscribe()
    }

    /// Like [`Readiness::reasons`], but first lets a start-up end that waits for nothing but time.
    #[cfg(feature = "prometheus")]
    pub(crate) async fn probe(&self) -> Vec<String> {
        let is_decided = |state: &ReadinessState| {
            !state.reasons.values().map(|reason| reason.text.as_str()).eq([STARTING])
        };
        // After the timeout the reason is that the node is starting.
        let _ = timeout(STARTUP * 2, self.wait_for(is_decided)).await;
        self.reasons()
    }

    /// Keeps the node unready until the program appears to have opened its groups. `expected` says
    /// what is probably still to come; its argument is true after [`Readiness::opened_all`].
    pub(crate) async fn run_startup(&self, expected: impl Fn(bool) -> Option<&'static str>) {
        // Time in which a group catches up does not count: the program may be waiting for it.
        let mut waited = STARTUP - QUIET;
        sleep(waited).await;

        loop {
            self.wait_for(|state| state.reasons.len() == 1).await;
            if timeout(QUIET, self.wait_for(|state| state.reasons.len() > 1)).await.is_ok() {
                continue;
            }

            waited += QUIET;
            let has_opened_all = self.0.borrow().has_opened_all;
            match expected(has_opened_all) {
                Some(awaited) if waited < STARTUP_LIMIT => {
                    self.update(STARTING_ID, false, |_| Some(format!("{STARTING}: {awaited}")));
                }
                _ => return self.end_startup(),
            }
        }
    }

    pub(crate) fn end_startup(&self) {
        self.update(STARTING_ID, false, |_| None);
    }

    /// Makes the node unready for good.
    pub(super) fn leave(&self) {
        self.update(LEAVING_ID, true, |_| Some("the node is leaving".to_owned()));
    }

    async fn wait_for(&self, condition: impl FnMut(&ReadinessState) -> bool) {
        // Cannot fail: `self` owns a sender.
        let _ = self.0.subscribe().wait_for(condition).await;
    }

    /// Sets or removes one reason. `text` gets true if the node has been ready.
    fn update(&self, id: u64, is_final: bool, text: impl FnOnce(bool) -> Option<String>) {
        self.0.send_if_modified(|state| {
            let reason = text(state.was_ready).map(|text| UnreadyReason { text, is_final });
            if state.reasons.get(&id) == reason.as_ref() {
                return false;
            }

            match reason {
                Some(reason) => state.reasons.insert(id, reason),
                None => state.reasons.remove(&id),
            };
            state.was_ready |= state.reasons.is_empty();
            true
        });
    }
}

impl Metered for Readiness {
    fn sample(&self, sample: &mut Sample) {
        sample.add(&telemetry::NODE_READY, self.is_ready().into());
    }
}

impl fmt::Debug for Readiness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Readiness").field(&self.reasons()).finish()
    }
}

/// Keeps a node unready until it is dropped. Returned by [`Readiness::hold`].
#[derive(Debug)]
#[must_use = "the node is held back only as long as this is held"]
pub struct ReadinessGuard {
    readiness: Readiness,
    id: u64,
}

impl ReadinessGuard {
    pub(crate) fn set(&self, reason: Option<String>) {
        self.readiness.update(self.id, false, |_| reason);
    }

    /// Sets a reason that counts only if the node has never been ready.
    pub(crate) fn set_until_ready(&self, reason: Option<String>) {
        self.readiness.update(self.id, false, |was_ready| if was_ready { None } else { reason });
    }

    /// Sets a reason that waiting does not remove.
    pub(crate) fn set_final(&self, reason: String) {
        self.readiness.update(self.id, true, |_| Some(reason));
    }

    pub(crate) fn readiness(&self) -> &Readiness {
        &self.readiness
    }
}

impl Drop for ReadinessGuard {
    fn drop(&mut self) {
        self.set(None);
        self.readiness.0.send_if_modified(|state| {
            state.groups.remove(&self.id);
            false
        });
    }
}
