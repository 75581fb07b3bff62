//! Halves that no longer have all their calls.

use super::{super::history::MAX_SESSION_MARKS, *};

/// Holds about 100 calls after a reforming, and 3 otherwise.
const TIGHT: usize = 3000;

#[test]
fn calls_beyond_the_limit_are_counted_and_the_rest_is_replayed() {
    let mut winner = Half::founded(1, TIGHT);
    winner.push(1, [REBUILDS]);
    let mut loser = winner.reformed(2);
    loser.push(2, 0..300);
    let loss = loser.replica.summary().loss_against(&winner.replica.summary()).unwrap();
    assert!((150..250).contains(&loss), "{loss}");
    assert_eq!(winner.plan(&loser, |terms| terms.has_lost = false), Handover::Refuse);

    // Halves with a common past are never rebuilt.
    let dropped = DroppedCalls { caller: peer(2), calls: loss, reason: DropReason::NotKept };
    assert_eq!(winner.absorb(&loser).dropped, [dropped]);
    assert_eq!(winner.numbers()[1..], Vec::from_iter(loss..300));
    assert!(winner.absorb(&loser).is_empty());
}

#[test]
fn a_half_that_was_founded_apart_is_rebuilt_once() {
    let (mut winner, mut loser) = (Half::founded(1, TIGHT), Half::founded(2, TIGHT));
    loser.push(2, [REBUILDS].into_iter().chain(0..50));
    winner.commit(&winner.batches(&loser)[0]);
    assert!((1..50).contains(&winner.numbers().len()));
    let dropped = DroppedCalls { caller: peer(2), calls: 51, reason: DropReason::Rebuilt };
    assert_eq!(winner.absorb(&loser).dropped, [dropped]);
    assert!(winner.absorb(&loser).is_empty());
    assert_eq!(winner.numbers(), Vec::from_iter(0..50));
}

#[test]
fn keep_winner_counts_the_commands_behind_the_fork() {
    let mut winner = Half::founded(1, 0);
    winner.push(1, 0..9);
    let mut loser = winner.reformed(2);
    loser.call(1, &[Edit::Pop; 3]);
    let plan = winner.plan(&loser, |terms| terms.replays = false);
    assert_eq!(plan, Handover::Send { batches: vec![ReplayBatch::default()], discarded: 3 });
}

#[test]
fn keep_winner_gives_up_an_uncommitted_end_for_a_descendant_that_has_written() {
    let mut crashed = Half::founded(1, 0);
    crashed.push(1, 0..3);
    let mut survivor = crashed.reformed(2);
    crashed.push(1, 3..9);
    let plan = |survivor: &Half, uncommitted| {
        survivor.plan(&crashed, |terms| {
            (terms.replays, terms.has_lost, terms.uncommitted) = (false, false, uncommitted);
        })
    };
    assert_eq!(plan(&survivor, 6), Handover::Refuse);
    survivor.push(2, [9]);
    std::assert_matches!(plan(&survivor, 6), Handover::Send { discarded: 6, .. });
    assert_eq!(plan(&survivor, 5), Handover::Refuse);
}

#[test]
fn a_report_lists_every_change_but_keeps_a_limited_size_of_responses() {
    let mut report = ReplayReport::default();
    for index in 1..=3_u64 {
        report.push_changed(ChangedCommand {
            caller: peer(1),
            index: index.into(),
            method: String::new(),
            command: Bytes::new(),
            before: Bytes::new(),
            after: schema::encode(&"x".repeat(500)).unwrap(),
            zone: None,
        });
    }
    let is_kept = report.changed.iter().map(|change| change.after::<String>().is_ok());
    assert_eq!(Vec::from_iter(is_kept), [true, true, false]);
}

#[test]
fn an_observer_hands_over_only_to_a_relative() {
    let mut old = Half::founded(1, LARGE_LIMIT);
    let lagging = old.reformed(2);
    old.push(1, 0..2);
    let observe = |terms: &mut HandoverTerms| (terms.is_observer, terms.has_lost) = (true, false);
    std::assert_matches!(lagging.plan(&old, observe), Handover::Send { discarded: 0, .. });
    std::assert_matches!(
        Half::founded(3, LARGE_LIMIT).plan(&old, observe),
        Handover::Send { discarded: 2, .. }
    );
}

#[test]
fn calls_of_forgotten_sessions_are_never_applied_again() {
    let most = MAX_SESSION_MARKS as u64;
    let mut winner = Half::founded(1, LARGE_LIMIT);
    (0..most + 5).for_each(|session| winner.push(session, [session]));
    assert!(schema::encode(&winner.replica.summary()).unwrap().len() < 16 << 10);
    let (mut soon, late) = (winner.reformed(2), winner.reformed(3));
    (5000..5009).for_each(|session| winner.push(session, [session]));
    soon.push(6000, [6000]);
    let report = winner.absorb(&soon);
    assert_eq!((report.same, report.dropped), (1, Vec::new()));

    // Nothing proves any more that the winner has these calls.
    (7000..7000 + most).for_each(|session| winner.push(session, [session]));
    winner.limit = TIGHT;
    let mut winner = winner.reformed(4);
    winner.push(7000, [0]);
    let before = winner.numbers();
    assert_eq!(
        winner.absorb(&late).dropped.iter().map(|dropped| dropped.calls).sum::<u64>(),
        most + 5
    );
    assert_eq!(winner.numbers(), before);
}

#[test]
fn a_full_journal_shrinks_an_hour_after_the_reforming() {
    let mut half = Half::founded(1, TIGHT).reformed(2);
    half.push(1, 0..300);
    assert!((TIGHT - 50..=TIGHT).contains(&half.replica.history().journal.bytes()));
    half.log(LogPayload::control(3_700_000_000, &Control::Open));
    half.push(1, 0..5);
    assert!(half.replica.history().journal.bytes() <= TIGHT / 32);
}

#[test]
fn half_with_many_processes_wins_and_replays_the_other_once() {
    let mut busy = Half::founded(1, LARGE_LIMIT);
    busy.push(1, [1]);
    let mut quiet = busy.reformed(2);
    quiet.push(1, [2]);
    quiet.push(2, 3..1000);

    for (processes, replayed) in [(1000..1600, 998), (2000..2600, 0)] {
        processes.for_each(|session| busy.push(session, [session]));
        let [ours, theirs] = [&busy, &quiet].map(|half| half.replica.summary());
        assert!(ours.loss_against(&theirs) > theirs.loss_against(&ours));

        let report = busy.absorb(&quiet);
        assert_eq!((report.same, report.dropped), (replayed, Vec::new()));
    }
    assert!(busy.numbers().into_iter().filter(|number| *number < 1000).eq(1..1000));
}

#[test]
fn split_during_a_rebuild_duplicates_nothing() {
    let (mut winner, mut loser) = (Half::founded(1, TIGHT), Half::founded(2, TIGHT));
    loser.push(2, [REBUILDS, 1, 2, 3, 4, 5]);
    winner.commit(&winner.batches(&loser)[0]);

    let mut loser = loser.reformed(3);
    loser.push(2, [6]);
    winner.absorb(&loser);
    assert_eq!(winner.numbers(), Vec::from_iter(1..=6));
}
