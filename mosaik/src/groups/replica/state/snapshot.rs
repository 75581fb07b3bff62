//! The snapshot format of a replica.
//!
//! Encoded as: its [`SnapshotLayout`], after a switch the latest formats, the state of the
//! services if there is one, the header, the call history, and the machine's own encoding. All but that follow their length (8 bytes, little-endian). The Raft
//! layer checks the bytes for corruption.

use std::{collections::VecDeque, io, sync::Arc};

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::{
    OperatorMarks,
    services::ServiceState,
    session::{
        CachedResponse, ClientSessionState, MAX_CLIENT_SESSIONS, MAX_ENDED, MAX_RESPONSES,
        MAX_SESSIONS, Sessions,
    },
    switches::FormatSwitches,
    versions::TranslatedState,
};
use crate::{
    groups::{
        StorageError,
        compat::{LayoutError, SnapshotLayout},
        replica::{
            encoding::session_id::SessionId,
            format::{Format, FormatRefusal, Translation},
            machine::FrozenMachine,
            replay::{CallHistory, RetainedState},
        },
        types::{
            ids::IncarnationId,
            index::{Cursor, Index},
        },
    },
    id::{Digest, PeerId},
    schema::{self, DecodeError, EncodeError},
    util::{
        blob::BlobSlice,
        rope::{Rope, RopeBuilder},
        state_writer::StateWriter,
    },
};

/// A replica could not be restored. It is unchanged, unless the error comes from a rebuild.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RestoreError {
    #[error("the snapshot is of format {0}, which this version does not know")]
    Version(u8),
    #[error("the snapshot's head is damaged")]
    Malformed,
    /// The text is that of a storage error.
    #[error("{0}")]
    Storage(String),
    #[error(
        "the state machine refused the snapshot: {0}; if an earlier release of mosaik wrote it, upgrade \
         mosaik first, with unchanged types"
    )]
    Machine(#[from] DecodeError),
    /// The machine is not deterministic, or panics outside of `apply`.
    #[error("the state machine panicked at command {0} while its state was rebuilt")]
    PanicsAgain(Index),
    #[error("{0}")]
    Migration(String),
    /// The text names the value, and has the message of its type.
    #[error(
        "this program cannot read what the group has accepted: {0}; run types that accept it, or raise \
        `version` and add `migrate`"
    )]
    Unreadable(String),
    #[error(
        "the state has a value that was stored without JSON, and that is no decimal; migrate from the \
        previous declaration, with `json::stored_as` on that field"
    )]
    StoredWithoutJson,
    /// The program does not hold a format of this version.
    #[error("{}", unheld(*.0, .1))]
    Format(u32, FormatRefusal),
}

impl From<io::Error> for RestoreError {
    fn from(error: io::Error) -> Self {
        Self::Storage(error.to_string())
    }
}

impl RestoreError {
    /// Returns true if only a program with other types can go on.
    pub(crate) fn is_of_types(&self) -> bool {
        matches!(self, Self::Format(..) | Self::Unreadable(_) | Self::StoredWithoutJson)
    }
}

fn unheld(version: u32, refusal: &FormatRefusal) -> String {
    match *refusal {
        FormatRefusal::Version { ours, theirs } if ours > theirs => {
            StorageError::MachineVersion { stored: theirs, current: ours, is_collection: false }
                .to_string()
        }
        _ => format!(
            "the group has switched to other types, in version {version}: {}",
            refusal.describe("here", "in the group").as_deref().unwrap_or("run those here too")
        ),
    }
}

/// The changes to the machine's state since the group opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StateOrigin {
    /// The digest of the backup that was restored.
    pub(crate) restored: Option<Digest>,
    pub(super) has_commands: bool,
}

impl StateOrigin {
    /// Returns true if a backup may be restored.
    pub(crate) fn is_new(&self) -> bool {
        *self == Self::default()
    }
}

