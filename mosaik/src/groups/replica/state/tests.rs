//! Tests that a replica applies each call once and in order, however often it is sent, and that its
//! state follows from the log alone.

use super::{
    fuzzing::{Journal, Line, SESSION, items, peer, replica, run},
    *,
};
use crate::groups::replica::encoding::{
    response::MachineResponse, run::RunBuilder, session_id::SessionId,
};
use crate::{
    fuzzing::Mutator,
    groups::{
        replica::{encoding::reply::Reply, machine::MachineHost},
        tests::seen::Seen,
        types::{
            ids::IncarnationId,
            index::{Cursor, Index, Term},
        },
    },
    id::{GroupId, NetworkId},
};

pub(crate) const WRITE: fn(u32) -> Line = Line::Write;

pub(crate) fn opened() -> Replica {
    let mut replica = replica();
    let open = Control::OpenSession { session: SESSION, peer: peer() };
    assert_eq!(control(&mut replica, open)[0].kind, ApplyOutcomeKind::Opened);
    replica
}

pub(crate) fn apply(replica: &mut Replica, item: &LogPayload) -> Vec<ApplyOutcome> {
    let mut out = Vec::new();
    assert_eq!(replica.apply(Term(1), item, &mut out), Step::Done);
    replica.publish();
    out
}

fn control(replica: &mut Replica, control: Control) -> Vec<ApplyOutcome> {
    apply(replica, &LogPayload::control(0, &control))
}

fn calls(replica: &mut Replica, first: u64, calls: &[&[Line]]) -> Vec<ApplyOutcome> {
    apply(replica, &LogPayload::of_runs(0, &[run(first, calls)]))
}

fn journal(replica: &Replica) -> Journal {
    let bytes = replica.freeze().machine.encode().unwrap();
    crate::schema::decode(&bytes).unwrap()
}

pub(super) fn lines(replica: &Replica) -> Vec<(u64, u32)> {
    journal(replica).lines
}

fn applied(outcome: &ApplyOutcome) -> (u64, Index, u64) {
    let (ApplyOutcomeKind::Executed(MachineResponse::Applied(reply))
    | ApplyOutcomeKind::Repeated(MachineResponse::Applied(reply))) = &outcome.kind
    else {
        panic!("{outcome:?}")
    };
    (outcome.sequence, outcome.index, reply.decode().unwrap())
}

#[test]
fn payloads_decode_to_their_content() {
    for item in items() {
        match item.content().unwrap() {
            DecodedPayload::Control(control) => {
                assert!(item.is_control());
                assert_eq!(LogPayload::control(item.time_us(), &control), item);
                assert_eq!(item.commands(), 0);
            }
            DecodedPayload::Replay(batch, _) => {
                assert_eq!(batch.count_commands(), Some(item.commands()))
            }
            DecodedPayload::Commands(runs) => {
                assert!(!item.is_control());
                let read: Vec<Vec<usize>> =
                    runs.map(|run| run.calls.map(Iterator::count).collect()).collect();
                assert_eq!(read, [vec![1, 2], vec![1]]);
                assert_eq!((item.commands(), item.time_us()), (4, 3));
            }
            DecodedPayload::Start(part) | DecodedPayload::Backup(part) => panic!("{part:?}"),
            DecodedPayload::Timer(call, ..) => panic!("{call:?}"),
            DecodedPayload::Switch(format) => panic!("{format}"),
        }
    }
    let nothing = LogPayload::of_runs(1, &[run(1, &[])]);
    assert_eq!((nothing.commands(), nothing.content().is_some()), (0, true));
}

#[test]
fn call_is_applied_once_and_duplicates_get_the_kept_response() {
    let mut replica = opened();
    let out = calls(&mut replica, 1, &[&[WRITE(5)], &[WRITE(6)]]);
    assert_eq!(out.iter().map(applied).collect::<Vec<_>>(), [(1, Index(1), 1), (2, Index(2), 2)]);
    // The second again, and one more.
    let out = calls(&mut replica, 2, &[&[WRITE(6)], &[WRITE(7)]]);
    assert_eq!(out[0].kind, ApplyOutcomeKind::Repeated(MachineResponse::Applied(Reply::new(&[2]))));
    assert_eq!(out.iter().map(applied).collect::<Vec<_>>(), [(2, Index(2), 2), (3, Index(4), 3)]);
    // The repetition has consumed an index, and so do those that come too early.
    let out = calls(&mut replica, 5, &[&[WRITE(9)], &[WRITE(10)]]);
    assert_eq!(
        out,
        [ApplyOutcome::new(SESSION, 5, Index(0), ApplyOutcomeKind::Gap { expected: 4 })]
    );
    assert_eq!(replica.applied(), Cursor(Term(1), Index(6)));
    assert_eq!(lines(&replica), [(1, 5), (2, 6), (4, 7)]);
    let session = replica.session(SESSION).unwrap();
    assert_eq!((session.lowest, session.next, session.peer), (1, 4, peer()));
}

