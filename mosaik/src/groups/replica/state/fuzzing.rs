//! Fuzz targets for log entries and snapshots.

use std::collections::HashMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{ApplyOutcome, Control, LogPayload, Replica, StartState, Step};
use crate::{
    groups::{
        replica::{
            encoding::{
                run::{EncodedRun, RunBuilder},
                session_id::SessionId,
            },
            machine::{
                ApplyContext, ErasedMachine, MachineHost, StateMachine, decode_state, digest_state,
                encode_state,
            },
            replay::{Handover, HandoverTerms, HistorySummary, ReplayBatch},
        },
        types::{ids::IncarnationId, index::Term},
    },
    id::{Digest, GroupId, NetworkId, PeerId, UniqueId},
    schema::{self, DecodeError, EncodeError},
    test_hooks::decoder::Decoder,
    trace::TraceContext,
};

/// A state machine that records its commands.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Journal {
    pub(super) lines: Vec<(u64, u32)>,
    /// Its iteration order differs between replicas.
    pub(super) counts: HashMap<u32, u64>,
    pub(super) batches: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Line {
    Write(u32),
    Panic,
}

impl StateMachine for Journal {
    type Command = Line;
    /// The number of lines.
    type Response = u64;
    type Query = ();
    type QueryResult = u64;

    fn signature(&self) -> UniqueId {
        UniqueId::hash_str("journal")
    }

    fn apply(&mut self, command: Line, ctx: &ApplyContext) -> u64 {
        match command {
            Line::Write(number) => {
                self.lines.push((ctx.index().0, number));
                *self.counts.entry(number).or_default() += 1;
                self.lines.len() as u64
            }
            // Bypasses the panic hook, which would print each of many panics.
            Line::Panic => std::panic::resume_unwind(Box::new("as it was told to")),
        }
    }

    fn apply_batch(
        &mut self,
        commands: impl IntoIterator<Item = Line>,
        ctx: &ApplyContext,
    ) -> Vec<u64> {
        self.batches += 1;
        let mut ctx = ctx.clone();
        let mut responses = Vec::new();
        for command in commands {
            responses.push(self.apply(command, &ctx));
            ctx.advance();
        }
        responses
    }

    fn query(&self, (): ()) -> u64 {
        self.lines.len() as u64
    }

    fn snapshot(&self) -> Result<Bytes, EncodeError> {
        encode_state(self)
    }

    fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode_state(bytes)
    }

    fn digest(&self) -> Result<Digest, EncodeError> {
        digest_state(self)
    }
}

pub(super) const SESSION: SessionId = SessionId(7);

pub(super) fn peer() -> PeerId {
    iroh::SecretKey::from_bytes(&[9; 32]).public()
}

pub(super) fn line(line: Line) -> Bytes {
    schema::encode(&line).unwrap_or_default()
}

/// Encodes a run of [`SESSION`] with one call for each slice of lines.
pub(crate) fn run(first: u64, calls: &[&[Line]]) -> EncodedRun {
    traced_run(first, calls, &[])
}

/// Returns an encoded trace context.
pub(crate) fn trace() -> Bytes {
    let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let trace = TraceContext::from_headers([(&"traceparent", &parent), (&"tracestate", &"a=b")]);
    trace.and_then(|trace| trace.encode()).unwrap_or_default()
}

/// Like [`run`], with the encoded trace contexts of the first calls; an empty one stands for none.
pub(crate) fn traced_run(first: u64, calls: &[&[Line]], traces: &[&[u8]]) -> EncodedRun {
    let mut builder = RunBuilder::new(SESSION, first, 1);
    for (at, call) in calls.iter().enumerate() {
        let lines: Vec<Bytes> = call.iter().map(|command| line(*command)).collect();
        builder.push_many(&lines);
        if let Some(trace) = traces.get(at).filter(|trace| !trace.is_empty()) {
            builder.trace_last(trace);
        }
    }
    builder.finish()
}

pub(super) fn replica() -> Replica {
    let machine = Box::new(MachineHost::new(Journal::default()));
    Replica::new(machine, GroupId::zero(), NetworkId::zero()).with_replay(2048, None)
}

pub(super) fn items() -> Vec<LogPayload> {
    let write = Line::Write;
    vec![
        LogPayload::control(1, &Control::OpenSession { session: SESSION, peer: peer() }),
        LogPayload::control(2, &Control::Open),
        LogPayload::of_runs(
            3,
            &[run(1, &[&[write(1)], &[write(2), write(300)]]), run(3, &[&[write(4)]])],
        ),
        LogPayload::control(4, &Control::Checkpoint),
        LogPayload::control(u64::MAX, &Control::EndSessions { peer: peer() }),
        LogPayload::control(6, &Control::Dissolve),
        LogPayload::control(7, &Control::Yield { winner: IncarnationId::new(5, [3; 16]) }),
    ]
}

pub(crate) fn decoders() -> Vec<Decoder> {
    vec![item_decoder(), history_decoder(), run_decoder(), snapshot_decoder()]
}