/// The latest time in a log, which never goes back. Its date is `time_us - ahead_us`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogTime {
    pub(crate) time_us: u64,
    pub(crate) ahead_us: u64,
}

/// The state of a replica apart from its machine.
#[derive(Clone, Debug, Default)]
pub(super) struct ReplicaStatus {
    /// The position of the last processed command, whether applied or refused.
    pub(super) applied: Cursor,
    /// The latest time that a leader gave, in microseconds since 1970.
    pub(super) time_us: u64,
    /// The microseconds by which the times in the log are ahead of their dates.
    pub(super) ahead_us: u64,
    pub(super) open: bool,
    pub(super) dissolved: bool,
    pub(super) yielded_to: Option<IncarnationId>,
    /// The digest of the state that the group began with.
    pub(super) began: Option<Digest>,
    pub(super) sessions: Sessions,
    pub(super) origin: StateOrigin,
    pub(super) history: CallHistory,
    /// In a snapshot: the version of the machine's state.
    pub(super) version: u32,
    pub(super) switches: FormatSwitches,
    pub(super) services: Option<ServiceState>,
    /// `None` until the first scrub or final backup.
    pub(super) marks: Option<OperatorMarks>,
}

#[derive(Serialize, Deserialize)]
struct ReplicaHeader {
    applied: Cursor,
    time_us: u64,
    open: bool,
    dissolved: bool,
    yielded_to: Option<IncarnationId>,
    began: Option<Digest>,
    sessions: Vec<SessionRecord>,
    ended: Vec<SessionId>,
    origin: StateOrigin,
    version: u32,
}

#[derive(Serialize, Deserialize)]
struct SessionRecord {
    id: SessionId,
    peer: PeerId,
    lowest: u64,
    used: Index,
    kept: Vec<CachedResponse>,
}

/// Selects the part of a response that is encoded.
type KeptResponse = fn(&CachedResponse) -> CachedResponse;

impl ReplicaStatus {
    pub(super) fn log_time(&self) -> LogTime {
        LogTime { time_us: self.time_us, ahead_us: self.ahead_us }
    }

    fn session_records(&self, of_clients: bool, kept: KeptResponse) -> Vec<SessionRecord> {
        let record = |(id, session): (&SessionId, &ClientSessionState)| SessionRecord {
            id: *id,
            peer: session.peer,
            lowest: session.lowest,
            used: session.used,
            kept: session.kept.iter().map(kept).collect(),
        };
        self.sessions.of_class(of_clients).map(record).collect()
    }

    fn encode_header(&self, kept: KeptResponse) -> Result<Bytes, EncodeError> {
        schema::encode(&ReplicaHeader {
            applied: self.applied,
            time_us: self.time_us,
            open: self.open,
            dissolved: self.dissolved,
            yielded_to: self.yielded_to,
            began: self.began,
            origin: self.origin,
            version: self.version,
            sessions: self.session_records(false, kept),
            ended: self.sessions.ended.iter().copied().collect(),
        })
    }

    /// `services` is empty if the snapshot has none.
    fn decode(head: &[u8], services: &[u8], layout: SnapshotLayout) -> Option<Self> {
        let head: ReplicaHeader = schema::decode(head).ok()?;
        let (clients, services): (Vec<SessionRecord>, _) = match services {
            [] => (Vec::new(), None),
            bytes => {
                let (clients, rest) = schema::take(bytes).ok()?;
                let Ok((state, [])) = ServiceState::take(rest, layout.has_hashed_keys) else {
                    return None;
                };
                (clients, Some(state))
            }
        };

        let fits = head.sessions.len() <= MAX_SESSIONS
            && clients.len() <= MAX_CLIENT_SESSIONS
            && head.ended.len() <= MAX_ENDED;
        if !fits {
            return None;
        }

        let mut sessions = Sessions { ended: VecDeque::from(head.ended), ..Sessions::default() };
        let members = head.sessions.into_iter().map(|record| (record, false));
        for (record, is_client) in members.chain(clients.into_iter().map(|record| (record, true))) {
            let in_order = record.lowest > 0 && record.lowest < u64::MAX - MAX_RESPONSES as u64;
            if record.kept.len() > MAX_RESPONSES || !in_order {
                return None;
            }

            let mut session = ClientSessionState::new(record.peer, record.lowest, record.used);
            session.is_client = is_client;
            record.kept.into_iter().for_each(|kept| session.keep(kept.index, kept.response));
            sessions.open.insert(record.id, session);
        }

        Some(Self {
            applied: head.applied,
            time_us: head.time_us,
            ahead_us: layout.ahead_us,
            marks: marks_of(layout),
            open: head.open,
            dissolved: head.dissolved,
            yielded_to: head.yielded_to,
            began: head.began,
            origin: head.origin,
            version: head.version,
            history: CallHistory::default(),
            switches: FormatSwitches::default(),
            sessions,
            services,
        })
    }
}

