//! Creates, resumes and closes a member's log on disk, and sends the marks that expose a rollback.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{context::WorkerContext, node::LogStart, rollback, spec};
use crate::{
    groups::{
        GroupCaller, MachineFormat,
        commands::{backup::has_storage_key, notices::WorkerNotice, requests::encode},
        compat::StoredSigns,
        consensus::{
            bonds::BondHandle,
            formation::{Formation, Input},
            raft::{RaftNode, Timing, stored_items, stored_voters},
        },
        replica::{
            config::GroupConfig,
            format::Format,
            state::{LogPayload, logged_format},
        },
        storage::{
            ContentReader, DiskMark, DiskStore, MemberDisk, StartHistory, StoredChange, StoredLog,
            StoredMember,
        },
        types::{
            error::storage::StorageError,
            ids::{IncarnationId, MemberId},
        },
    },
    id::{GroupId, PeerId},
};

/// A change of a member's files. Each is synced before the next begins, so their order decides which
/// log a member resumes after a crash.
#[derive(Debug)]
#[cfg_attr(test, derive(PartialEq))]
enum DiskEffect {
    /// Sets the stored log aside.
    Reserve,
    DropReserve,
    /// Opens the log of this new member, or else of the stored one.
    Open(Option<Box<StoredMember>>),
    /// Waits for the member's queued changes.
    Sync,
    Remove,
}

/// Returns the effects that store a new member. One that joins while a log `is_retained` keeps that
/// log in reserve.
fn plan_creation(member: StoredMember, start: &LogStart, is_retained: bool) -> [DiskEffect; 2] {
    let open = DiskEffect::Open(Some(Box::new(member)));
    match start {
        LogStart::Joined if is_retained => [DiskEffect::Reserve, open],
        _ => [open, DiskEffect::DropReserve],
    }
}

fn plan_closing(is_stored: bool, is_removed: bool) -> Vec<DiskEffect> {
    match (is_stored, is_removed) {
        (false, _) => Vec::new(),
        (true, false) => vec![DiskEffect::Sync],
        (true, true) => vec![DiskEffect::DropReserve, DiskEffect::Remove],
    }
}

/// A member's files. For a group in memory, nothing is stored.
pub(super) struct Persistence {
    /// `None` for a group in memory.
    store: Option<DiskStore>,
    /// The store of an observer whose group is in memory.
    unused_store: Option<DiskStore>,
    /// The log of the current incarnation.
    log: Option<Arc<MemberDisk>>,
    /// The mark that was last sent to all peers.
    sent_mark: Option<DiskMark>,
    /// The marks of other members that an observer has seen under its member id, even without a disk.
    observed: StartHistory,
    /// The damage by which the member has lost its state, until it is online again.
    damage: Option<StorageError>,
    /// The arguments with which the format file was written last.
    stored_format: Option<(MemberId, MachineFormat, u8)>,
    is_plain_text_logged: bool,
}

impl Persistence {
    pub(super) fn new(store: Option<DiskStore>, group: &GroupId) -> Self {
        let damage = store.as_ref().and_then(|store| store.loss_of(group));
        let observed = StartHistory::default();
        Self {
            store,
            unused_store: None,
            log: None,
            sent_mark: None,
            observed,
            damage,
            stored_format: None,
            is_plain_text_logged: false,
        }
    }

    /// Warns once if this member stores in plain text what the peer encrypts. The group admits it, since
    /// that is how a key is adopted.
    pub(super) fn on_encrypting_peer(&mut self, cx: &WorkerContext, peer: PeerId) {
        if !self.is_on_disk() || has_storage_key(&cx.core) || self.is_plain_text_logged {
            return;
        }

        self.is_plain_text_logged = true;
        tracing::warn!(group = %cx.group(), "{} is stored here in plain text, while {} encrypts it; remove this \
            node, erase its directory, and start it with --storage-key-file and --join-only", cx.name(), peer.fmt_short());
    }

    /// Follows the storage of the incarnation that the member enters: an observer stores no group in memory.
    pub(super) fn set_group_on_disk(&mut self, is_on_disk: bool) {
        let store = self.store.take().or(self.unused_store.take());
        if is_on_disk { self.store = store } else { self.unused_store = store }
    }

    pub(super) fn damage(&self) -> Option<&StorageError> {
        self.damage.as_ref()
    }

    /// Records that the member cannot resume. Returns the error unless it is damage, and other voters
    /// have the state.
    pub(super) fn on_resume_error(
        &mut self,
        cx: &WorkerContext,
        error: StorageError,
    ) -> Result<(), StorageError> {
        let voters =
            self.store.as_ref().and_then(|store| store.read(cx.config().group_id(), stored_voters));
        if !matches!(error, StorageError::Damaged { .. }) || voters <= Some(1) {
            return Err(error);
        }

        self.damage = Some(error);
        Ok(())
    }