fn item_decoder() -> Decoder {
    let mut decoder = Decoder::new("groups/item", |bytes| {
        let item = LogPayload(Bytes::copy_from_slice(bytes));
        let mut replica = replica();
        let mut out = Vec::new();
        let open = Control::OpenSession { session: SESSION, peer: peer() };
        let _ = replica.apply(Term(1), &LogPayload::control(0, &open), &mut out);

        match replica.apply(Term(1), &item, &mut out) {
            Step::Done => {}
            Step::Rebuild(panicked) => {
                drop(replica.rebuild(panicked, None, &[(Term(1), item.clone())], &mut out))
            }
            Step::Begin | Step::Replace => drop(replica.begin()),
        }
        item.content().is_some()
    });

    let start = Journal { batches: 7, ..Journal::default() };
    let start = StartState::of(&*MachineHost::new(start).freeze()).into_iter();
    let starts: Vec<LogPayload> =
        start.flat_map(|start| start.items(8).collect::<Vec<_>>()).collect();
    let batches = handover(&HistorySummary::default());
    let replays: Vec<_> =
        batches.iter().filter_map(|batch| LogPayload::replay(9, batch, 1_u64.into(), 0)).collect();
    let mixed = [traced_calls(), run(3, &[&[Line::Write(3)]])];

    decoder.samples =
        items().iter().chain(&starts).chain(&replays).map(|item| item.0.to_vec()).collect();
    decoder.samples.push(LogPayload::of_runs(3, &mixed).0.to_vec());
    decoder.samples.extend(service_items().iter().map(|item| item.0.to_vec()));
    decoder.samples.push(key_limits_item().0.to_vec());
    decoder
}

fn history_decoder() -> Decoder {
    let mut decoder = Decoder::new("groups/history", |bytes| {
        schema::decode(bytes).map(|theirs| handover(&theirs)).is_ok()
    });
    decoder.samples.extend(schema::encode(&applied().summary()).map(Vec::from));
    decoder
}

fn run_decoder() -> Decoder {
    Decoder::new("groups/run", |bytes| {
        let run = EncodedRun::parse(Bytes::copy_from_slice(bytes));
        let traces = run.as_ref().and_then(EncodedRun::view).map(|run| run.traces);
        traces.into_iter().flatten().for_each(|trace| drop(TraceContext::decode(trace)));
        run.is_some()
    })
    .sample(traced_calls().bytes().to_vec())
    .sample(run(1, &[&[Line::Write(1)], &[Line::Write(2), Line::Panic]]).bytes().to_vec())
    .sample(run(u64::MAX - 9, &[&[Line::Write(u32::MAX)]]).bytes().to_vec())
}

fn snapshot_decoder() -> Decoder {
    let mut decoder = Decoder::new("groups/snapshot", |bytes| {
        let mut replica = replica();
        let mut out = Vec::<ApplyOutcome>::new();
        let restored = replica.restore(bytes, &mut out).is_ok();
        for item in items() {
            let _ = replica.apply(Term(2), &item, &mut out);
        }
        restored
    });

    let mut replica = replica();
    let reset = LogPayload::control(13, &Control::SetAhead { ahead_us: 4 });
    let freeze = LogPayload::control(14, &Control::SetFrozen(true));
    for item in items().into_iter().chain(service_items()).chain([reset, freeze]) {
        let _ = replica.apply(Term(1), &item, &mut Vec::new());
        decoder.samples.extend(replica.freeze().encode().map(|rope| rope.to_bytes().to_vec()));
    }

    replica.reset();
    for item in [key_limits_item()].into_iter().chain(service_items()) {
        let _ = replica.apply(Term(1), &item, &mut Vec::new());
    }
    decoder.samples.extend(replica.freeze().encode().map(|rope| rope.to_bytes().to_vec()));
    decoder
}

/// Returns a run of two calls, of which the second has a trace context.
fn traced_calls() -> EncodedRun {
    traced_run(1, &[&[Line::Write(1)], &[Line::Write(2)]], &[&[], &trace()])
}

fn key_limits_item() -> LogPayload {
    LogPayload::control(1, &Control::SetKeyLimits(super::KeyLimits { bytes: 1000, keep_us: 1000 }))
}

/// Returns entries of a client, a key and a timer.
pub(super) fn service_items() -> [LogPayload; 3] {
    let session = SessionId(99);
    let command = schema::encode(&Line::Write(9)).unwrap_or_default();
    let mut keyed = RunBuilder::new(session, 1, 1);
    keyed.push(&command);
    keyed.key_last(&crate::groups::replica::encoding::key::CallKey {
        digest: [7; 16],
        keep_us: 1000,
    });

    [
        LogPayload::control(10, &Control::OpenClientSession { session, peer: peer() }),
        LogPayload::of_runs(11, &[keyed.finish()]),
        LogPayload::timer(12, &command, 0, Some(super::TimerPeriod { timer: 7, start_us: 10 })),
    ]
}

/// Returns a replica that has applied [`items`].
fn applied() -> Replica {
    let mut replica = replica();
    items().iter().for_each(|item| drop(replica.apply(Term(1), item, &mut Vec::new())));
    replica
}

/// Plans the handover of [`applied`], whose journal lacks the first call.
fn handover(theirs: &HistorySummary) -> Vec<ReplayBatch> {
    let (from, to) = Default::default();
    let terms = HandoverTerms {
        from,
        to,
        sender: peer(),
        session: Some(SESSION),
        replays: true,
        has_lost: true,
        is_observer: false,
        uncommitted: 0,
        shares_commands: true,
    };
    let replica = applied();
    theirs.loss_against(&replica.summary());
    match Handover::plan(replica.freeze().retained(), theirs, terms) {
        Handover::Send { batches, .. } => batches,
        Handover::Refuse => Vec::new(),
    }
}
