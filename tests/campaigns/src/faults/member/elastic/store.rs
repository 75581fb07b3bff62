//! A group or a collection that holds tokens: how it is opened and read.

use std::{collections::BTreeSet, sync::OnceLock, time::Duration};

use anyhow::{Result, bail, ensure};
use mosaik::{
    Group, Network,
    collections::{
        self, Cell, CollectionConfig, CollectionEvent, CollectionEvents, Map, Once, PriorityQueue,
        Set, WorkQueue,
    },
    groups::{ChangedCommand, ConsensusConfig, GroupEvent, GroupKey, OnRivals, Quorum},
};
use tokio::sync::broadcast::{Receiver, error::TryRecvError};

use super::{super::SNAPSHOT_EVERY, machine::TokenList};
use crate::{
    faults::elastic::{ElasticSpec, MemberTiming, ObjectKind},
    secs,
};

const NAME: &str = "faults.tokens";

/// The timing of this process. A replicated struct takes its settings only from its declaration.
static TIMING: OnceLock<MemberTiming> = OnceLock::new();

/// Holds each token in both fields.
#[mosaik::replicated("faults.tokens", quorum = elastic, consensus = consensus(), snapshot_every = SNAPSHOT_EVERY)]
pub(super) struct TokenPairs {
    pub(super) set: Set<u64>,
    pub(super) map: Map<u64, u64>,
}

fn consensus() -> ConsensusConfig {
    let mut consensus = ConsensusConfig::default();
    if TIMING.get() == Some(&MemberTiming::Fast) {
        consensus = ConsensusConfig::fast();
        (consensus.reform_after, consensus.evict_after) = (Duration::from_millis(1_200), secs(2));
    }
    // Writes wait out the faults, so that they are in flight when the incarnation changes.
    consensus.forward_timeout = secs(600);
    consensus
}

#[derive(Clone)]
pub(super) enum TokenStore {
    Group(Group<TokenList>),
    Map(Map<u64, u64>),
    Set(Set<u64>),
    Vec(collections::Vec<u64>),
    Queue(PriorityQueue<u64, u64, u64>),
    Cell(Cell<u64>),
    Once(Once<u64>),
    Jobs(WorkQueue<u64>),
    Struct(TokenPairsWriter),
}

/// Evaluates the first expression for a group, and the second for any collection.
macro_rules! by_store {
    ($store:expr, $handle:ident => $of_group:expr, $of_collection:expr) => {
        match $store {
            TokenStore::Group($handle) => $of_group,
            TokenStore::Map($handle) => $of_collection,
            TokenStore::Set($handle) => $of_collection,
            TokenStore::Vec($handle) => $of_collection,
            TokenStore::Queue($handle) => $of_collection,
            TokenStore::Cell($handle) => $of_collection,
            TokenStore::Once($handle) => $of_collection,
            TokenStore::Jobs($handle) => $of_collection,
            TokenStore::Struct($handle) => $of_collection,
        }
    };
}

impl TokenStore {
    pub(super) fn open(node: &Network, spec: ElasticSpec) -> Result<Self> {
        TIMING.get_or_init(|| spec.timing);
        let config = CollectionConfig::default()
            .with_quorum(Quorum::Elastic)
            .with_consensus_config(consensus())
            .snapshot_every(SNAPSHOT_EVERY);
        Ok(match spec.object {
            ObjectKind::Group => {
                let group = node.groups().with_key(GroupKey::from_secret(NAME));
                let group =
                    group.with_state_machine(TokenList::default()).with_quorum(Quorum::Elastic);
                let group = group.on_rivals(OnRivals::Replay).with_consensus_config(consensus());
                Self::Group(group.snapshot_every(SNAPSHOT_EVERY).try_join()?)
            }
            ObjectKind::Map => Self::Map(Map::writer_with_config(node, NAME, config)),
            ObjectKind::Set => Self::Set(Set::writer_with_config(node, NAME, config)),
            ObjectKind::Vec => Self::Vec(collections::Vec::writer_with_config(node, NAME, config)),
            ObjectKind::Queue => Self::Queue(PriorityQueue::writer_with_config(node, NAME, config)),
            ObjectKind::Cell => Self::Cell(Cell::writer_with_config(node, NAME, config)),
            ObjectKind::Once => Self::Once(Once::writer_with_config(node, NAME, config)),
            ObjectKind::Jobs => Self::Jobs(WorkQueue::writer_with_config(node, NAME, config)),
            ObjectKind::Struct => Self::Struct(TokenPairs::writer(node)),
        })
    }