    /// Returns true if the group is kept on disk, even while the member has no log.
    pub(super) fn is_on_disk(&self) -> bool {
        self.store.is_some()
    }

    pub(super) fn store(&self) -> Option<&DiskStore> {
        self.store.as_ref()
    }

    pub(super) fn log(&self) -> Option<&MemberDisk> {
        self.log.as_deref()
    }

    /// Resumes the stored member in a new formation, if there is one.
    pub(super) async fn restore(&self, core: &GroupCaller, formation: &mut Formation) {
        let Some(store) = &self.store else { return };
        let config = core.config();
        let new_id = formation.me();
        store.reinstate(*config.group_id()).await;

        // A member with an empty log has promised nothing.
        let stored = store.read(config.group_id(), |member| {
            member.last_index().map(|_| (member.id, member.incarnation, member.timing))
        });
        let Some((member, incarnation, timing)) = stored.flatten() else { return };

        // It was checked when the group was joined, unless the log has been set aside.
        if let Ok(Some(base)) = stored_format(config, store)
            && let Ok(binding) = config.formats.bind(&base)
        {
            core.formats().begin_log(base, binding, 0);
            core.formats().set_awaited_voters(store.awaited_voters(member));
        }

        formation.resume(member, incarnation, decode_timing(timing, spec::timing(config)));
        if store.is_refused(member).await {
            rollback::log_refusal(config);
            formation.await_readmission();
            // Without peers, the only effect is a status, which the bonds start with anyway.
            formation.on(Input::Renewed(new_id), Instant::now());
        }
    }

    /// Opens the log of the stored member, and returns it with its Raft timing.
    pub(super) async fn resume_log(
        &mut self,
        cx: &WorkerContext,
    ) -> Result<Option<(StoredLog, Timing)>, StorageError> {
        let Some(store) = self.store.clone() else { return Ok(None) };
        let base = stored_format(cx.config(), &store)?;
        let Some(stored) = self.execute(cx, [DiskEffect::Open(None)]).await? else {
            return Ok(None);
        };

        if let Some(base) = base {
            let earlier = store.format_of(stored.member.id, stored.member.machine);
            if earlier.is_some_and(|earlier| base.only_adds_sets_to(&earlier)) {
                tracing::warn!(group = %cx.group(), "{} reads a stored list as a set, as the release that stored it allowed; duplicates and order are lost", cx.name());
            }

            // Older releases have not stored it.
            self.store_format(cx, stored.member.id, base, stored.member.machine).await?;
        }

        let timing = decode_timing(stored.member.timing, spec::timing(cx.config()));
        Ok(Some((stored, timing)))
    }

    /// Stores a new member, which takes the snapshot of `start`.
    pub(super) async fn create_log(
        &mut self,
        cx: &WorkerContext,
        me: MemberId,
        incarnation: IncarnationId,
        timing: Timing,
        start: &mut LogStart,
        is_retained: bool,
    ) -> Result<Option<StoredLog>, StorageError> {
        let Some(store) = &self.store else { return Ok(None) };

        let base = cx.base_format();
        let mut member = StoredMember::new(me, incarnation, base.machine);
        member.timing = encode_timing(timing, spec::timing(cx.config()));

        if let Some(initial) = start.take_snapshot() {
            initial.store(store, &mut member).await?;
            self.store_format(cx, me, base.clone(), base.machine).await?;
        }

        let log = self.execute(cx, plan_creation(member, start, is_retained)).await?;
        // The first write creates the folder. An empty log needs no format yet.
        self.store_format(cx, me, base.clone(), base.machine).await?;
        Ok(log)
    }

    /// Waits until the member's changes are on disk, and then deletes it if it `is_removed`.
    /// `is_retained` is true if the log of an earlier incarnation is still stored.
    pub(super) async fn close_log(
        &mut self,
        cx: &WorkerContext,
        is_removed: bool,
        is_retained: bool,
    ) {
        self.observed = StartHistory::default();

        let mut is_stored = is_retained;
        if let Some(log) = self.log.take() {
            log.close();
            is_stored = true;
        }

        // Only opening a log can fail.
        let _ = self.execute(cx, plan_closing(is_stored, is_removed)).await;
    }

