//! The calls of one node as a value, and the queue around it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use proptest::prelude::*;
use tokio::time::Instant;

use super::{
    call::{Batch, CallOutcome, EncodedCall, Kind},
    queue::{MAX_CALL_BYTES, MAX_CALLS, Queue},
    table::{CallNotifications, CallTable, ResumeError},
};
use crate::groups::{
    replica::encoding::{reply::Reply, session_id::SessionId},
    types::index::Index,
};

fn call(commands: usize) -> EncodedCall {
    match commands {
        1 => EncodedCall::One(Bytes::from_static(b"command")),
        _ => EncodedCall::Many(vec![Bytes::from_static(b"command"); commands]),
    }
}

fn applied(index: u64) -> CallOutcome {
    CallOutcome::Applied { index: Index(index), reply: Reply::new(&[]) }
}

fn later() -> Instant {
    Instant::now() + Duration::from_secs(1)
}

/// Returns the notifications that one change produces.
fn notifications_of<W>(change: impl FnOnce(&mut CallNotifications<W>)) -> CallNotifications<W> {
    let mut notified = Vec::new();
    change(&mut notified);
    notified
}

fn complete(calls: &mut CallTable<u64>, number: u64) -> CallNotifications<u64> {
    notifications_of(|notified| calls.complete(number, applied(number), notified))
}

fn overdue(calls: &mut CallTable<u64>, committed: u64) -> CallNotifications<u64> {
    let now = later() + Duration::from_secs(1);
    notifications_of(|notified| calls.expire(now, Index(committed), notified))
}

fn lagging(index: u64) -> CallOutcome {
    CallOutcome::Lagging { index: Index(index) }
}

fn filled(calls: usize) -> CallTable<u64> {
    let mut all = CallTable::default();
    all.open(SessionId(7));
    (0..calls).for_each(|n| {
        all.push(call(1), Kind::Execute, n as u64, later());
    });
    all
}

#[test]
fn calls_are_sent_in_order_and_resent_from_the_first_outstanding() {
    let mut calls = filled(5);
    let taken = |calls: &mut CallTable<u64>, max| {
        let batch = calls.take(max, 1000).unwrap();
        (batch.first, batch.calls, batch.run.view().unwrap().lowest_outstanding)
    };
    assert_eq!(taken(&mut calls, 3), (1, 3, 1));
    assert_eq!(complete(&mut calls, 1), [(0, applied(1))]);
    calls.rewind();
    assert_eq!(taken(&mut calls, 10), (2, 4, 2));
    assert!(calls.take(10, 1000).is_none());
    calls.rewind_to(4);
    assert_eq!(calls.take(10, 1000).unwrap().first, 4);
}

#[test]
fn resumed_call_gets_its_response_even_if_already_committed() {
    let mut calls = CallTable::default();
    calls.open(SessionId(7));
    calls.push(call(1), Kind::Response, 0, later());
    calls.push(call(1), Kind::Execute, 1, later());
    let batch = calls.take(9, 1000).unwrap();
    notifications_of(|notified| calls.appended(&batch, Index(5), notified));
    assert_eq!(overdue(&mut calls, 6), [(0, CallOutcome::Timeout), (1, lagging(6))]);
    assert_eq!(calls.resume(0, Kind::Response, 9, later()), Ok(()));
    assert_eq!(complete(&mut calls, 1), [(9, applied(1))]);
}

#[test]
fn batch_is_one_call_with_an_index_per_command() {
    let mut calls = CallTable::default();
    calls.open(SessionId(1));
    calls.push(call(3), Kind::Feed, 'a', later());
    calls.push(call(1), Kind::Feed, 'b', later());
    calls.push(call(1), Kind::Execute, 'c', later());
    assert_eq!(calls.take(9, 1).unwrap().calls, 1, "at least one, whatever its size");
    calls.rewind();
    let batch = calls.take(9, 1000).unwrap();
    let of_another = Batch { session: SessionId(2), ..batch.clone() };
    assert!(
        notifications_of(|notified| calls.appended(&of_another, Index(5), notified)).is_empty()
    );
    let appended = |index| CallOutcome::Appended { index: Index(index) };
    let fed = notifications_of(|notified| calls.appended(&batch, Index(5), notified));
    assert_eq!(fed, [('a', appended(5)), ('b', appended(8))]);
    assert_eq!((calls.len(), calls.bytes()), (3, 43), "they are kept until they are applied");
}

#[test]
fn timeout_withdraws_unsent_calls_and_keeps_sent_ones() {
    let mut calls = filled(2);
    calls.take(1, 1000).unwrap();
    assert_eq!(overdue(&mut calls, 0), [(0, CallOutcome::Timeout), (1, CallOutcome::Offline)]);
    assert_eq!((calls.len(), calls.next_expiry()), (1, None));
    assert!(complete(&mut calls, 1).is_empty(), "nobody waits");
    assert_eq!(
        calls.resume(0, Kind::Execute, 9, later()),
        Err(ResumeError::Completed(9, applied(1)))
    );
    assert_eq!(calls.resume(0, Kind::Execute, 9, later()), Err(ResumeError::Unknown(9)));
}

