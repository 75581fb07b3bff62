//! Hosts a state machine: one task applies commands, and any handle reads the state.

use std::sync::{Arc, OnceLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::{Bytes, BytesMut};
use serde::Serialize;
use tokio::sync::SetOnce;

use super::{
    ApplyContext, ErasedMachine, FrozenMachine, MachinePanic, ResponseSink, RewindableMachine,
    SavedState, SnapshotWriter, StateMachine, digest_state, outbox,
    recorder::{CallResults, MemberRecorder, RecordedValue},
    round_trip,
};
use crate::{
    groups::{
        replica::encoding::{
            reply::{Reply, split_responses},
            response::MachineResponse,
            run::{CallReader, CallsReader},
        },
        types::index::Index,
    },
    id::Digest,
    schema::{
        self, DecodeError, EncodeError, json,
        sealed::{self, ZoneLabel},
        varint,
    },
    system::panics::guarded,
    util::{blob::BlobSlice, state_writer::StateWriter, sync::RwLock},
};

/// The number of commands after which the write lock is released for readers. A batch is never
/// split.
const COMMANDS_PER_SLICE: u32 = 64;

/// An immutable state, and the trust zone that it is encoded for.
struct FrozenState<M> {
    state: Arc<M>,
    zone: Option<&'static ZoneLabel>,
}

impl<M> FrozenState<M> {
    /// Runs the user's code that encodes the state.
    fn encoding<T>(
        &self,
        encode: impl FnOnce(&M) -> Result<T, EncodeError>,
    ) -> Result<T, EncodeError> {
        let redacted = || encode(&self.state).map_err(EncodeError::redacted);
        guarded(|| sealed::within(self.zone, || json::as_state(redacted)))
            .unwrap_or(Err(EncodeError::Refused))
    }
}

impl<M: StateMachine> FrozenMachine for FrozenState<M> {
    fn encode(&self) -> Result<Bytes, EncodeError> {
        self.encoding(M::snapshot)
    }

    fn encode_into(&self, out: &mut dyn StateWriter) -> Result<(), EncodeError> {
        self.encoding(|state| state.snapshot_into(&mut SnapshotWriter(out)))
    }

    fn digest(&self) -> Result<Digest, EncodeError> {
        let digest = || sealed::locally(|| json::as_state(|| M::digest(&self.state)));
        guarded(digest).unwrap_or(Err(EncodeError::Refused)).map_err(EncodeError::redacted)
    }

    fn deep_copy(&self) -> Option<Box<dyn FrozenMachine>> {
        let bytes = self.encode().ok()?;
        let decode = || sealed::within(self.zone, || round_trip::restore::<M>((&bytes).into()));
        let Ok(Ok(copy)) = guarded(decode) else { return None };
        Some(Box::new(Self { state: Arc::new(copy), zone: self.zone }))
    }

    fn rebuild(&self) -> Option<Vec<Bytes>> {
        let encode = |command| sealed::within(self.zone, || schema::encode(&command));
        let error =
            match guarded(|| Some(M::rebuild(&self.state)?.into_iter().map(encode).collect())) {
                Ok(None) => return None,
                Ok(Some(Ok(commands))) => return Some(commands),
                Ok(Some(Err::<_, EncodeError>(error))) => error.to_string(),
                Err(panic) => panic,
            };

        tracing::error!(%error, "`rebuild` has failed, so the merge goes on without it; \
            fix it, and submit the dropped calls again");
        None
    }
}

/// The state that handles read. Clones share it.
#[derive(derive_more::Debug)]
#[debug("PublishedState({:?})", self.index())]
pub(crate) struct PublishedState<M>(Arc<RwLock<IndexedState<M>>>);

struct IndexedState<M> {
    state: Arc<M>,
    /// The index of the last applied command.
    index: Index,
    /// Present from a panic or a release until the state is rebuilt.
    rebuild: Option<Arc<Rebuild>>,
}

/// The time in which a state cannot be read. Both fields are set at its end.
#[derive(Debug, Default)]
pub(crate) struct Rebuild {
    for_threads: OnceLock<()>,
    for_tasks: SetOnce<()>,
}

impl Rebuild {
    pub(crate) async fn ended(self: Arc<Self>) {
        self.for_tasks.wait().await;
    }
}

impl<M> PublishedState<M> {
    /// Reads the state, blocking while it is rebuilt after a panic or a release. `read` should be quick, because
    /// no command is applied while it runs.
    pub(crate) fn read<R>(&self, read: impl FnOnce(&M, Index) -> R) -> R {
        loop {
            let view = self.view();
            let Some(rebuild) = view.rebuild.clone() else { return read(&view.state, view.index) };
            drop(view);
            rebuild.for_threads.wait();
        }
    }

    /// Like [`Self::read`], but returns the rebuild in place of blocking.
    pub(crate) fn try_read<R>(&self, read: impl FnOnce(&M, Index) -> R) -> Result<R, Arc<Rebuild>> {
        let view = self.view();
        view.rebuild.clone().map_or_else(|| Ok(read(&view.state, view.index)), Err)
    }

    pub(crate) fn rebuild(&self) -> Option<Arc<Rebuild>> {
        self.view().rebuild.clone()
    }

    /// Returns the state without holding commands back. It is half changed right after a panic.
    pub(crate) fn current(&self) -> Arc<M> {
        self.view().state.clone()
    }

    /// Returns the index of the last applied command.
    pub(crate) fn index(&self) -> Index {
        self.view().index
    }

    fn view(&self) -> RwLockReadGuard<'_, IndexedState<M>> {
        self.0.read()
    }

    fn change(&self) -> RwLockWriteGuard<'_, IndexedState<M>> {
        self.0.write()
    }
}

