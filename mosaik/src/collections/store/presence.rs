//! Brings back this node's entries of `insert_while_member`, after the group has taken it for gone.
//!
//! The state machine reports the entries that are lost. A task adds those again that the program
//! still wants, if their keys are free, and emits an event.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::{
    expiry::Owner,
    field::FieldState,
    kind::{KeyWrite, OwnedEntry},
    member::Store,
    root::{PublishedStore, Root},
    transaction::take_step,
    wire::{TRANSACTION, adoption},
};
use crate::{
    collections::types::wire::{CommandReader, Malformed},
    groups::{
        CallOutcome, EncodedCall, GroupEvent, Kind, MemberState, commands::reads::catch_up,
        member::caller::StartedCall,
    },
    util::state_writer::{StateWriter, in_batches},
    util::sync::Mutex,
};

/// The pause between two attempts, so that a leader which keeps removing the entries is not flooded.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The time for which a key stays wanted without an entry, since its insertion may be under way.
const INSERTION_TIME: Duration = Duration::from_secs(60);

/// The number of a field, and an encoded key.
type FieldKey = (usize, Box<[u8]>);
/// Entries in the encoding of an [`adoption`].
type LostEntries = BTreeMap<FieldKey, Bytes>;

/// This node's entries in one store. It does nothing before the node's first `insert_while_member`.
#[derive(Default)]
pub(super) struct Presence {
    owner: OnceLock<Owner>,
    state: Mutex<PresenceState>,
    has_lost: Notify,
}

#[derive(Default)]
struct PresenceState {
    /// The keys whose last write from this node was a single `insert_while_member`, with its time.
    wanted: BTreeMap<FieldKey, Instant>,
    /// The number of those keys beyond which the ones that other nodes have removed are dropped.
    prune_at: usize,
    lost: LostEntries,
}

fn owns(root: &Root, owner: &Owner, (field, key): &FieldKey) -> bool {
    let expiries = root.fields.get(*field).and_then(|state| state.expiries());
    expiries.is_some_and(|expiries| expiries.owns(owner, key))
}

fn entries_of(fields: &[Arc<dyn FieldState>], owner: &Owner) -> LostEntries {
    let mut entries = LostEntries::new();
    for (field, state) in fields.iter().enumerate() {
        for OwnedEntry { key, encoded } in state.owned_entries(owner) {
            entries.insert((field, key), encoded);
        }
    }
    entries
}

impl Presence {
    /// Takes the fields as they are just before the log removes the entries of `gone`.
    pub(super) fn on_gone(&self, gone: &Owner, fields: impl Iterator<Item = Arc<dyn FieldState>>) {
        if self.owner.get() == Some(gone) {
            self.add_lost(entries_of(&Vec::from_iter(fields), gone));
        }
    }

    /// Compares a state with one that replaces it without the log entries between them.
    pub(super) fn on_replaced(&self, before: &Root, after: &Root) {
        let Some(owner) = self.owner.get() else { return };

        // An expiry takes all entries. If one is left, the others were removed on purpose.
        let entries = entries_of(&before.fields, owner);
        if !entries.keys().any(|key| owns(after, owner, key)) {
            self.add_lost(entries);
        }
    }

    fn add_lost(&self, entries: LostEntries) {
        if !entries.is_empty() {
            self.state.lock().lost.extend(entries);
            self.has_lost.notify_one();
        }
    }

    fn on_write(&self, root: &Root, field: usize, write: KeyWrite<'_>, is_single: bool) {
        let Some(owner) = self.owner.get() else { return };
        let PresenceState { wanted, prune_at, lost } = &mut *self.state.lock();

        match write {
            KeyWrite::WhileMember(key) if is_single => {
                wanted.insert((field, key.into()), Instant::now());
            }
            // The conditions of a transaction may no longer hold when its entry is lost.
            KeyWrite::WhileMember(key) | KeyWrite::Other(key) => {
                wanted.remove(&(field, key.into()));
            }
            KeyWrite::Clear => wanted.retain(|(number, _), _| *number != field),
        }

        if wanted.len() > *prune_at {
            wanted.retain(|key, written_at| {
                written_at.elapsed() < INSERTION_TIME
                    || owns(root, owner, key)
                    || lost.contains_key(key)
            });
            *prune_at = 2 * wanted.len();
        }
    }
}

impl Store {
    /// Records the keys that a command writes. Call it before the command is submitted, so that no
    /// entry comes back after this node has removed it.
    pub(super) fn track_presence(&self, command: &[u8]) {
        if self.client().is_none() {
            // The group refuses a malformed command, which then writes nothing.
            let _ = self.track_command(CommandReader(command));
        }
    }

