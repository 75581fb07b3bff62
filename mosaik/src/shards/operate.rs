//! An operator's side of founding a service, and of retiring a host.

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt, future::try_join_all, stream::FuturesUnordered};
use tokio::time::{Instant, sleep};

use super::{
    Error,
    plan::{MAX_HOSTS, ShardPlan},
    protocol::{
        BackupSource, HostCaller, HostPhase, HostRequest, HostResponse, HostStatus, Retirement,
    },
    state::MAX_SHARDS,
};
use crate::{
    groups::{GroupKey, services::clients::ClientError},
    id::{PeerId, UniqueId},
    util::fmt::shown,
};

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(100);
/// The time in which the hosts must open their groups.
pub(super) const OPENING: Duration = Duration::from_secs(120);
/// The time in which the directory counts a host that has just started. Its rounds are a second apart.
const JOINING: Duration = Duration::from_secs(5);
/// The most groups that an error names.
const MAX_NAMED: usize = 5;

/// The key with which an operator proves a request to a service. A [`GroupKey`] converts into it.
#[derive(Clone, Copy, Debug)]
pub struct OperatorKey {
    pub(super) key: GroupKey,
    pub(super) service: Option<UniqueId>,
}

impl OperatorKey {
    /// Takes a rotated key. The service's id follows from the original one, so give the
    /// [id that its hosts report](super::HostReport::id).
    #[must_use]
    pub fn rotated(key: impl Into<GroupKey>, service: UniqueId) -> Self {
        Self { key: key.into(), service: Some(service) }
    }
}

impl<K: Into<GroupKey>> From<K> for OperatorKey {
    fn from(key: K) -> Self {
        Self { key: key.into(), service: None }
    }
}

/// The time that an operator has given to a request.
#[derive(Clone, Copy)]
pub(super) struct Patience {
    since: Instant,
    limit: Duration,
}

impl Patience {
    pub(super) fn new(limit: Duration) -> Self {
        Self { since: Instant::now(), limit }
    }

    /// Pauses before the next attempt, or fails with what the request is waiting for.
    pub(super) async fn pause(self, waits_for: impl FnOnce() -> String) -> Result<(), Error> {
        if self.since.elapsed() >= self.limit {
            return Err(Error::Timeout(waits_for()));
        }
        sleep(PAUSE).await;
        Ok(())
    }
}

pub(super) async fn found(caller: &HostCaller, count: usize, limit: Duration) -> Result<(), Error> {
    let work = async { Founding::begin(caller, count, None, limit).await?.confirm().await };
    caller.node.tasks.until_cancelled(work).await.ok_or(Error::NetworkGone)?
}

/// A founding that all its hosts have begun.
pub(super) struct Founding<'a> {
    caller: &'a HostCaller,
    pub(super) id: UniqueId,
    pub(super) shards: u32,
    pub(super) hosts: Vec<PeerId>,
}

impl<'a> Founding<'a> {
    /// Waits up to `limit` for `count` hosts. It goes on with a founding from the same source that is under way.
    pub(super) async fn begin(
        caller: &'a HostCaller,
        count: usize,
        source: Option<BackupSource>,
        limit: Duration,
    ) -> Result<Self, Error> {
        let hosts = gather(caller, count, source, Patience::new(limit)).await?;
        let id = match founding_under_way(caller, &hosts, source)? {
            Some(id) => id,
            None => begin(caller, &hosts, source).await?,
        };

        let shards = hosts.values().next().map_or(0, |host| host.size.shards.min(MAX_SHARDS));
        Ok(Self { caller, id, shards, hosts: hosts.into_keys().collect() })
    }

    /// Waits until all groups are open, and then has the hosts store the id. That gives access to the shards.
    pub(super) async fn confirm(&self) -> Result<(), Error> {
        let Self { caller, id: founding, .. } = *self;
        let patience = Patience::new(OPENING);
        let is_open = |phase| !matches!(phase, HostPhase::Founding { is_open: false, .. });
        let is_stored = |phase| matches!(phase, HostPhase::Founded(_));

        let steps: [(_, fn(_) -> _); 2] =
            [(HostRequest::Status, is_open), (HostRequest::Confirm { founding }, is_stored)];
        for (request, is_done) in steps {
            let repeat = |host| repeat_until(caller, host, &request, founding, is_done, patience);
            try_join_all(self.hosts.iter().copied().map(repeat)).await?;
        }
        Ok(())
    }
}

