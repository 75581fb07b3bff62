//! Tests of the guarantees that a hosted state machine gives its readers.

use super::*;
use crate::groups::{
    replica::{
        encoding::{
            response::MachineResponse,
            run::{EncodedRun, RunBuilder},
            session_id::SessionId,
        },
        state::{DecodedPayload, LogPayload},
    },
    tests::{
        seen::Seen,
        sum::{PANIC, Sum},
    },
    types::index::{Cursor, Index, Term},
};

fn run(calls: &[&[u64]]) -> EncodedRun {
    let mut run = RunBuilder::new(SessionId(1), 1, 1);
    for call in calls {
        let commands: Vec<Bytes> = call.iter().map(|n| encode_state(n).unwrap()).collect();
        run.push_many(&commands);
    }
    run.finish()
}

fn apply<M: StateMachine>(
    hosted: &mut MachineHost<M>,
    ctx: &mut ApplyContext,
    run: EncodedRun,
) -> (Vec<(Index, MachineResponse)>, Result<(), MachinePanic>) {
    let item = LogPayload::of_runs(0, &[run]);
    let Some(DecodedPayload::Commands(mut runs)) = item.content() else { panic!("commands") };
    let calls = runs.next().unwrap().calls;
    let mut responses = Vec::new();
    let applied =
        hosted.apply(calls, ctx, &mut |index, response, _| responses.push((index, response)));
    (responses, applied)
}

fn context() -> ApplyContext {
    let mut ctx = ApplyContext::for_tests();
    ctx.begin(Cursor::zero(), Term(1), 1000, 0);
    ctx
}

#[test]
fn machine_applies_reads_snapshots_and_restores() {
    let mut hosted = MachineHost::new(Sum(0));
    let published = hosted.published();
    let mut ctx = context();
    let calls: Vec<&[u64]> = vec![&[1]; 200];
    let (responses, applied) = apply(&mut hosted, &mut ctx, run(&calls));
    assert_eq!(applied, Ok(()));
    assert_eq!((responses.len(), responses[199].0), (200, Index(200)));
    published.read(|sum, index| assert_eq!((sum.0, index), (200, Index(200))));
    // One copy, of the start value.
    assert_eq!(Sum::copies(), 1);

    let frozen = hosted.freeze();
    apply(&mut hosted, &mut ctx, run(&[&[1], &[2]])).1.unwrap();
    apply(&mut hosted, &mut ctx, run(&[&[1]])).1.unwrap();
    assert_eq!(Sum::copies(), 2);
    assert_eq!(frozen.encode().unwrap(), encode_state(&200_u64).unwrap());
    published.read(|sum, index| assert_eq!((sum.0, index), (204, Index(203))));
    assert_ne!(frozen.digest(), hosted.freeze().digest());

    hosted.restore((&frozen.encode().unwrap()).into(), Index(200)).unwrap();
    published.read(|sum, index| assert_eq!((sum.0, index), (200, Index(200))));
    assert!(hosted.restore((&[0xff]).into(), Index(1)).is_err());
    assert_eq!(published.index(), 200);
    hosted.publish(Index(207));
    assert_eq!(published.index(), 207);
    hosted.reset();
    published.read(|sum, index| assert_eq!((sum.0, index), (0, Index(0))));
}

#[test]
fn released_state_is_freed_and_readers_wait_for_the_next() {
    let mut hosted = MachineHost::new(Sum(0));
    let published = hosted.published();
    apply(&mut hosted, &mut context(), run(&[&[5]])).1.unwrap();
    let old = Arc::downgrade(&published.current());

    hosted.release();
    assert_eq!(old.strong_count(), 0);
    let mut waiting = Box::pin(published.try_read(|sum, _| sum.0).unwrap_err().ended());
    assert_eq!(futures::FutureExt::now_or_never(&mut waiting), None);
    let (sender, seen) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(published.read(|sum, _| sum.0)));
    assert!(seen.recv_timeout(std::time::Duration::from_millis(100)).is_err());

    hosted.restore((&encode_state(&8_u64).unwrap()).into(), Index(2)).unwrap();
    hosted.publish(Index(2));
    assert_eq!(seen.recv().unwrap(), 8);
    assert_eq!(futures::FutureExt::now_or_never(waiting), Some(()));
}

#[test]
fn commands_of_one_call_are_all_applied_or_none() {
    let mut hosted = MachineHost::new(Sum(0));
    let mut ctx = context();
    let (responses, _) = apply(&mut hosted, &mut ctx, run(&[&[1, 2, 3]]));
    let [(Index(1), MachineResponse::Applied(reply))] = &responses[..] else {
        panic!("{responses:?}")
    };
    assert_eq!(reply.decode_many::<u64>(3).unwrap(), [1, 3, 6]);
    assert!(reply.decode_many::<u64>(2).is_err());

    let mut builder = RunBuilder::new(SessionId(1), 1, 1);
    builder.push_many(&[&[5_u8][..], &[0x80]]);
    builder.push(&[]);
    builder.push(&[7]);
    let (responses, _) = apply(&mut hosted, &mut ctx, builder.finish());
    assert_eq!(responses[0], (Index(4), MachineResponse::Undecodable));
    assert_eq!(responses[1], (Index(6), MachineResponse::Undecodable));
    std::assert_matches!(responses[2], (Index(7), MachineResponse::Applied(_)), "{responses:?}");
    hosted.published().read(|sum, index| assert_eq!((sum.0, index), (13, Index(7))));
}

#[test]
fn a_panic_names_the_command() {
    let mut hosted = MachineHost::new(Sum(0));
    let mut ctx = context();
    let (responses, applied) = apply(&mut hosted, &mut ctx, run(&[&[1], &[2], &[PANIC], &[4]]));
    assert_eq!(applied, Err(MachinePanic { index: Index(3), message: "on purpose".into() }));
    assert_eq!(responses.len(), 2);
    let (_, applied) = apply(&mut hosted, &mut context(), run(&[&[1], &[2, PANIC], &[4]]));
    assert_eq!(applied.unwrap_err().index, 2);
}

#[test]
fn a_panic_while_the_response_is_encoded_names_the_command() {
    let panics = |calls| {
        let (responses, applied) =
            apply(&mut MachineHost::new(Seen::default()), &mut context(), run(calls));
        (responses.len(), applied.unwrap_err().index)
    };
    assert_eq!(panics(&[&[1], &[2], &[PANIC]]), (2, Index(3)));
    assert_eq!(panics(&[&[1], &[2, PANIC], &[4]]), (1, Index(2)));
}

#[test]
fn the_schema_is_that_of_commands_and_responses() {
    assert_eq!(Sum(0).schema(), schema_of::<(u64, u64)>().fingerprint());
    assert_ne!(Sum(0).schema(), NoOp.schema());
    assert_eq!(Sum(0).version(), 0);
    assert_eq!(Sum(0).leadership_preference(), LeadershipPreference::Normal);
}