    fn track_command(&self, mut input: CommandReader<'_>) -> Result<(), Malformed> {
        let number = input.index()?;
        if number as u64 != self.fields + TRANSACTION {
            return self.track_step(number, input, true);
        }

        let keeps_writes = input.byte()? & 1 == 1;
        while keeps_writes && !input.is_empty() {
            let (field, _, step) = take_step(&mut input)?;
            self.track_step(field, CommandReader(step), false)?;
        }
        Ok(())
    }

    fn track_step(
        &self,
        field: usize,
        step: CommandReader<'_>,
        is_single: bool,
    ) -> Result<(), Malformed> {
        let root = self.published.load();
        let presence = &self.published.presence;
        let state = root.fields.get(field).ok_or(Malformed)?;

        state.written_keys(step.0, &mut |write| {
            if let KeyWrite::WhileMember(_) = write {
                presence.owner.get_or_init(|| self.start_presence());
            }
            presence.on_write(&root, field, write, is_single);
        })
    }

    fn start_presence(&self) -> Owner {
        let owner = Owner { peer: self.core.local(), life: self.life };
        let task =
            PresenceTask { core: self.member().clone(), published: self.published.clone(), owner };
        self.core.tasks().spawn("collections.presence", task.run());
        owner
    }
}

struct PresenceTask {
    core: Arc<MemberState>,
    published: Arc<PublishedStore>,
    owner: Owner,
}

impl PresenceTask {
    async fn run(self) {
        let presence = &self.published.presence;
        loop {
            presence.has_lost.notified().await;
            self.core.caller().online().await;
            if catch_up(&self.core).await.is_none() {
                return;
            }

            // A merge or a rebuild may have brought them back.
            let lost = {
                let root = self.published.load();
                let mut state = presence.state.lock();
                state.lost.retain(|key, _| !owns(&root, &self.owner, key));
                state.lost.clone()
            };
            if lost.is_empty() {
                continue;
            }

            while !self.insert_wanted(&lost).await {
                sleep(RETRY_PAUSE).await;
                self.core.caller().online().await;
            }
            self.finish(&lost);
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns false if the group has not responded.
    async fn insert_wanted(&self, lost: &LostEntries) -> bool {
        // Queued under the lock, so that a later removal from this node is also applied later.
        let calls = {
            let state = self.published.presence.state.lock();
            let wanted = lost.iter().filter(|(key, _)| state.wanted.contains_key(*key));
            let commands = self.adoptions(&Vec::from_iter(wanted)).into_iter();
            Vec::from_iter(
                commands.map(|command| self.core.submit(EncodedCall::One(command), Kind::Response)),
            )
        };

        let mut has_responded = true;
        for call in calls.into_iter().flatten() {
            has_responded &= matches!(call, StartedCall::Queued(_))
                && matches!(
                    self.core.outcome_within(call, Kind::Response, Duration::MAX).await,
                    Ok(CallOutcome::Applied { .. }
                        | CallOutcome::Refused { .. }
                        | CallOutcome::Rejected { .. }
                        | CallOutcome::Outdated(_))
                );
        }
        has_responded
    }

    /// Returns the commands that add these entries where their keys are free.
    fn adoptions(&self, entries: &[(&FieldKey, &Bytes)]) -> Vec<Bytes> {
        let fields = self.published.load().fields.len();
        let mut commands = Vec::new();

        for field in 0..fields {
            let encode = |out: &mut dyn StateWriter| {
                for (_, entry) in entries.iter().filter(|((number, _), _)| *number == field) {
                    out.buffer().extend_from_slice(entry);
                    out.end_entry();
                }
            };
            in_batches(encode, |batch| commands.push(adoption(fields, field, batch)));
        }
        commands
    }

    fn finish(&self, lost: &LostEntries) {
        // An entry in another buffer was lost a second time meanwhile.
        self.published.presence.state.lock().lost.retain(|key, entry| {
            lost.get(key).is_none_or(|handled| handled.as_ptr() != entry.as_ptr())
        });

        let root = self.published.load();
        let expired = lost.len();
        let restored = lost.keys().filter(|key| owns(&root, &self.owner, key)).count();

        let config = self.core.config();
        tracing::info!(group = %config.id.fmt_short(), expired, restored, "{} has removed this node's entries of `insert_while_member` during an outage", config.title.name);
        self.core.emit(GroupEvent::MemberEntriesExpired { expired, restored });
    }
}