#[test]
fn acknowledged_responses_are_dropped() {
    let mut replica = opened();
    calls(&mut replica, 1, &[&[WRITE(5)], &[WRITE(6)], &[WRITE(7)]]);
    let mut later = RunBuilder::new(SESSION, 4, 3);
    later.push(&fuzzing::line(WRITE(8)));
    apply(&mut replica, &LogPayload::of_runs(0, &[later.finish()]));
    let out = calls(&mut replica, 2, &[&[WRITE(6)], &[WRITE(7)]]);
    assert_eq!(out[0].kind, ApplyOutcomeKind::Forgotten);
    assert_eq!(applied(&out[1]), (3, Index(3), 3));
    let mut recalled = Vec::new();
    replica.recall(SESSION, &mut recalled);
    assert_eq!((recalled[0].sequence, &recalled[0].kind), (2, &ApplyOutcomeKind::Forgotten));
    assert_eq!(recalled[1..].iter().map(applied).map(|a| a.0).collect::<Vec<_>>(), [3, 4]);
}

#[test]
fn session_is_opened_by_a_control_entry_and_never_by_a_command() {
    let mut replica = replica();
    let out = calls(&mut replica, 1, &[&[WRITE(5)], &[WRITE(6)]]);
    assert_eq!(out, [ApplyOutcome::new(SESSION, 1, Index(0), ApplyOutcomeKind::UnknownSession)]);
    control(&mut replica, Control::OpenSession { session: SESSION, peer: peer() });
    calls(&mut replica, 1, &[&[WRITE(5)]]);
    assert_eq!(lines(&replica), [(3, 5)]);
    let out = control(&mut replica, Control::EndSessions { peer: peer() });
    assert_eq!(out, [ApplyOutcome::new(SESSION, 0, Index(3), ApplyOutcomeKind::UnknownSession)]);
    let out = control(&mut replica, Control::OpenSession { session: SESSION, peer: peer() });
    assert_eq!(out[0].kind, ApplyOutcomeKind::UnknownSession);
    calls(&mut replica, 1, &[&[WRITE(5)]]);
    assert_eq!(lines(&replica), [(3, 5)]);
    assert_eq!((replica.index(), replica.sessions().count()), (Index(4), 0));
}

#[test]
fn outcomes_are_reported_only_for_the_subscribed_session() {
    let mut replica = opened();
    replica.report_to(SessionId(8));
    assert!(calls(&mut replica, 1, &[&[WRITE(5)]]).is_empty());
    assert!(calls(&mut replica, 1, &[&[WRITE(5)]]).is_empty());
    let snapshot = replica.freeze().encode().unwrap().to_bytes();
    replica.report_to(SESSION);
    let mut out = Vec::new();
    replica.restore(&snapshot, &mut out).unwrap();
    assert_eq!(out.iter().map(applied).collect::<Vec<_>>(), [(1, Index(1), 1)]);
}

#[test]
fn call_has_one_sequence_number_and_an_index_per_command() {
    let mut replica = opened();
    let out = calls(&mut replica, 1, &[&[WRITE(1), WRITE(2), WRITE(3)], &[WRITE(4)]]);
    let ApplyOutcomeKind::Executed(MachineResponse::Applied(reply)) = &out[0].kind else {
        panic!("{out:?}")
    };
    assert_eq!(reply.decode_many::<u64>(3).unwrap(), [1, 2, 3]);
    assert_eq!(applied(&out[1]), (2, Index(4), 4));
    assert_eq!((journal(&replica).batches, replica.index()), (1, Index(4)));
}