/// Waits until `count` hosts respond, and returns all that do.
async fn gather(
    caller: &HostCaller,
    count: usize,
    source: Option<BackupSource>,
    patience: Patience,
) -> Result<BTreeMap<PeerId, HostStatus>, Error> {
    let name = &caller.name;
    loop {
        let mut hosts = BTreeMap::new();
        let mut failures = Vec::new();
        let mut statuses = caller.statuses();
        while let Some((host, status)) = statuses.next().await {
            match status {
                Ok(HostStatus { phase: HostPhase::Founded(_), .. }) if source.is_some() => {
                    return Err(Error::Refused(format!(
                        "{name} runs already, on {}. To replace it, stop all its hosts, move their data \
                        directories aside, and start them again",
                        host.fmt_short()
                    )));
                }
                Ok(HostStatus { phase: HostPhase::Founded(_), .. }) => {
                    return Err(Error::Founded(name.to_string()));
                }
                Ok(status) => drop(hosts.insert(host, status)),
                Err(ClientError::NotServed) => {}
                Err(error) => failures.push((host, error)),
            }
        }

        if hosts.len() >= count.max(1) {
            return Ok(hosts);
        }

        // Earlier hosts may have died, and a refusal says more.
        let failure =
            failures.iter().min_by_key(|(_, error)| matches!(error, ClientError::Unreachable(_)));
        let hint = match failure {
            Some((host, error)) => format!("{} {error}", host.fmt_short()),
            None => "check the name and the key, and that each has a data directory".into(),
        };
        let waits_for = || format!("{} of {count} hosts of {name} respond; {hint}", hosts.len());
        patience.pause(waits_for).await?;
    }
}

/// Returns the founding that all hosts have begun, or `None` if all are empty.
fn founding_under_way(
    caller: &HostCaller,
    hosts: &BTreeMap<PeerId, HostStatus>,
    source: Option<BackupSource>,
) -> Result<Option<UniqueId>, Error> {
    let mut foundings = Vec::new();
    for (host, status) in hosts {
        foundings.push(match status.phase {
            HostPhase::Empty => None,
            HostPhase::Founding { source: theirs, .. } if theirs != source => {
                return Err(Error::Refused(format!(
                    "the hosts of {} have begun another founding or restore; repeat that, or restart them \
                    with empty data directories",
                    caller.name
                )));
            }
            HostPhase::Founding { id, .. } | HostPhase::Founded(id) => Some(id),
            HostPhase::Occupied => {
                return Err(Error::Refused(format!(
                    "the data directory of {} holds shards of {}. If they have another key, use that. \
                    If a founding has failed, empty the data directories of all hosts",
                    host.fmt_short(),
                    caller.name
                )));
            }
        });
    }

    foundings.dedup();
    match foundings[..] {
        [founding] => Ok(founding),
        _ => Err(broken_off(caller)),
    }
}

pub(super) fn broken_off(caller: &HostCaller) -> Error {
    Error::Refused(format!(
        "the hosts of {} are not in one founding; unless another operator completes it, \
        empty their data directories, and repeat this",
        caller.name
    ))
}

/// Has the hosts found their groups. Returns the founding id.
async fn begin(
    caller: &HostCaller,
    hosts: &BTreeMap<PeerId, HostStatus>,
    source: Option<BackupSource>,
) -> Result<UniqueId, Error> {
    let name = &caller.name;
    let plan = first_plan(name, hosts).map_err(Error::Refused)?;
    let refusal = hosts.iter().find_map(|(host, status)| match source {
        Some(source) => source.misfit(status.size, status.splits),
        None => status.needs_backup.then(|| {
            format!("{} awaits a restore of {name}; run `mosaik restore`", host.fmt_short())
        }),
    });
    refusal.map_or(Ok(()), |refusal| Err(Error::Refused(refusal)))?;

    let patience = Patience::new(OPENING);
    let founding = UniqueId::from_bytes(caller.node.random.bytes());
    let request = HostRequest::Found { founding, plan: plan.encode(), source };
    let begin = |host| repeat_until(caller, host, &request, founding, |_| true, patience);

    // A host takes one founding. So of two operators, one is refused by the first host, and stops.
    let mut ids = hosts.keys().copied();
    try_join_all(ids.next().map(begin)).await?;
    try_join_all(ids.map(begin)).await?;
    Ok(founding)
}

