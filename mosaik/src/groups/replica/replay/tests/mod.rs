//! Halves of a group as bare replicas, without Raft.

mod limits;
mod properties;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::*;
use crate::{
    groups::{
        ApplyContext, StateMachine, decode_state, encode_state,
        replica::{
            encoding::{run::RunBuilder, session_id::SessionId},
            machine::MachineHost,
            state::{Control, FrozenReplica, LogPayload, Replica, Step, retained::RetainedLog},
        },
        types::{
            ids::IncarnationId,
            index::{Index, Term},
        },
    },
    id::{GroupId, NetworkId, PeerId, UniqueId},
    schema::{self, DecodeError, EncodeError},
};

pub(crate) const LARGE_LIMIT: usize = 64 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Edit {
    Push(u64),
    /// Responds with the first number; a replay takes the same one.
    Pop,
    /// Pushes the number, and panics unless the list was empty.
    PushFirst(u64),
}

/// A list. One that begins with `REBUILDS` offers `rebuild`.
#[derive(Clone, Default)]
struct NumberList(Vec<u64>);

const REBUILDS: u64 = u64::MAX;

impl StateMachine for NumberList {
    type Command = Edit;
    type Response = Option<u64>;
    type Query = ();
    type QueryResult = ();

    fn signature(&self) -> UniqueId {
        "numbers".into()
    }

    fn apply(&mut self, edit: Edit, ctx: &ApplyContext) -> Option<u64> {
        let (Edit::Push(number) | Edit::PushFirst(number)) = edit else {
            let wanted = ctx.replayed().unwrap_or(self.0.first().copied())?;
            return Some(self.0.remove(self.0.iter().position(|number| *number == wanted)?));
        };
        self.0.push(number);
        if edit == Edit::PushFirst(number) && self.0.len() > 1 {
            std::panic::resume_unwind(Box::new("not the first"));
        }
        None
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Result<Bytes, EncodeError> {
        encode_state(&self.0)
    }

    fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode_state(bytes).map(Self)
    }

    fn rebuild(state: &Self) -> Option<Vec<Edit>> {
        Some(state.0.strip_prefix(&[REBUILDS])?.iter().copied().map(Edit::Push).collect())
    }
}

pub(crate) fn replica(replay_limit: usize) -> Replica {
    let machine = Box::new(MachineHost::new(NumberList::default()));
    Replica::new(machine, GroupId::zero(), NetworkId::zero()).with_replay(replay_limit, None)
}

pub(crate) fn numbers(state: &FrozenReplica) -> Vec<u64> {
    decode_state(&state.machine().encode().unwrap()).unwrap()
}

pub(crate) fn call(time_us: u64, session: SessionId, sequence: u64, edits: &[Edit]) -> LogPayload {
    let mut run = RunBuilder::new(session, sequence, sequence);
    run.push_many(&edits.iter().map(|edit| schema::encode(edit).unwrap()).collect::<Vec<_>>());
    LogPayload::of_runs(time_us, &[run.finish()])
}

fn peer(session: u64) -> PeerId {
    iroh::SecretKey::from_bytes(&[session as u8 % 16 + 2; 32]).public()
}

/// One incarnation.
struct Half {
    replica: Replica,
    log: RetainedLog,
    limit: usize,
}

impl Half {
    fn founded(number: u64, limit: usize) -> Self {
        let incarnation = IncarnationId::new(number, [0; 16]);
        let log = RetainedLog {
            error: None,
            incarnation,
            term: Term(1),
            snapshot: None,
            entries: Vec::new(),
            committed: Index::zero(),
        };
        Self { replica: replica(limit), log, limit }
    }

    fn reformed(&self, number: u64) -> Self {
        let snapshot = self.state().encode_reformed(self.log.incarnation, self.now_us()).unwrap();
        let mut child = Self::founded(number, self.limit);
        child.replica.restore(&snapshot.to_bytes(), &mut Vec::new()).unwrap();
        child.log.snapshot = Some(crate::util::blob::Blob::Memory(snapshot));
        child
    }

    fn now_us(&self) -> u64 {
        self.replica.log_time().time_us + 1
    }

    /// Returns the state as a member would rebuild it from its log.
    fn state(&self) -> FrozenReplica {
        self.log.apply_to(replica(self.limit)).unwrap()
    }

    fn numbers(&self) -> Vec<u64> {
        numbers(&self.replica.freeze())
    }

    fn log(&mut self, item: LogPayload) {
        self.log.entries.push((Term(1), item.clone()));
        if let Step::Rebuild(panicked) = self.replica.apply(Term(1), &item, &mut Vec::new()) {
            let (snapshot, entries) =
                (self.log.snapshot.as_ref().map(Into::into), &self.log.entries);
            self.replica.rebuild(panicked, snapshot, entries, &mut Vec::new()).unwrap();
        }
        self.replica.publish();
    }

    /// Makes the next call of a session.
    fn call(&mut self, session: u64, edits: &[Edit]) {
        let (peer, session) = (peer(session), SessionId(session));
        self.log(LogPayload::control(0, &Control::OpenSession { session, peer }));
        self.log(call(self.now_us(), session, self.replica.history().next(session), edits));
    }

    fn push(&mut self, session: u64, numbers: impl IntoIterator<Item = u64>) {
        numbers.into_iter().for_each(|number| self.call(session, &[Edit::Push(number)]));
    }

    fn plan(&self, loser: &Self, change: impl FnOnce(&mut HandoverTerms)) -> Handover {
        let mut terms = HandoverTerms {
            from: loser.log.incarnation,
            to: self.log.incarnation,
            sender: peer(0),
            session: None,
            replays: true,
            has_lost: true,
            is_observer: false,
            uncommitted: 0,
            shares_commands: true,
        };
        change(&mut terms);
        let ours = self.replica.summary_for(&loser.replica.summary());
        Handover::plan(loser.state().retained(), &ours, terms)
    }

    fn batches(&self, loser: &Self) -> Vec<ReplayBatch> {
        let Handover::Send { batches, discarded: 0 } = self.plan(loser, |_| {}) else { panic!() };
        batches
    }

    fn commit(&mut self, batch: &ReplayBatch) {
        self.log(LogPayload::replay(self.now_us(), batch, self.replica.index(), 0).unwrap());
        assert!(self.replica.includes(batch));
    }

    /// Takes over the loser's calls, and returns the sum of the new reports.
    fn absorb(&mut self, loser: &Self) -> ReplayReport {
        let known = self.replica.history().reports().count();
        for batch in self.batches(loser) {
            if !self.replica.includes(&batch) {
                self.commit(&batch);
            }
        }
        let mut sum = ReplayReport::default();
        self.replica.history().reports().skip(known).for_each(|report| sum.add(report));
        sum
    }
}