#[test]
fn call_resumed_early_is_notified_on_completion() {
    let mut calls = filled(1);
    calls.take(1, 1000).unwrap();
    overdue(&mut calls, 0);
    assert_eq!(calls.resume(0, Kind::Execute, 9, later()), Ok(()));
    assert_eq!(complete(&mut calls, 1), [(9, applied(1))]);
}

#[test]
fn forgotten_calls_keep_no_outcome() {
    let mut calls = filled(3);
    calls.take(2, 1000).unwrap();
    // One gave up before its time was over, one after.
    calls.forget(0);
    assert_eq!(overdue(&mut calls, 0).len(), 3);
    calls.forget(1);
    assert!(complete(&mut calls, 1).is_empty() && complete(&mut calls, 2).is_empty());
    for id in 0..3 {
        assert_eq!(calls.resume(id, Kind::Execute, 9, later()), Err(ResumeError::Unknown(9)));
    }
    assert_eq!((calls.len(), calls.bytes()), (0, 0));
}

#[test]
fn a_committed_call_that_is_not_applied_here_lags() {
    let mut calls = filled(2);
    let batch = calls.take(2, 1000).unwrap();
    notifications_of(|notified| calls.appended(&batch, Index(4), notified));
    assert_eq!(overdue(&mut calls, 4), [(0, lagging(4)), (1, CallOutcome::Timeout)]);
}

#[test]
fn append_position_of_an_earlier_leader_is_not_trusted() {
    let mut calls = filled(1);
    let batch = calls.take(1, 1000).unwrap();
    notifications_of(|notified| calls.appended(&batch, Index(4), notified));
    calls.rewind();
    assert_eq!(overdue(&mut calls, 9), [(0, CallOutcome::Timeout)]);
}

#[test]
fn calls_without_kept_responses_are_reported_as_committed() {
    let mut calls = filled(3);
    calls.push(call(1), Kind::Feed, 3, later());
    calls.take(5, 1000).unwrap();
    calls.push(call(1), Kind::Execute, 4, later());
    let passed = notifications_of(|notified| calls.complete(4, lagging(7), notified));
    let fed = CallOutcome::Appended { index: Index(7) };
    assert_eq!(passed, [(0, lagging(7)), (1, lagging(7)), (2, lagging(7)), (3, fed)]);
    assert_eq!(calls.take(5, 1000).unwrap().first, 5);
}

#[test]
fn lost_session_completes_sent_calls_as_lost() {
    let mut calls = filled(2);
    calls.push(call(1), Kind::Feed, 2, later());
    let batch = calls.take(1, 1000).unwrap();
    let lost = notifications_of(|notified| assert_eq!(calls.lose(notified), 0));
    assert_eq!(lost, [(0, CallOutcome::Lost)]);
    calls.open(SessionId(8));
    let again = calls.take(9, 1000).unwrap();
    assert_eq!((again.session, again.first, again.calls), (SessionId(8), 1, 2));
    // An answer that comes late, and means calls of the other session.
    assert!(notifications_of(|notified| calls.appended(&batch, Index(1), notified)).is_empty());
    assert_eq!(notifications_of(|notified| calls.appended(&again, Index(1), notified)).len(), 1);
    let lost = notifications_of(|notified| {
        assert_eq!(calls.lose(notified), 1, "who was told that it is fed")
    });
    assert_eq!(lost, [(1, CallOutcome::Lost)]);
}

#[test]
fn resumed_lost_call_reports_lost() {
    let mut calls = filled(1);
    calls.take(1, 1000).unwrap();
    overdue(&mut calls, 0);
    assert!(notifications_of(|notified| assert_eq!(calls.lose(notified), 0)).is_empty());
    assert_eq!(
        calls.resume(0, Kind::Execute, 9, later()),
        Err(ResumeError::Completed(9, CallOutcome::Lost))
    );
}

#[test]
fn new_session_resends_all_outstanding_calls() {
    let mut calls = filled(3);
    calls.take(2, 1000).unwrap();
    complete(&mut calls, 1);
    calls.close();
    assert!(!calls.has_work() && calls.take(9, 1000).is_none());
    calls.open(SessionId(8));
    let batch = calls.take(9, 1000).unwrap();
    assert_eq!(batch.run.view().unwrap().session, SessionId(8));
    assert_eq!((batch.first, batch.calls), (1, 2));
    assert_eq!(complete(&mut calls, 1)[0].0, 1);
}

#[test]
fn possibly_applied_calls_are_not_resent() {
    let mut calls = filled(4);
    // Two were sent in the group to which it comes back, a third one in another since.
    calls.take(2, 1000).unwrap();
    calls.open(SessionId(8));
    calls.take(3, 1000).unwrap();
    complete(&mut calls, 1);
    let lost = notifications_of(|notified| assert_eq!(calls.lose_all_sent(notified), 0));
    assert_eq!(lost, [(1, CallOutcome::Lost), (2, CallOutcome::Lost)]);
    calls.open(SessionId(9));
    let batch = calls.take(9, 1000).unwrap();
    assert_eq!((batch.first, batch.calls), (1, 1));
    assert_eq!(complete(&mut calls, 1)[0].0, 3);
}