impl<M> Clone for PublishedState<M> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// Runs a user's state machine, and keeps its initial state for resets.
#[derive(derive_more::Debug)]
#[debug("MachineHost({:?})", published.index())]
pub(crate) struct MachineHost<M> {
    start: Arc<M>,
    published: PublishedState<M>,
    /// The state that the handles read, until `reveal` makes it `published`.
    handles: Option<PublishedState<M>>,
    /// Responses are encoded here.
    scratch: BytesMut,
    /// From a panic or a release until readers are admitted again: the last command that they may have seen.
    torn_after: Option<Index>,
    /// The zone of all members.
    zone: Option<&'static ZoneLabel>,
    /// Set if a test compares each command.
    recorder: Option<Arc<MemberRecorder>>,
}

impl<M: StateMachine> MachineHost<M> {
    pub(crate) fn new(start: M) -> Self {
        Self::begin(Arc::new(start))
    }

    pub(crate) fn begin(start: Arc<M>) -> Self {
        let view = IndexedState { state: start.clone(), index: Index::zero(), rebuild: None };
        let published = PublishedState(Arc::new(RwLock::new(view)));
        Self {
            start,
            published,
            handles: None,
            scratch: BytesMut::new(),
            torn_after: None,
            zone: None,
            recorder: None,
        }
    }

    /// Creates the host for a new incarnation. The handles keep their state until it is revealed.
    pub(crate) fn again(start: Arc<M>, published: PublishedState<M>) -> Self {
        let mut hosted = Self::begin(start);
        hosted.handles = Some(published);
        hosted
    }

    /// Sets the group's trust zone.
    pub(crate) fn in_zone(mut self, zone: Option<&'static ZoneLabel>) -> Self {
        self.zone = zone;
        self
    }

    pub(crate) fn with_recorder(mut self, recorder: Option<Arc<MemberRecorder>>) -> Self {
        self.recorder = recorder;
        self
    }

    /// Returns the state for handles to read.
    pub(crate) fn published(&self) -> PublishedState<M> {
        self.published.clone()
    }