/// A replica's state at one moment. It is made cheaply; encoding it may take long, and is done on
/// another thread.
#[derive(derive_more::Debug)]
#[debug("FrozenReplica({:?})", self.applied())]
pub(crate) struct FrozenReplica {
    pub(super) status: ReplicaStatus,
    pub(crate) machine: Arc<dyn FrozenMachine>,
    pub(super) format: Arc<Format>,
}

impl FrozenReplica {
    /// Returns the position of the last processed command.
    pub(crate) fn applied(&self) -> Cursor {
        self.status.applied
    }

    pub(crate) fn history(&self) -> &CallHistory {
        &self.status.history
    }

    pub(crate) fn retained(&self) -> RetainedState<'_> {
        RetainedState {
            history: self.history(),
            machine: self.machine(),
            index: self.applied().index(),
            time_us: self.time_us(),
        }
    }

    pub(crate) fn services(&self) -> ServiceState {
        self.status.services.clone().unwrap_or_default()
    }

    pub(crate) fn machine(&self) -> &dyn FrozenMachine {
        &*self.machine
    }

    pub(crate) fn format(&self) -> &Arc<Format> {
        &self.format
    }

    /// Returns a copy for a handover, whose journal and restated commands are translated. Calls that
    /// would lose something are left out.
    pub(crate) fn translated(&self, translation: &Translation) -> Self {
        let mut status = self.status.clone();
        status.history.translate_journal(translation);
        let machine = Arc::new(TranslatedState::new(self.machine.clone(), translation));
        Self { status, machine, format: self.format.clone() }
    }

    /// Returns the latest time that a leader gave.
    pub(crate) fn time_us(&self) -> u64 {
        self.status.time_us
    }

    pub(crate) fn log_time(&self) -> LogTime {
        self.status.log_time()
    }

    /// Encodes the state as a snapshot.
    pub(crate) fn encode(self) -> Result<Rope, EncodeError> {
        let mut snapshot = RopeBuilder::default();
        self.encode_into(&mut snapshot).map(|_| snapshot.finish())
    }

    /// Like [`Self::encode`]. Returns the size of the machine's part.
    pub(crate) fn encode_into(&self, out: &mut dyn StateWriter) -> Result<usize, EncodeError> {
        self.encode_with(&self.status, out)
    }

    /// Encodes the snapshot that a child of the incarnation `parent` starts from.
    pub(crate) fn encode_reformed(
        &self,
        parent: IncarnationId,
        now_us: u64,
    ) -> Result<Rope, EncodeError> {
        let mut status =
            ReplicaStatus { open: true, dissolved: false, yielded_to: None, ..self.status.clone() };
        status.history.reform(parent, now_us);

        let mut snapshot = RopeBuilder::default();
        self.encode_with(&status, &mut snapshot).map(|_| snapshot.finish())
    }

    fn encode_with(
        &self,
        status: &ReplicaStatus,
        snapshot: &mut dyn StateWriter,
    ) -> Result<usize, EncodeError> {
        let mut head = RopeBuilder::default();
        let out = &mut head;
        let has_switched = status.switches.generation > 0;
        let formats = if has_switched { status.switches.encode() } else { Bytes::new() };
        let layout = SnapshotLayout {
            marks: status.marks.map(|marks| (marks.scrubbed_us, marks.is_frozen)),
            ahead_us: status.ahead_us,
            has_history: true,
            has_formats: has_switched || status.services.is_some(),
            has_services: status.services.is_some(),
            has_hashed_keys: status.services.as_ref().is_some_and(ServiceState::has_hashed_keys),
        };

        layout.put(out.buffer());
        if layout.has_formats {
            put_section(out, |out| out.buffer().put(formats));
        }
        if let Some(services) = &status.services {
            put_section(out, |out| {
                let clients = status.session_records(true, CachedResponse::clone);
                schema::encode_into(&clients, out.buffer())?;
                services.encode_into(out)
            })?;
        }
        let header = status.encode_header(CachedResponse::clone)?;
        put_section(out, |out| out.buffer().put(header));
        put_section(out, |out| status.history.encode(out.buffer()))?;

        snapshot.put_rope(&head.finish());
        let head_bytes = snapshot.written();
        self.machine.encode_into(snapshot)?;
        Ok(snapshot.written() - head_bytes)
    }

    /// Drops the sessions, as an injected fault.
    #[cfg(any(test, feature = "faults"))]
    pub(crate) fn without_sessions(mut self) -> Self {
        self.status.sessions = Sessions::default();
        self
    }

    /// Returns the digest by which members compare their states. It is equal for replicas that have
    /// applied the same log, if the machine is deterministic.
    ///
    /// It covers the presence of kept responses but not their content, since each member would
    /// encode a hash map in one in a different order.
    pub(crate) fn digest(&self) -> Result<Digest, EncodeError> {
        let mut head = Digest::hash(&self.status.encode_header(CachedResponse::without_reply)?);
        if let Some(ServiceState { keys, periods }) = &self.status.services {
            let clients = self.status.session_records(true, CachedResponse::without_reply);
            head =
                head.derive(Digest::hash(&schema::encode(&(clients, keys.expiries(), periods))?));
            if let Some([checksum, _]) = keys.checksums() {
                head = head.derive(Digest::hash(&checksum.to_le_bytes()));
            }
        }

        if self.status.ahead_us > 0 {
            head = head.derive(Digest::hash(&self.status.ahead_us.to_le_bytes()));
        }
        Ok(head.derive(self.machine.digest()?))
    }

    /// Returns a hash of the responses that sessions and keys keep.
    pub(crate) fn responses_digest(&self) -> Result<Digest, EncodeError> {
        let sessions = self.status.sessions.open.values().flat_map(|session| &session.kept);
        let keys = self.status.services.iter().flat_map(|services| services.keys.responses());

        let mut hasher = blake3::Hasher::new();
        let mut encoded = BytesMut::new();
        for response in sessions.map(|kept| kept.response.clone()).chain(keys) {
            encoded.clear();
            schema::encode_into(&response, &mut encoded)?;
            hasher.update(&encoded);
        }

        if let Some([_, checksum]) =
            self.status.services.as_ref().and_then(|services| services.keys.checksums())
        {
            hasher.update(&checksum.to_le_bytes());
        }
        Ok(Digest::from_bytes(hasher.finalize().into()))
    }
}

