//! Erases a group's past from its members' files.
//!
//! The log entry leaves a mark in the state. So a member that was away learns of it from the log or from a
//! snapshot, and rewrites its files then.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::{
    requests::{MemberRequest, decode, encode},
    upkeep::{self, UpkeepRequest},
};
use crate::{
    groups::{
        member::{state::MemberState, upkeep::ScrubProgress},
        replica::state::operator_marks,
        storage::DiskStore,
        types::{config::Storage, error::OperateError},
    },
    id::PeerId,
    util::{backoff::Backoff, fmt::shown},
};

/// The time for which a connected member is awaited.
const SCRUB_TIMEOUT: Duration = Duration::from_secs(300);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The pause before a member tries again, and the time for which a silent member is awaited.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// What a [scrub](crate::groups::Group::scrub) does with the responses that the keys of `once` keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeptResponses {
    /// A repetition still gets the first response.
    Keep,
    /// A repetition is still not applied, and fails with
    /// [`CommandError::Undecodable`](crate::groups::CommandError::Undecodable).
    Forget,
}

/// The result of a [scrub](crate::groups::Group::scrub).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[must_use = "the pending members still hold the past"]
pub struct ScrubReport {
    /// The members whose files hold nothing older than the scrub.
    pub scrubbed: Vec<PeerId>,
    /// The others and former members, each with the reason. They scrub by themselves once that is gone.
    pub pending: BTreeMap<PeerId, String>,
}

pub(crate) async fn scrub(
    core: &MemberState,
    responses: KeptResponses,
) -> Result<ScrubReport, OperateError> {
    // The side that has kept its majority wins a merge after its scrub, and replays this one's commands.
    if core.may_be_split()
        && let Some(lost) = former_members(core).first()
    {
        return Err(OperateError::Split(*lost));
    }

    let forgets_keys = responses == KeptResponses::Forget;
    let marks = upkeep::request(core, UpkeepRequest::Scrub { forgets_keys }).await?;

    // A node that joins during the first round may get a snapshot from before the scrub.
    let mut report = ScrubReport::default();
    for _ in 0..2 {
        let round = await_members(core, marks.scrubbed_us, report.pending);
        report =
            core.tasks().until_cancelled(round).await.ok_or(OperateError::GroupTerminated)??;
    }

    if core.config().storage == Storage::Disk {
        for peer in former_members(core).into_iter().filter(|peer| !report.scrubbed.contains(peer))
        {
            let reason = format!(
                "it is no member any more, and may have files; start it, or erase its disk and evict {peer}"
            );
            report.pending.insert(peer, reason);
        }
    }
    Ok(report)
}

fn members(core: &MemberState) -> Option<BTreeSet<PeerId>> {
    let members = core.node()?.current_view().members.clone();
    Some(members.iter().filter_map(|member| core.peer_of(member)).collect())
}

fn former_members(core: &MemberState) -> BTreeSet<PeerId> {
    let former = core.membership().notes.lock().former.with_copy();
    &former - &members(core).unwrap_or_default()
}

/// Waits for all members but those that are known to be `pending`.
async fn await_members(
    core: &MemberState,
    scrubbed_us: u64,
    pending: BTreeMap<PeerId, String>,
) -> Result<ScrubReport, OperateError> {
    let mut peers = members(core).ok_or(OperateError::Timeout)?;
    // A node that is about to join is no member yet.
    let catalog = core.discovery().catalog();
    let announced = catalog.peers().filter(|record| record.groups().contains(&core.config().id));
    peers.extend(announced.map(|record| *record.id()));
    peers.retain(|peer| !pending.contains_key(peer));

    let waits =
        peers.iter().map(|peer| timeout(SCRUB_TIMEOUT, await_member(core, *peer, scrubbed_us)));
    let outcomes = join_all(waits).await;

    let mut report = ScrubReport { scrubbed: Vec::new(), pending };
    for (peer, outcome) in peers.into_iter().zip(outcomes) {
        match outcome.unwrap_or_else(|_| Err("it has not finished in five minutes".into())) {
            Ok(()) => report.scrubbed.push(peer),
            Err(reason) => _ = report.pending.insert(peer, reason),
        }
    }
    Ok(report)
}