#[test]
fn call_sent_in_an_earlier_session_never_reports_offline() {
    let mut calls = filled(2);
    calls.take(1, 1000).unwrap();
    calls.close();
    assert_eq!(overdue(&mut calls, 0), [(0, CallOutcome::Timeout), (1, CallOutcome::Offline)]);
    assert_eq!(calls.resume(0, Kind::Execute, 9, later()), Ok(()));
    assert_eq!(overdue(&mut calls, 0), [(9, CallOutcome::Timeout)]);
    // It is still to be sent.
    calls.open(SessionId(8));
    assert_eq!(calls.take(9, 1000).unwrap().calls, 1);
}

#[tokio::test(start_paused = true)]
async fn full_queue_admits_callers_in_order_until_their_timeout() {
    let queue = Arc::new(Queue::new());
    queue.open(SessionId(1));
    let limit = Duration::from_secs(1);
    let submit = || queue.submit(call(1), Kind::Execute, limit);
    let mut submitted: Vec<_> = (0..MAX_CALLS).map(|_| submit().unwrap()).collect();
    assert!(submit().is_err());
    let begun = Instant::now();
    assert!(queue.submit_later(call(1), Kind::Execute, limit).await.is_none());
    assert_eq!(begun.elapsed(), limit);

    let mut first = Box::pin(queue.submit_later(call(1), Kind::Execute, limit));
    let mut second = Box::pin(queue.submit_later(call(1), Kind::Execute, limit));
    assert!(futures::poll!(&mut first).is_pending() && futures::poll!(&mut second).is_pending());
    queue.take(1, usize::MAX).unwrap();
    queue.update(|calls, notified| calls.complete(1, applied(1), notified));
    assert!(submit().is_err(), "others wait");
    assert!(futures::poll!(&mut second).is_pending(), "it is the turn of another");
    let submitted_later = first.await.unwrap();
    assert!(futures::poll!(&mut second).is_pending());
    drop(second);
    assert!(submit().is_err(), "it is full again");
    assert_eq!(submitted.remove(0).outcome().await, Some((0, applied(1))));
    drop(submitted_later);
    queue.end();
    assert_eq!(submitted.remove(0).outcome().await, None);
}

#[tokio::test(start_paused = true)]
async fn waiting_large_call_is_not_overtaken() {
    let queue = Arc::new(Queue::new());
    queue.open(SessionId(1));
    let limit = Duration::from_secs(1);
    // Four fit, with what frames them, and not beside one of the small ones.
    let large = || EncodedCall::One(Bytes::from_static(&[0; MAX_CALL_BYTES / 4 - 100]));
    let small = || EncodedCall::One(Bytes::from_static(&[0; 1000]));
    let mut submitted = Vec::new();
    for call in [small(), small(), large(), large(), large()] {
        submitted.push(queue.submit(call, Kind::Execute, limit).unwrap());
    }
    let mut first = Box::pin(queue.submit_later(large(), Kind::Execute, limit));
    let mut second = Box::pin(queue.submit_later(call(1), Kind::Execute, limit));
    assert!(futures::poll!(&mut first).is_pending() && futures::poll!(&mut second).is_pending());
    queue.take(2, usize::MAX).unwrap();
    queue.update(|calls, notified| calls.complete(1, applied(1), notified));
    assert!(futures::poll!(&mut first).is_pending(), "there is not enough room");
    assert!(futures::poll!(&mut second).is_pending(), "it is the turn of another");
    queue.update(|calls, notified| calls.complete(2, applied(2), notified));
    assert!(first.await.is_some() && second.await.is_some());
}

proptest! {
    /// A group that applies in order and once, behind a way that loses whole runs: every call
    /// is answered in order, with its own answer.
    #[test]
    fn every_call_completes_once_and_in_order(
        steps in prop::collection::vec((0u8..4, 1u64..5), 1..200),
    ) {
        let mut calls = CallTable::default();
        calls.open(SessionId(1));
        let (mut pushed, mut expected, mut responses) = (0u64, 1u64, Vec::new());
        let mut deliver = |calls: &mut CallTable<u64>, run: Batch| {
            if run.first > expected {
                return calls.rewind_to(expected);
            }
            let end = run.first + run.calls;
            for number in run.first..end {
                if number == expected {
                    expected += 1;
                    responses.extend(complete(calls, number).into_iter().map(|(w, _)| w));
                }
            }
        };
        for (what, size) in steps {
            match what {
                0 => for _ in 0..size {
                    calls.push(call(1), Kind::Execute, pushed, later());
                    pushed += 1;
                },
                1 => drop(calls.take(size, 1000)),
                2 => if let Some(run) = calls.take(size, 1000) { deliver(&mut calls, run) },
                _ => calls.rewind(),
            }
        }
        calls.rewind();
        while let Some(run) = calls.take(3, 1000) {
            deliver(&mut calls, run);
        }
        prop_assert_eq!(responses, (0..pushed).collect::<Vec<_>>());
        prop_assert_eq!(calls.len(), 0);
    }
}