/// Returns the index of a snapshot's last command, the machine's version and bytes, and whether the
/// snapshot holds keys of calls, periods of timers or a date that was set back.
pub(crate) fn machine_state(
    snapshot: BlobSlice<'_>,
) -> Result<(Index, u32, BlobSlice<'_>, bool), RestoreError> {
    let (status, machine) = split(snapshot, true)?;
    let has_services = status.services.is_some_and(|services| !services.is_empty());
    Ok((status.applied.index(), status.version, machine, has_services || status.ahead_us > 0))
}

/// Returns the format of a snapshot that follows a switch.
pub(crate) fn logged_format(snapshot: BlobSlice<'_>) -> Option<Arc<Format>> {
    let (_, switches, _) = split_switches(snapshot).ok()?;
    switches.agreed().cloned()
}

/// Returns the marks at the start of a snapshot.
pub(crate) fn operator_marks(snapshot: BlobSlice<'_>) -> Option<OperatorMarks> {
    marks_of(split_layout(snapshot).ok()?.0)
}

fn marks_of(layout: SnapshotLayout) -> Option<OperatorMarks> {
    layout.marks.map(|(scrubbed_us, is_frozen)| OperatorMarks { scrubbed_us, is_frozen })
}

fn split_layout(bytes: BlobSlice<'_>) -> Result<(SnapshotLayout, BlobSlice<'_>), RestoreError> {
    let head = bytes.split_at(SnapshotLayout::MAX_BYTES).0.to_cow()?;
    let (layout, rest) = SnapshotLayout::take(&head).map_err(|error| match error {
        LayoutError::Unknown(number) => RestoreError::Version(number),
        LayoutError::Truncated => RestoreError::Malformed,
    })?;
    Ok((layout, bytes.split_at(head.len() - rest.len()).1))
}