#[test]
fn undecodable_command_consumes_sequence_number_and_index() {
    let mut replica = opened();
    let mut builder = RunBuilder::new(SESSION, 1, 1);
    builder.push(&[99]);
    builder.push(&fuzzing::line(WRITE(1)));
    let out = apply(&mut replica, &LogPayload::of_runs(0, &[builder.finish()]));
    assert_eq!(out[0].kind, ApplyOutcomeKind::Executed(MachineResponse::Undecodable));
    assert_eq!(applied(&out[1]), (2, Index(2), 1));
    // The head promises more than there is.
    let mut damaged = items()[2].0.to_vec();
    damaged[1] = 9;
    assert!(apply(&mut replica, &LogPayload(damaged.into())).is_empty());
    assert_eq!(replica.index(), 11);
}

#[test]
fn nothing_is_applied_after_the_end() {
    let winner = IncarnationId::new(1, [1; 16]);
    let other = IncarnationId::new(2, [1; 16]);
    for end in [Control::Dissolve, Control::Yield { winner }] {
        let mut replica = opened();
        calls(&mut replica, 1, &[&[WRITE(1)]]);
        control(&mut replica, end);
        control(&mut replica, Control::Yield { winner: other });
        let out = calls(&mut replica, 2, &[&[WRITE(2)], &[WRITE(3)]]);
        assert_eq!((out.len(), &out[1].kind), (2, &ApplyOutcomeKind::Closed));
        assert_eq!((lines(&replica).len(), replica.index()), (1, Index(3)));
        assert_eq!(replica.yielded_to(), Some(other), "the last one counts");
    }
}

#[test]
fn the_time_never_goes_back() {
    let mut replica = opened();
    for (given, expected) in [(50, 50), (40, 50), (60, 60)] {
        apply(&mut replica, &LogPayload::of_runs(given, &[]));
        assert_eq!(replica.log_time().time_us, expected);
    }
}

/// Applies a log that follows `snapshot`; returns the outcomes and the skipped commands.
fn feed(
    replica: &mut Replica,
    snapshot: Option<&[u8]>,
    log: &[LogPayload],
) -> (Vec<ApplyOutcome>, Vec<u64>) {
    let log: Vec<_> = log.iter().map(|item| (Term(1), item.clone())).collect();
    let (mut out, mut skipped) = (Vec::new(), Vec::new());
    for (at, (term, item)) in log.iter().enumerate() {
        if let Step::Rebuild(panicked) = replica.apply(*term, item, &mut out) {
            let panics =
                replica.rebuild(panicked, snapshot.map(Into::into), &log[..=at], &mut out).unwrap();
            skipped.extend(panics.iter().map(|panicked| panicked.index.0));
            assert!(replica.take_checkpoint().is_none(), "a checkpoint is compared once");
        }
        replica.publish();
    }
    (out, skipped)
}

#[test]
fn calls_that_panic_are_skipped_whole_and_each_call_completes_once() {
    let mut replica = replica();
    let log = [
        LogPayload::control(0, &Control::OpenSession { session: SESSION, peer: peer() }),
        LogPayload::of_runs(0, &[run(1, &[&[WRITE(1)]])]),
        LogPayload::control(9, &Control::Checkpoint),
        LogPayload::of_runs(0, &[run(2, &[&[WRITE(2)], &[WRITE(3), Line::Panic], &[Line::Panic]])]),
        LogPayload::of_runs(0, &[run(5, &[&[Line::Panic], &[WRITE(4)]])]),
    ];
    let (out, skipped) = feed(&mut replica, None, &log);
    assert_eq!(skipped, [3, 5, 6]);
    assert_eq!((lines(&replica), replica.log_time().time_us), (vec![(1, 1), (2, 2), (7, 4)], 9));
    assert!(out.iter().map(|outcome| outcome.sequence).eq(0..=6));
    let panicked = MachineResponse::panicked("as it was told to".into());
    assert_eq!(
        out[3],
        ApplyOutcome::new(SESSION, 3, Index(3), ApplyOutcomeKind::Executed(panicked.clone()))
    );
    let again = calls(&mut replica, 4, &[&[Line::Panic]]);
    assert_eq!(again[0].kind, ApplyOutcomeKind::Repeated(panicked));
}

#[test]
fn a_replica_is_rebuilt_from_a_snapshot_and_the_items_since() {
    let mut replica = opened();
    calls(&mut replica, 1, &[&[WRITE(1)]]);
    let snapshot = replica.freeze().encode().unwrap().to_bytes();
    let log = [LogPayload::of_runs(0, &[run(2, &[&[WRITE(2), Line::Panic], &[WRITE(3)]])])];
    assert_eq!(feed(&mut replica, Some(&snapshot), &log).1, [2]);
    assert_eq!(lines(&replica), [(1, 1), (4, 3)]);
}

