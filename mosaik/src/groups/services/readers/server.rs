//! A member's side: serves its snapshot and its applied log to tailing readers.

use std::sync::{Arc, Once};

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};

use super::protocol::{
    EntryPosition, PageTiming, TAIL, TailEnvelope, TailRequest, TailResponse, TailStart,
};
use crate::{
    groups::{
        Access, MemberState, RequestRefusal,
        commands::request_error::GroupRequestError,
        consensus::{
            bonds::Agreement,
            raft::{ExportedSnapshot, LogMark, RaftNode},
        },
        member::{
            served_readers::{KEEP_FOR, MAX_READERS, WAIT},
            staleness::staleness,
        },
        services::clients::{ClientAccess, wait_until_current},
        worker::agreement,
    },
    id::PeerId,
    schema,
    system::tasks::Tasks,
    transport::decode_message,
    util::{blob::Blob, sync::Mutex},
};

/// The most bytes of a snapshot or of entries in one response. A larger entry goes alone.
const PAGE_BYTES: usize = 1024 * 1024;
/// The most snapshots that are kept for readers. Those that are loading an older one start again.
const MAX_KEPT: usize = 2;

/// The snapshots that readers are loading, oldest first, each with the time of its last request. The
/// member may make a newer one meanwhile.
#[derive(Default)]
struct KeptSnapshots {
    kept: Mutex<Vec<(ExportedSnapshot, Instant)>>,
    /// The time at which a reader last had a snapshot made.
    made_at: Mutex<Option<Instant>>,
}

impl KeptSnapshots {
    /// Returns true at most once per [`WAIT`], so that readers cannot keep a member encoding.
    fn may_make(&self, now: Instant) -> bool {
        let mut made_at = self.made_at.lock();
        let is_due = made_at.is_none_or(|at| now >= at + WAIT);
        if is_due {
            *made_at = Some(now);
        }
        is_due
    }

    fn get(&self, hash: &[u8; 32]) -> Option<Blob> {
        let mut kept = self.kept.lock();
        let (snapshot, used_at) = kept.iter_mut().find(|(snapshot, _)| snapshot.hash == *hash)?;
        *used_at = Instant::now();
        Some(snapshot.bytes.clone())
    }

    fn keep(self: &Arc<Self>, tasks: &Tasks, snapshot: ExportedSnapshot) {
        let mut kept = self.kept.lock();
        let was_empty = kept.is_empty();
        kept.retain(|(other, _)| other.hash != snapshot.hash);
        kept.push((snapshot, Instant::now()));
        if kept.len() > MAX_KEPT {
            kept.remove(0);
        }

        if was_empty {
            tasks.spawn("groups.readers", self.clone().expire());
        }
    }

    /// Drops unused snapshots until none is left.
    async fn expire(self: Arc<Self>) {
        loop {
            sleep(KEEP_FOR / 4).await;
            let mut kept = self.kept.lock();
            kept.retain(|(_, used_at)| used_at.elapsed() < KEEP_FOR);
            if kept.is_empty() {
                return;
            }
        }
    }
}

/// Serves tailing readers until the member ends.
pub(crate) fn serve_log(core: &Arc<MemberState>, access: &Arc<ClientAccess>) {
    let core = Arc::downgrade(core);
    let members = access.clone();
    let kept = Arc::<KeptSnapshots>::default();
    let warning = Once::new();

    access.serve_uncounted(TAIL, move |request: Bytes, reader| {
        let core = core.upgrade();
        let access = members.clone();
        let kept = kept.clone();

        let is_admitted = access.admits_as_member(&reader);
        let has_capacity =
            is_admitted && core.as_ref().is_some_and(|core| admit_reader(core, reader, &warning));

        async move {
            let mut response = None;
            if has_capacity {
                let core = core?;
                response = match decode_message(&request) {
                    Ok(TailEnvelope { request, mark, .. }) => {
                        respond(&core, &kept, request, mark).await
                    }
                    Err(_) => {
                        GroupRequestError::from(RequestRefusal::Malformed)
                            .report(&core, Some(reader));
                        Some(TailResponse::Mismatch)
                    }
                };
            }

            // A ticket may have been revoked while the request waited.
            if !is_admitted || !access.admits_as_member(&reader) {
                response = Some(TailResponse::Refused);
            }
            schema::encode(&response?).ok()
        }
    });
}

/// Returns true if the member has capacity for this reader. `warning` logs the first that it turns away.
fn admit_reader(core: &MemberState, reader: PeerId, warning: &Once) -> bool {
    let has_capacity = core.served_readers().admit(reader, Instant::now());
    if !has_capacity {
        warning.call_once(|| {
            tracing::warn!(group = %core.config().id.fmt_short(), "{} serves {MAX_READERS} \
                readers on this node, and leaves further ones to its other members",
                core.config().title.name);
        });
    }
    has_capacity
}

/// Returns `None` while the member cannot serve.
async fn respond(
    core: &Arc<MemberState>,
    kept: &Arc<KeptSnapshots>,
    request: TailRequest,
    mark: Option<LogMark>,
) -> Option<TailResponse> {
    match request {
        TailRequest::Start { agreement, covering } => start(core, kept, &agreement, covering).await,
        TailRequest::Snapshot { hash, offset } => {
            let Some(bytes) = kept.get(&hash) else { return Some(TailResponse::Missing) };
            let first = usize::try_from(offset).unwrap_or(usize::MAX);
            let mut part = bytes.fetch(first).await.ok()?;
            part.truncate(PAGE_BYTES);
            Some(TailResponse::Snapshot(part))
        }
        TailRequest::Entries { from, is_current } => entries(core, from, mark, is_current).await,
    }
}