    /// Clones the state if a snapshot or a savepoint shares it, without blocking readers.
    fn unshare(&self) {
        let shared = self.published.current();
        // Two references are expected: `shared` and the published one.
        if Arc::strong_count(&shared) > 2 {
            let copy = Arc::new(M::clone(&shared));
            let replaced = std::mem::replace(&mut self.published.change().state, copy);
            drop(replaced);
        }
    }

    /// Applies some of the calls; returns false when none is left, or the message of a panic.
    fn apply_slice(
        &mut self,
        calls: &mut CallsReader<'_>,
        ctx: &mut ApplyContext,
        on_response: ResponseSink<'_>,
    ) -> Result<bool, String> {
        let owned = guarded(|| self.unshare());
        let mut view = self.published.change();
        let more = owned.and_then(|()| {
            guarded(|| {
                let machine = Arc::make_mut(&mut view.state);
                apply_calls(machine, calls, ctx, on_response, (&mut self.scratch, self.zone))
            })
        });

        let seen = std::mem::replace(&mut view.index, ctx.index().prev());
        if more.is_err() {
            self.torn_after.get_or_insert(seen);
            view.rebuild.get_or_insert_default();
        }
        more
    }

    /// Applies the calls one by one, and records the results of each.
    #[cold]
    fn apply_recorded(
        &mut self,
        recorder: &MemberRecorder,
        mut calls: CallsReader<'_>,
        ctx: &mut ApplyContext,
        on_response: ResponseSink<'_>,
    ) -> Result<(), MachinePanic> {
        while let Some(mut call) = calls.split_first() {
            let index = ctx.index();
            let commands: Vec<_> = call.flatten().collect();
            let inputs = recorder.inputs(self.freeze().digest().ok(), &commands, ctx);

            let mut responses = Vec::new();
            let applied = self.apply_slice(&mut call, ctx, &mut |index, response, note| {
                if let MachineResponse::Applied(reply) = &response {
                    let parts = split_responses(reply.as_bytes(), commands.len());
                    responses
                        .extend(parts.into_iter().flatten().map(RecordedValue::of_response::<M>));
                }
                on_response(index, response, note);
            });

            let results = match applied {
                Ok(_) => {
                    let state = RecordedValue::of_state::<M>(&*self.freeze());
                    CallResults::Applied { responses, state }
                }
                Err(_) => CallResults::Panicked,
            };
            let methods: Vec<_> =
                commands.iter().map(|command| self.method_name(command)).collect();
            recorder.record(inputs, index, &methods, results);
            applied.map_err(|message| MachinePanic { index, message })?;
        }
        Ok(())
    }

    fn replace(&self, state: Arc<M>, index: Index) {
        let mut view = self.published.change();
        view.index = index;
        let replaced = std::mem::replace(&mut view.state, state);
        drop(view);
        // Dropping a large state is slow, so it happens outside the lock.
        drop(replaced);
    }
}