fn first_plan(name: &str, hosts: &BTreeMap<PeerId, HostStatus>) -> Result<ShardPlan, String> {
    let mut sizes = Vec::from_iter(hosts.values().map(|status| status.size));
    sizes.dedup();
    let size = match sizes[..] {
        [size] if size.shards <= MAX_SHARDS && size.copies > 0 => size,
        [one, other, ..] => {
            return Err(format!(
                "some hosts of {name} have {one}, and others {other}; run one program on all"
            ));
        }
        _ => return Err(format!("the hosts of {name} declare an invalid size")),
    };

    if !(size.copies as usize..=MAX_HOSTS).contains(&hosts.len()) {
        let (copies, count) = (size.copies, hosts.len());
        return Err(format!("{name} needs from {copies} to {MAX_HOSTS} hosts, and has {count}"));
    }
    Ok(ShardPlan::new(size, hosts.iter().map(|(host, status)| (*host, status.domain))))
}

/// Repeats a request until the host, as a part of this founding, is in a phase that is wanted.
async fn repeat_until(
    caller: &HostCaller,
    host: PeerId,
    request: &HostRequest,
    founding: UniqueId,
    is_done: fn(HostPhase) -> bool,
    patience: Patience,
) -> Result<(), Error> {
    loop {
        let cause = match caller.status_after(host, request).await.map(|status| status.phase) {
            Ok(phase @ (HostPhase::Founding { id, .. } | HostPhase::Founded(id)))
                if id == founding =>
            {
                if is_done(phase) {
                    return Ok(());
                }
                "has not opened its shards; its log says why".to_owned()
            }
            Ok(_) => return Err(broken_off(caller)),
            Err(error) => error.to_string(),
        };

        let (name, host) = (&caller.name, host.fmt_short());
        patience.pause(|| format!("{name} is not founded yet: {host} {cause}")).await?;
    }
}

pub(super) async fn retire(
    caller: &HostCaller,
    host: PeerId,
    limit: Duration,
) -> Result<(), Error> {
    let (name, short) = (&caller.name, host.fmt_short());
    let work = async {
        let patience = Patience::new(limit);
        let successor_due = Instant::now() + limit.min(JOINING);
        let mut was_host = false;
        let mut waits_for = format!(
            "no host that leads {name}/directory responds; check the name, the key and `mosaik status`"
        );

        loop {
            match request_retirement(caller, host).await {
                Some(Retirement::BelowQuorum(_)) if Instant::now() < successor_due => {
                    sleep(PAUSE).await;
                    continue;
                }
                Some(Retirement::BelowQuorum(left)) => {
                    return Err(Error::Refused(format!(
                        "without {short}, {name} would have {left} running hosts, which is fewer than its \
                        quorum; start another host, and wait until `mosaik status` counts it"
                    )));
                }
                Some(Retirement::UnderWay { is_host: false, .. }) if !was_host => {
                    return Err(Error::Refused(format!("{short} is no host of {name}")));
                }
                Some(Retirement::UnderWay { moving, .. }) if moving.is_empty() => return Ok(()),
                Some(Retirement::UnderWay { moving, .. }) => {
                    was_host = true;
                    let named = shown(moving[..moving.len().min(MAX_NAMED)].join(", "));
                    waits_for = format!(
                        "{short} is still being retired: {} groups move or have no leader, such as {named}. \
                        One with a silent holder waits until that returns, or is replaced",
                        moving.len()
                    );
                }
                None => {}
            }
            patience.pause(|| waits_for.clone()).await?;
        }
    };
    caller.node.tasks.until_cancelled(work).await.ok_or(Error::NetworkGone)?
}

/// Returns the response of the host that leads the directory.
async fn request_retirement(caller: &HostCaller, host: PeerId) -> Option<Retirement> {
    let request = HostRequest::Retire(host);
    let calls = caller.pool.peers().into_iter().map(|peer| caller.call(peer, &request));
    let mut responses = FuturesUnordered::from_iter(calls);
    loop {
        if let Ok(HostResponse::Retiring(retirement)) = responses.next().await? {
            return Some(retirement);
        }
    }
}