/// Returns the Raft node of a member that is online and confirmed, and holds all of the agreed format.
fn serving_node(core: &MemberState) -> Option<Arc<RaftNode>> {
    let is_whole = !core.formats().log()?.binding.is_partial;
    core.node().filter(|_| is_whole && core.serves(Access::Replica))
}

async fn start(
    core: &MemberState,
    kept: &Arc<KeptSnapshots>,
    theirs: &Agreement,
    covering: Option<EntryPosition>,
) -> Option<TailResponse> {
    // A reader that tails stores nothing.
    let ours = Agreement { storage: theirs.storage.clone(), ..agreement(core.config()) };
    if ours.differs_from(theirs).is_some_and(|mismatch| !mismatch.is_of_format()) {
        return Some(TailResponse::Mismatch);
    }

    let node = serving_node(core)?;
    if node.has_costly_log() && kept.may_make(Instant::now()) {
        node.snapshot_for_newcomer().await;
    }

    let log = core.formats().log()?;
    let snapshot = node.export_snapshot();
    let incarnation = node.incarnation();
    if covering.is_some_and(|position| {
        position.incarnation == incarnation && position.index > snapshot.next
    }) {
        if node.applied().entry >= Some(snapshot.next)
            && kept.may_make(Instant::now())
            && let Err(error) = node.snapshot().await
        {
            tracing::debug!(%error, "the snapshot for a reader has failed");
            return None;
        }
        return Some(TailResponse::Missing);
    }

    let start = TailStart {
        next: EntryPosition { incarnation, index: snapshot.next },
        hash: snapshot.hash,
        len: snapshot.bytes.len() as u64,
        formats: [log.base.encode(), log.binding.agreed.encode()],
        generation: log.generation,
    };
    kept.keep(core.tasks(), snapshot);
    Some(TailResponse::Start(start))
}

async fn entries(
    core: &Arc<MemberState>,
    from: EntryPosition,
    mark: Option<LogMark>,
    is_current: bool,
) -> Option<TailResponse> {
    let received_at = Instant::now();
    let mut seen = core.conditions().subscribe();
    if !is_current {
        // Otherwise all readers would search the members during each election.
        timeout(WAIT, core.until_served(Access::Call)).await.ok()?;
    } else if let Some(node) =
        serving_node(core).filter(|node| node.incarnation() == from.incarnation)
    {
        let mut applied = node.applied_watch();
        tokio::select! {
            _ = applied.wait_for(|applied| applied.entry >= Some(from.index)) => {}
            _ = seen.wait_for(|seen| !seen.serves(Access::Replica)) => {}
            () = sleep(WAIT) => {}
        }
    }

    let node = serving_node(core)?;
    if node.incarnation() != from.incarnation {
        return Some(TailResponse::Missing);
    }
    if has_diverged(core, &node, from.index, mark).await? {
        return Some(TailResponse::Diverged);
    }

    let seen = seen.borrow().clone();
    let timing = Some(PageTiming { held: received_at.elapsed(), staleness: staleness(core) });
    Some(match node.applied_page(from.index, PAGE_BYTES).await {
        Some(page) => TailResponse::Entries { page, leader: seen.leader?, term: seen.term, timing },
        None => TailResponse::Missing,
    })
}

/// Returns true if a reader's entries before `next` are not those of the group.
async fn has_diverged(
    core: &Arc<MemberState>,
    node: &RaftNode,
    next: u64,
    mark: Option<LogMark>,
) -> Option<bool> {
    let is_ahead = || next.checked_sub(1) > node.applied().entry;
    if is_ahead() {
        // This member may only be behind the reader's previous source.
        wait_until_current(core).await?;
        core.node().filter(|current| current.me() == node.me())?;
    }

    Some(is_ahead() || mark.is_some_and(|mark| node.contradicts(next, mark)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::member::served_readers::ServedReaders;

    #[test]
    fn readers_have_one_snapshot_made_per_wait() {
        let kept = KeptSnapshots::default();
        let now = Instant::now();
        let times = [now, now, now + WAIT / 2, now + WAIT, now + WAIT];
        assert_eq!(times.map(|at| kept.may_make(at)), [true, false, false, true, false]);
    }

    #[test]
    fn full_member_admits_a_reader_when_another_has_gone() {
        let readers = ServedReaders::default();
        let now = Instant::now();
        let peer = |number: usize| {
            iroh::SecretKey::from_bytes(blake3::hash(&number.to_le_bytes()).as_bytes()).public()
        };
        assert!((0..MAX_READERS).all(|number| readers.admit(peer(number), now)));
        assert!(!readers.admit(peer(MAX_READERS), now + WAIT));
        assert!((1..MAX_READERS).all(|number| readers.admit(peer(number), now + WAIT)));
        assert!(readers.admit(peer(MAX_READERS), now + 3 * WAIT));
        assert!(!readers.admit(peer(0), now + 3 * WAIT));
        assert_eq!(readers.count(now + 4 * WAIT), 1);
    }
}