/// Applies the calls of one slice; returns false when none is left.
fn apply_calls<M: StateMachine>(
    machine: &mut M,
    calls: &mut CallsReader<'_>,
    ctx: &mut ApplyContext,
    on_response: ResponseSink<'_>,
    (scratch, zone): (&mut BytesMut, Option<&'static ZoneLabel>),
) -> bool {
    let mut applied = 0;
    while applied < COMMANDS_PER_SLICE {
        let Some(call) = calls.next() else { return false };
        applied = applied.saturating_add(call.count_left());

        let index = ctx.index();
        let response = apply_call(machine, call, ctx, (&mut *scratch, zone));
        on_response(index, response, &[]);
    }
    true
}

/// Applies one call, and advances `ctx` past its commands.
fn apply_call<M: StateMachine>(
    machine: &mut M,
    mut call: CallReader<'_>,
    ctx: &mut ApplyContext,
    (scratch, zone): (&mut BytesMut, Option<&'static ZoneLabel>),
) -> MachineResponse {
    scratch.clear();
    if call.count_left() != 1 {
        return apply_many(machine, call, ctx, (scratch, zone));
    }

    let command = call.next();
    if let Some(response) = command.and_then(|command| outbox::apply(machine, command, ctx)) {
        ctx.advance();
        // Plain data cannot fail to be encoded.
        return MachineResponse::Applied(Reply::new(
            &schema::encode(&response).unwrap_or_default(),
        ));
    }

    let decode = |bytes| sealed::within(zone, || schema::decode(bytes)).ok();
    let apply = |command| outbox::with_time(machine, ctx, |machine| machine.apply(command, ctx));
    let response = command.and_then(decode).map(apply);
    let encode = |response| sealed::within(zone, || schema::encode_into(&response, scratch));
    let encoded = response.map(encode);

    // Advances last, so a panic in decoding, applying or encoding is attributed to this command.
    ctx.advance();
    match encoded {
        None => MachineResponse::Undecodable,
        Some(Ok(())) => MachineResponse::Applied(Reply::new(scratch)),
        Some(Err(_)) => MachineResponse::Unencodable,
    }
}

#[cold]
fn apply_many<M: StateMachine>(
    machine: &mut M,
    call: CallReader<'_>,
    ctx: &mut ApplyContext,
    (scratch, zone): (&mut BytesMut, Option<&'static ZoneLabel>),
) -> MachineResponse {
    let count = call.count_left();

    // The batch is applied only if all its commands decode.
    let decode = |bytes| sealed::within(zone, || schema::decode(bytes)).ok();
    let commands: Option<Vec<M::Command>> = call.map(decode).collect();

    let apply =
        |commands| outbox::with_time(machine, ctx, |machine| machine.apply_batch(commands, ctx));

    let response = match commands.map(apply) {
        None => MachineResponse::Undecodable,
        Some(responses) if responses.len() != count as usize => MachineResponse::Unencodable,
        Some(responses) => sealed::within(zone, || encode_all(&responses, scratch)),
    };

    ctx.skip(count);
    response
}

fn encode_all<R: Serialize>(responses: &[R], scratch: &mut BytesMut) -> MachineResponse {
    let mut out = BytesMut::new();
    for response in responses {
        scratch.clear();
        if schema::encode_into(response, scratch).is_err() {
            return MachineResponse::Unencodable;
        }
        varint::put(&mut out, scratch.len() as u64);
        out.extend_from_slice(scratch);
    }
    MachineResponse::Applied(Reply::new(&out))
}

impl<M: StateMachine> ErasedMachine for MachineHost<M> {
    fn apply(
        &mut self,
        mut calls: CallsReader<'_>,
        ctx: &mut ApplyContext,
        on_response: ResponseSink<'_>,
    ) -> Result<(), MachinePanic> {
        if let Some(recorder) = self.recorder.clone() {
            return self.apply_recorded(&recorder, calls, ctx, on_response);
        }

        loop {
            match self.apply_slice(&mut calls, ctx, on_response) {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                Err(message) => return Err(MachinePanic { index: ctx.index(), message }),
            }
        }
    }

    fn publish(&mut self, index: Index) {
        if self.published.index() != index {
            self.published.change().index = index;
        }
        self.admit_readers();
    }

    fn freeze(&self) -> Box<dyn FrozenMachine> {
        Box::new(FrozenState { state: self.published.current(), zone: self.zone })
    }

    fn restore(&mut self, bytes: BlobSlice<'_>, index: Index) -> Result<(), DecodeError> {
        let refused = |message: String| -> DecodeError { serde::de::Error::custom(message) };
        let state = guarded(|| sealed::within(self.zone, || round_trip::restore::<M>(bytes)));
        let state = state.map_err(refused)??;
        self.replace(Arc::new(state), index);
        Ok(())
    }

    fn release(&mut self) {
        let index = self.published.index();
        self.torn_after.get_or_insert(index);
        self.published.change().rebuild.get_or_insert_default();
        self.replace(self.start.clone(), index);
    }

    /// The code of a hand-written machine sees the emptied collections, so its trial would prove nothing.
    fn passes_trial(&self, bytes: BlobSlice<'_>) -> bool {
        let trial = || round_trip::read::<M>(bytes, true).is_some();
        M::__state_schema().is_some() && guarded(|| sealed::within(self.zone, trial)) == Ok(true)
    }

    fn rewindable(&mut self) -> Option<&mut dyn RewindableMachine> {
        Some(self)
    }

    fn reset(&mut self) {
        self.replace(self.start.clone(), Index::zero());
    }

    fn reveal(&mut self) {
        if let Some(handles) = self.handles.take() {
            let hidden = std::mem::replace(&mut self.published, handles);
            let hidden = hidden.view();
            self.replace(hidden.state.clone(), hidden.index);
        }
    }

    fn method_name(&self, command: &[u8]) -> String {
        let variant = varint::take_u32(command).ok();
        variant
            .and_then(|(at, _)| M::__methods().get(at as usize))
            .unwrap_or(&"command")
            .to_string()
    }

    fn return_value<'a>(&self, response: &'a [u8]) -> &'a [u8] {
        match varint::take_u32(response) {
            Ok((_, value)) if !M::__methods().is_empty() => value,
            _ => response,
        }
    }

    /// Each member encodes a hash map in a different order.
    fn is_same_response(&self, one: &[u8], other: &[u8]) -> bool {
        let digest = |bytes| digest_state(&schema::decode::<M::Response>(bytes).ok()?).ok();
        let is_same = || digest(one).is_some_and(|one| Some(one) == digest(other));
        guarded(|| sealed::locally(is_same)).unwrap_or(false)
    }

    fn can_exceed_format(&self) -> bool {
        true
    }

    fn on_upgrade(&mut self) -> Result<(), String> {
        let Some(on_upgrade) = M::__on_upgrade() else { return Ok(()) };
        let state = self.published.current();
        let index = self.published.index();

        let upgraded = guarded(|| {
            let mut state = M::clone(&state);
            on_upgrade(&mut state);
            state
        })?;
        self.replace(Arc::new(upgraded), index);
        Ok(())
    }

    fn start(&self) -> Option<Arc<dyn FrozenMachine>> {
        Some(Arc::new(FrozenState { state: self.start.clone(), zone: self.zone }))
    }
}

impl<M: StateMachine> RewindableMachine for MachineHost<M> {
    fn is_shared(&self) -> bool {
        Arc::strong_count(&self.published.view().state) > 1
    }

    fn save(&mut self, index: Index) -> SavedState {
        if self.torn_after.is_some_and(|seen| seen <= index) {
            self.publish(index);
        }
        let saved = self.published.current();
        // After a panic the next command clones again, and reports it.
        let _ = guarded(|| self.unshare());
        saved
    }

    fn rewind(&mut self, state: SavedState, index: Index) -> SavedState {
        let torn = self.published.current();
        self.replace(state.downcast().expect("a savepoint ends with its machine"), index);
        torn
    }
}

impl<M> MachineHost<M> {
    fn admit_readers(&mut self) {
        if self.torn_after.take().is_some()
            && let Some(rebuild) = self.published.change().rebuild.take()
        {
            rebuild.for_threads.get_or_init(|| ());
            rebuild.for_tasks.set(()).ok();
        }
    }
}

/// If a rebuild did not finish, resets to the initial state and wakes the waiting readers.
impl<M> Drop for MachineHost<M> {
    fn drop(&mut self) {
        if self.torn_after.is_some() {
            let mut view = self.published.change();
            (view.state, view.index) = (self.start.clone(), Index::zero());
        }
        self.admit_readers();
    }
}