async fn await_member(core: &MemberState, peer: PeerId, scrubbed_us: u64) -> Result<(), String> {
    let started = Instant::now();
    let mut responded_at = started;
    loop {
        sleep(POLL_INTERVAL).await;
        match progress_of(core, peer).await {
            Ok(progress) if progress.scrubbed_us >= scrubbed_us => return Ok(()),
            // An error is that of the last attempt, so the next one is awaited.
            Ok(ScrubProgress { error: Some(error), .. })
                if started.elapsed() >= RETRY_PAUSE * 2 =>
            {
                return Err(shown(error));
            }
            Ok(_) => responded_at = Instant::now(),
            Err(error) if responded_at.elapsed() >= RETRY_PAUSE => return Err(error),
            Err(_) => {}
        }
    }
}

async fn progress_of(core: &MemberState, peer: PeerId) -> Result<ScrubProgress, String> {
    if peer == core.local() {
        return Ok(ScrubProgress::of(core));
    }

    let bond = core
        .bonds()
        .borrow()
        .iter()
        .find(|member| member.bond.peer() == peer)
        .map(|member| member.bond.clone());
    let (bond, node) = bond.zip(core.node()).ok_or("it cannot be reached")?;

    let request = encode(&(node.incarnation(), MemberRequest::ScrubProgress));
    let response = bond
        .request(request, core.limit())
        .await
        .map_err(|error| format!("it does not respond: {error}"))?;
    Ok(decode(&response).ok_or("it is not in this incarnation of the group")?)
}

/// Returns the task that rewrites this node's files after each scrub.
pub(crate) fn follow(core: Arc<MemberState>, store: DiskStore) -> impl Future<Output = ()> {
    *core.upkeep().files.lock() = Some(ScrubProgress::default());
    async move {
        let upkeep = core.upkeep();
        let mut marks = upkeep.marks.subscribe();
        let mut status = core.conditions().subscribe();
        loop {
            let mut progress = ScrubProgress::of(&core);
            let due_us = marks.borrow_and_update().scrubbed_us;
            if progress.member.is_none() || due_us <= progress.scrubbed_us {
                // `core` holds both senders. The status changes when this node joins again.
                tokio::select! {
                    _ = marks.changed() => continue,
                    _ = status.changed(), if due_us > 0 => continue,
                }
            }

            let error = Box::pin(scrub_files(&core, &store, due_us)).await.err();
            match &error {
                None => progress.scrubbed_us = due_us,
                Some(_) if error == progress.error => {}
                Some(error) => {
                    tracing::warn!(group = %core.config().id.fmt_short(), %error, "{} cannot scrub its files yet; \
                        it goes on once you fix the cause", core.config().title.name)
                }
            }

            progress.error = error;
            *upkeep.files.lock() = Some(progress.clone());
            if progress.error.is_some() {
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

async fn scrub_files(
    core: &MemberState,
    store: &DiskStore,
    scrubbed_us: u64,
) -> Result<(), String> {
    let group = core.config().id;
    if core.config().storage == Storage::Memory && store.read(&group, |_| ()).is_some() {
        return Err("it runs in memory, and its data directory has an old copy".into());
    }

    let mut pauses = Backoff::new(POLL_INTERVAL / 4, RETRY_PAUSE);
    while store.has_reserve(group)
        || store.read(&group, |_| ()).is_some() && !snapshot_covers(core, scrubbed_us).await
    {
        // The entry begins a snapshot, unless one is under way or fails.
        if pauses.peek() == RETRY_PAUSE {
            let node = core.node().ok_or("it has not rejoined its group yet")?;
            node.snapshot().await.or(Err("it has stopped"))?;
            if let Some(error) = core.health().snapshot_error() {
                return Err(error.to_string());
            }
        }
        sleep(pauses.pause()).await;
    }

    store.scrub(group, scrubbed_us).await.map_err(|error| error.to_string())
}

/// Returns true if the member's latest snapshot was made after this scrub.
async fn snapshot_covers(core: &MemberState, scrubbed_us: u64) -> bool {
    let Some(node) = core.node() else { return false };
    let marks = node.read_snapshot(operator_marks).await;
    marks.is_some_and(|marks| marks.scrubbed_us >= scrubbed_us)
}