    /// Executes the effects in order, and returns the log that they have opened.
    async fn execute(
        &mut self,
        cx: &WorkerContext,
        effects: impl IntoIterator<Item = DiskEffect>,
    ) -> Result<Option<StoredLog>, StorageError> {
        let Some(store) = &self.store else { return Ok(None) };
        let group = *cx.config().group_id();
        let mut opened = None;

        for effect in effects {
            match effect {
                DiskEffect::Reserve => store.reserve(group).await,
                DiskEffect::DropReserve => store.drop_reserve(group).await,
                DiskEffect::Open(new) => {
                    let stored =
                        opened.insert(store.start(group, new.map(|member| *member)).await?);
                    self.log = Some(stored.disk.clone());
                }
                // A write returns `None` only if the node stops. The supervisor reports one that fails.
                DiskEffect::Sync => _ = store.write(group, Vec::new()).await,
                DiskEffect::Remove => _ = store.write(group, vec![StoredChange::Remove]).await,
            }
        }
        Ok(opened)
    }

    /// Deletes the log that was set aside.
    pub(super) async fn drop_reserve(&self, cx: &WorkerContext) {
        if let Some(store) = &self.store {
            store.drop_reserve(*cx.config().group_id()).await;
        }
    }

    /// Records that the member has the group's state, and its format once no stored entry is of an
    /// earlier one. Returns false until then.
    pub(super) async fn on_online(&mut self, cx: &WorkerContext, node: &RaftNode) -> bool {
        if let Some(store) = &self.store
            && self.damage.take().is_some()
        {
            tracing::info!(group = %cx.group(), "{} has rejoined, with the state of its other members", cx.name());
            cx.writer.set_storage_error(None);
            store.forget_loss(cx.config().group_id()).await;
        }

        let Some(log) = self.log.clone() else { return true };
        let (Some(formats), Some(named)) =
            (cx.core.formats().log(), log.read(|member| member.machine))
        else {
            return true;
        };

        let agreed = formats.binding.agreed.clone();
        if self.store_format(cx, node.me(), agreed.clone(), named).await.is_err() {
            return false;
        }
        if named == agreed.machine {
            return true;
        }

        let of_snapshot = node.read_snapshot(logged_format).await;
        let is_covered =
            formats.generation == 0 || of_snapshot.is_some_and(|format| format.id() == agreed.id());
        is_covered && log.write(StoredChange::Machine(agreed.machine)).await.is_ok()
    }

    async fn store_format(
        &mut self,
        cx: &WorkerContext,
        member: MemberId,
        format: Arc<Format>,
        named: MachineFormat,
    ) -> Result<(), StorageError> {
        let awaited = cx.core.formats().claim().awaited_voters;
        let stored = Some((member, format.machine, awaited));
        if let Some(store) = &self.store
            && self.stored_format != stored
        {
            store.store_format(member, format, named, awaited).await?;
            self.stored_format = stored;
        }
        Ok(())
    }

    /// Keeps a member that was rolled back from resuming.
    pub(super) async fn refuse(&self, cx: &WorkerContext, member: MemberId) {
        let Some(store) = &self.store else { return };
        rollback::log_refusal(cx.config());
        if let Err(error) = store.refuse(member).await {
            tracing::error!(%error, "cannot store that the member was rolled back; \
                repair the disk, and do not restart the node until the member has rejoined");
        }
    }

    /// Stores the deferred changes, and sends this member's mark to all peers if it has changed.
    pub(super) fn exchange_marks(&mut self, cx: &WorkerContext) {
        let Some(log) = &self.log else { return };
        log.flush();
        if self.record_mark(self.mark()) {
            for bond in &cx.bonds.bonds() {
                self.send_mark(bond);
            }
        }
    }

    pub(super) fn send_mark(&self, bond: &BondHandle) {
        if let Some(mark) = self.mark() {
            // If this fails, the peer gets the next mark.
            let _ = bond.send(encode(&WorkerNotice::Mark(mark)));
        }
    }

    pub(super) fn send_history(&self, bond: &BondHandle) {
        if let Some(log) = &self.log
            && let Some(history) = log.read(|member| member.history.own())
        {
            // A new bond's queue is not full. If the bond has ended, the next one carries it.
            let _ = bond.send(encode(&WorkerNotice::History(history)));
        }
    }

    pub(super) fn on_mark(
        &mut self,
        cx: &WorkerContext,
        from: MemberId,
        mark: DiskMark,
        is_member: bool,
    ) {
        // An observer gets the first mark before it knows the members.
        if cx.core.is_observer() {
            self.observed.witness(from, mark);
        }
        if is_member && let Some(log) = &self.log {
            log.defer_mark(from, mark);
        }
    }

    /// Returns true if this observer has seen a later state of a member's disk than `history`.
    pub(super) fn has_seen_beyond(&self, member: MemberId, history: &StartHistory) -> bool {
        let refutes = |own: &StoredMember| own.history.refutes(member, history);
        self.observed.refutes(member, history)
            || self.log.as_ref().is_some_and(|log| log.read(refutes) == Some(true))
    }