/// Returns a snapshot's layout, its switches, and the bytes after them.
fn split_switches(
    bytes: BlobSlice<'_>,
) -> Result<(SnapshotLayout, FormatSwitches, BlobSlice<'_>), RestoreError> {
    let (layout, rest) = split_layout(bytes)?;
    if !layout.has_formats {
        return Ok((layout, FormatSwitches::default(), rest));
    }

    let (formats, rest) = section(rest)?;
    let switches = match &*formats.to_cow()? {
        [] if layout.has_services => FormatSwitches::default(),
        formats => FormatSwitches::decode(formats).ok_or(RestoreError::Malformed)?,
    };
    Ok((layout, switches, rest))
}

/// Splits a snapshot into the decoded status and the machine's bytes. Without `needs_keys`, services with
/// hashed keys are left out, since those may take hundreds of megabytes.
pub(super) fn split(
    bytes: BlobSlice<'_>,
    needs_keys: bool,
) -> Result<(ReplicaStatus, BlobSlice<'_>), RestoreError> {
    let (layout, switches, rest) = split_switches(bytes)?;
    let (services, rest) = if layout.has_services { section(rest)? } else { rest.split_at(0) };
    let services =
        if needs_keys || !layout.has_hashed_keys { services.to_cow()? } else { Default::default() };
    let (head, rest) = section(rest)?;
    let mut status =
        ReplicaStatus::decode(&head.to_cow()?, &services, layout).ok_or(RestoreError::Malformed)?;
    status.switches = switches;

    if !layout.has_history {
        status.history = CallHistory::unknown(status.applied.index(), status.time_us);
        for (id, session) in status.sessions.open.iter().filter(|(_, session)| session.next() > 1) {
            status.history.include_gap((*id, session.peer), 1..session.next(), status.time_us);
        }
        return Ok((status, rest));
    }

    let (history, machine) = section(rest)?;
    status.history = CallHistory::decode(&history.to_cow()?).ok_or(RestoreError::Malformed)?;
    Ok((status, machine))
}

/// Appends bytes after their length. It writes them in place, since keys can take hundreds of megabytes.
fn put_section<T>(out: &mut RopeBuilder, write: impl FnOnce(&mut RopeBuilder) -> T) -> T {
    let length_at = out.buffer().len();
    out.buffer().put_u64_le(0);

    let start = out.len();
    let result = write(out);
    let length = (out.len() - start) as u64;
    out.buffer()[length_at..][..8].copy_from_slice(&length.to_le_bytes());
    result
}

/// Splits off bytes that follow their length.
fn section(bytes: BlobSlice<'_>) -> Result<(BlobSlice<'_>, BlobSlice<'_>), RestoreError> {
    bytes.split_section()?.ok_or(RestoreError::Malformed)
}