    pub(super) fn version(&self) -> u64 {
        by_store!(self, it => it.committed().0, it.version().0.0)
    }

    pub(super) async fn online(&self) {
        by_store!(self, it => it.when().online().await, it.when().online().await);
    }

    pub(super) fn events(&self) -> StoreEvents {
        by_store!(self, it => StoreEvents::Group(it.events()), StoreEvents::Collection(it.events()))
    }

    /// Returns the tokens of the local replica. A queue of jobs shows only its dead letters.
    pub(super) fn tokens(&self) -> Result<Vec<u64>> {
        Ok(match self {
            Self::Group(group) => group.read(|list| list.0.iter().copied().collect()),
            Self::Map(map) => map.keys().collect(),
            Self::Set(set) => set.iter().collect(),
            Self::Vec(list) => list.iter().collect(),
            Self::Queue(queue) => queue.iter().map(|(_, token, _)| token).collect(),
            Self::Cell(cell) => Vec::from_iter(cell.read()),
            Self::Once(once) => Vec::from_iter(once.read()),
            Self::Jobs(jobs) => jobs.dead_letters().into_iter().map(|(_, token)| token).collect(),
            Self::Struct(pairs) => {
                let (set, map) = pairs.read(|state| {
                    let keys = state.map.iter().map(|(token, _)| *token);
                    (BTreeSet::from_iter(state.set.iter().copied()), BTreeSet::from_iter(keys))
                });
                ensure!(set == map, "a transaction was applied in part: {:?}", &set ^ &map);
                set.into_iter().collect()
            }
        })
    }

    /// Returns false for a listed push or take of a job. Writes of jobs have only bounds for their versions,
    /// so it could excuse a concurrent `done`.
    pub(super) fn may_excuse(&self, change: &ChangedCommand) -> bool {
        !matches!(self, Self::Jobs(_)) || change.method == "done"
    }

    /// Returns the token that a listed write pops now, if it is a pop.
    pub(super) fn popped(&self, change: &ChangedCommand) -> Result<Option<u64>> {
        Ok(match self {
            Self::Group(_) | Self::Vec(_) => change.after()?,
            Self::Queue(_) => change.after::<Option<(u64, u64, u64)>>()?.map(|(_, token, _)| token),
            _ => None,
        })
    }
}

pub(super) enum StoreEvents {
    Group(Receiver<GroupEvent>),
    Collection(CollectionEvents),
}

/// An event of a group or a collection, as far as the checker needs it.
pub(super) enum StoreEvent {
    Reformed,
    Changed(Vec<ChangedCommand>),
    Other,
}

impl StoreEvents {
    /// Returns the next event that is ready. Fails for a loss, since no run reaches a limit of replay.
    pub(super) fn try_next(&mut self) -> Result<Option<StoreEvent>> {
        let event = match self {
            Self::Group(events) => events.try_recv().map(Self::of_group),
            Self::Collection(events) => events.try_recv().map(Self::of_collection),
        };
        match event {
            Ok(event) => event.map(Some),
            Err(TryRecvError::Empty | TryRecvError::Closed) => Ok(None),
            // Every other member emits the same reports.
            Err(TryRecvError::Lagged(_)) => Ok(Some(StoreEvent::Other)),
        }
    }

    fn of_group(event: GroupEvent) -> Result<StoreEvent> {
        tracing::info!("{:.300}", format!("{event:?}"));
        Ok(match event {
            GroupEvent::Reformed { .. } => StoreEvent::Reformed,
            GroupEvent::Replayed { changed, dropped, .. } if dropped.is_empty() => {
                StoreEvent::Changed(changed)
            }
            GroupEvent::Replayed { dropped, .. } => bail!("a replay dropped {dropped:?}"),
            GroupEvent::Merged { .. }
            | GroupEvent::Diverged { .. }
            | GroupEvent::StorageFailed(_) => bail!("the group reported {event:?}"),
            _ => StoreEvent::Other,
        })
    }

    fn of_collection(event: CollectionEvent) -> Result<StoreEvent> {
        tracing::info!("{:.300}", format!("{event:?}"));
        Ok(match event {
            CollectionEvent::Reformed => StoreEvent::Reformed,
            CollectionEvent::Replayed { changed, dropped, .. } if dropped.is_empty() => {
                StoreEvent::Changed(changed)
            }
            CollectionEvent::Replayed { dropped, .. } => bail!("a replay dropped {dropped:?}"),
            CollectionEvent::WritesLost { .. } | CollectionEvent::StorageFailed(_) => {
                bail!("the collection reported {event:?}")
            }
            _ => StoreEvent::Other,
        })
    }
}