    fn mark(&self) -> Option<DiskMark> {
        self.log.as_ref()?.read(|member| member.history.mark())?
    }

    /// Returns true if the mark differs from the last one, and so is to be sent.
    fn record_mark(&mut self, mark: Option<DiskMark>) -> bool {
        std::mem::replace(&mut self.sent_mark, mark) != mark
    }
}

/// Returns the stored form of an incarnation's timing: `None` if it is the configured one.
fn encode_timing(timing: Timing, configured: Timing) -> Option<[Duration; 3]> {
    (timing != configured).then_some([timing.heartbeat, timing.election_min, timing.election_max])
}

fn decode_timing(stored: Option<[Duration; 3]>, configured: Timing) -> Timing {
    let Some([heartbeat, election_min, election_max]) = stored else { return configured };
    Timing { heartbeat, election_min, election_max }
}

/// Returns the format in which the member's log on this disk begins, if it has one. It blocks.
pub(crate) fn stored_format(
    config: &GroupConfig,
    store: &DiskStore,
) -> Result<Option<Arc<Format>>, StorageError> {
    let stored =
        store.read(&config.id, |member| member.last_index().map(|_| (member.id, member.machine)));
    let Some((member, machine)) = stored.flatten() else { return Ok(None) };

    if let Some(latest) = store.latest_format(member)
        && latest.machine != machine
    {
        config.check_format(latest.machine, Some(latest), || None)?;
    }

    let mut format = store.format_of(member, machine);
    if let (Some(stored), Some(own)) = (&mut format, config.formats.find(machine))
        && own.only_adds_sets_to(stored)
        && stored_signs(store, &config.id, member).may_hide_sets()
    {
        *stored = own.clone();
    }

    let checked = config.check_format(machine, format, || store.types_of(&config.id, machine));
    let refusal = match checked {
        Ok(format) => return Ok(Some(format)),
        Err(refusal) => refusal,
    };

    // A member names the format of its snapshot only once it is online.
    match store.snapshot_of(&config.id).and_then(|snapshot| logged_format((&snapshot).into())) {
        Some(switched) if config.formats.bind(&switched).is_ok() => Ok(Some(switched)),
        _ => Err(refusal),
    }
}

fn stored_signs(store: &DiskStore, group: &GroupId, member: MemberId) -> StoredSigns {
    let began_checked = |stored: &StoredMember| {
        let mut reader = ContentReader::default();
        let items = stored_items(stored).map_while(|(_, content)| reader.read(content).ok());
        items.map(LogPayload).find_map(|item| item.is_checked()) == Some(true)
    };

    StoredSigns {
        has_marker: store.has_checked_sets(member),
        has_results: store.has_results(group, member),
        began_with_checked_command: store.read(group, began_checked) == Some(true),
    }
}

#[cfg(test)]
mod tests {
    use super::{DiskEffect::*, *};
    use crate::groups::{commands::requests::decode, worker::samples::stored_member};

    #[test]
    fn retained_log_is_reserved_before_a_join_and_dropped_after_any_other_start() {
        let plan = |start, is_retained| plan_creation(stored_member(1), &start, is_retained);
        std::assert_matches!(plan(LogStart::Joined, true), [Reserve, Open(Some(_))]);
        std::assert_matches!(plan(LogStart::Joined, false), [Open(Some(_)), DropReserve]);
        std::assert_matches!(plan(LogStart::Reformed(None), true), [Open(Some(_)), DropReserve]);
    }

    #[test]
    fn removal_drops_the_reserve_first_so_that_a_crash_cannot_reinstate_it() {
        assert_eq!(plan_closing(true, true), [DropReserve, Remove]);
        assert_eq!(plan_closing(true, false), [Sync]);
        assert_eq!(plan_closing(false, true), []);
    }

    #[test]
    fn resumed_member_keeps_an_adopted_timing_and_otherwise_follows_its_configuration() {
        let [own, adopted, reconfigured] = [1, 2, 3]
            .map(|millis| Timing { heartbeat: Duration::from_millis(millis), ..Timing::default() });
        assert_eq!(decode_timing(encode_timing(adopted, own), reconfigured), adopted);
        assert_eq!(decode_timing(encode_timing(own, own), reconfigured), reconfigured);
    }

    #[test]
    fn mark_is_sent_only_when_it_changes() {
        let mark = |writes: u64| decode::<DiskMark>(&encode(&(1_u64, 7_u64, writes)));
        let mut persistence = Persistence::new(None, &GroupId::zero());
        let sent = [1, 1, 2].map(|writes| persistence.record_mark(mark(writes)));
        assert_eq!(sent, [true, false, true]);
    }
}