#[test]
fn restore_in_place_admits_readers_to_the_new_state() {
    let mut source = opened();
    calls(&mut source, 1, &[&[WRITE(7)]]);
    let snapshot = source.freeze().encode().unwrap().to_bytes();

    let host = MachineHost::new(Journal::default());
    let published = host.published();
    let mut replica = Replica::new(Box::new(host), GroupId::zero(), NetworkId::zero());
    // The second snapshot has the index that readers already know.
    for _ in 0..2 {
        replica.restore_in_place((&snapshot).into(), &mut Vec::new()).unwrap();
        assert_eq!(published.read(|journal, _| journal.lines.clone()), [(1, 7)]);
    }
}

#[test]
fn a_panic_at_a_completed_command_ends_the_rebuild() {
    let mut replica = opened();
    let snapshot = replica.freeze().encode().unwrap().to_bytes();
    calls(&mut replica, 1, &[&[WRITE(1)]]);
    // The first command behaves differently the second time.
    let log =
        [1, 2].map(|first| (Term(1), LogPayload::of_runs(0, &[run(first, &[&[Line::Panic]])])));
    let Step::Rebuild(panicked) = replica.apply(Term(1), &log[1].1, &mut Vec::new()) else {
        panic!("the command panics")
    };
    let rebuilt = replica.rebuild(panicked, Some((&snapshot).into()), &log, &mut Vec::new());
    assert_eq!(rebuilt, Err(RestoreError::PanicsAgain(Index(1))));
}

#[test]
fn members_compare_their_states_at_a_checkpoint() {
    let states: Vec<_> = [0, 0, 1]
        .map(|last| {
            let mut replica = opened();
            calls(&mut replica, 1, &[&[WRITE(1)], &[WRITE(2)], &[WRITE(last)]]);
            assert!(replica.take_checkpoint().is_none());
            control(&mut replica, Control::Checkpoint);
            calls(&mut replica, 4, &[&[WRITE(last + 7)]]);
            let checkpoint = replica.take_checkpoint().unwrap();
            assert_eq!(checkpoint.applied().index(), 3);
            checkpoint.digest().unwrap()
        })
        .into();
    assert_eq!(states[0], states[1]);
    assert_ne!(states[0], states[2]);
}

#[test]
fn snapshots_of_later_formats_and_damaged_ones_are_refused() {
    let mut replica = opened();
    calls(&mut replica, 1, &[&[WRITE(1)]]);
    let snapshot = replica.freeze().encode().unwrap().to_bytes();
    let mut later = snapshot.to_vec();
    later[0] = 100;
    let mut out = Vec::new();
    assert_eq!(replica.restore(&later, &mut out), Err(RestoreError::Version(100)));
    for end in 0..snapshot.len() {
        assert!(replica.restore(&snapshot[..end], &mut out).is_err());
    }
    assert_eq!(lines(&replica), [(1, 1)]);
    replica.reset();
    assert_eq!((lines(&replica).len(), replica.index()), (0, Index(0)));
}

#[test]
fn decoders_do_not_panic_on_mutated_input() {
    for decoder in fuzzing::decoders() {
        assert!(decoder.samples.iter().all(|sample| decoder.run(sample)), "{}", decoder.name);
        let mut mutator = Mutator::new(3);
        let taken = (0..5000).filter(|_| decoder.run(&mutator.next(&decoder))).count();
        assert!(taken < 5000, "{}: nothing is refused", decoder.name);
    }
}

#[test]
fn response_order_does_not_change_the_state_digest() {
    let mut digests = Vec::new();
    for _ in 0..4 {
        let machine = Box::new(MachineHost::new(Seen::default()));
        let mut replica = Replica::new(machine, GroupId::zero(), NetworkId::zero());
        control(&mut replica, Control::OpenSession { session: SESSION, peer: peer() });
        let mut run = RunBuilder::new(SESSION, 1, 1);
        for number in 0..10_u64 {
            run.push(&crate::schema::encode(&number).unwrap());
        }
        let responses = apply(&mut replica, &LogPayload::of_runs(0, &[run.finish()]));
        assert!(
            responses.iter().all(|outcome| matches!(outcome.kind, ApplyOutcomeKind::Executed(_)))
        );
        digests.push(replica.freeze().digest().unwrap());
    }
    digests.dedup();
    assert_eq!(digests.len(), 1);
}
