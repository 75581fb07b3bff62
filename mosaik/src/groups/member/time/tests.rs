use super::*;
use crate::groups::consensus::bonds::clock::ClockReading;

const YEAR: i64 = 365 * 86_400;

fn secs(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Returns the time that is this many seconds from a fixed date.
fn date(offset: i64) -> Duration {
    secs((50 * YEAR + offset).unsigned_abs())
}

fn clocks(offsets: &[i64], unknown: usize) -> MemberClocks {
    let peer = iroh::SecretKey::from_bytes(&[1; 32]).public();
    let clock = |offset: &i64| MemberClock { peer, time: date(*offset), is_steady: true };
    MemberClocks::new(offsets.iter().map(clock).collect(), unknown)
}

/// Returns the time 100 s after an entry with the time `date(-100)`.
fn next_time(clocks: &MemberClocks, is_recent: bool) -> Duration {
    let (mut estimate, start) = (TimeEstimate::default(), Instant::now());
    estimate.on_applied(date(-100), is_recent, start);
    estimate.advance(clocks, start + secs(100))
}

#[test]
fn minority_does_not_move_the_time() {
    for wrong in [-YEAR, -15, -1, 1, 15, YEAR] {
        for (offsets, unknown) in
            [(&[0, 0, wrong][..], 0), (&[0, wrong], 1), (&[wrong], 2), (&[0, wrong, wrong], 2)]
        {
            assert_eq!(next_time(&clocks(offsets, unknown), true), date(0), "{offsets:?}");
        }
    }
}

#[test]
fn majority_moves_the_time_by_the_size_of_the_difference() {
    for (offset, expected) in [(1, 1), (15, 2), (YEAR, YEAR), (-4, -4), (-15, -2), (-YEAR, 0)] {
        assert_eq!(next_time(&clocks(&[0, offset, offset], 0), true), date(expected), "{offset}");
    }
    let mut jumped = clocks(&[0, YEAR, YEAR], 0);
    jumped.known[2].is_steady = false;
    assert_eq!(next_time(&jumped, true), date(0));
}

#[test]
fn restarted_group_takes_the_time_of_a_majority_and_never_goes_back() {
    assert_eq!(next_time(&clocks(&[30, 30, -YEAR], 0), false), date(30));
    assert_eq!(next_time(&clocks(&[30, YEAR], 1), false), date(30));
    assert_eq!(next_time(&clocks(&[30, -YEAR], 1), false), date(-100));
}

#[test]
fn reading_allows_for_its_round_trip_and_notices_a_jump() {
    let start = Instant::now();
    let at = |seconds| start + secs(seconds);
    let mut reading = ClockReading::new(date(0), at(0), at(3));
    assert_eq!(reading.nearest(date(3), at(3)), date(3));
    reading.update(ClockReading::new(date(10), at(10), at(10)));
    assert!(reading.is_steady(at(10)) && !reading.is_steady(at(20)));
    reading.update(ClockReading::new(date(12), at(11), at(11)));
    assert!(!reading.is_steady(at(11)));
}

#[test]
fn member_continues_the_earlier_time_of_a_leader_that_has_restarted() {
    for (lost, is_recent) in [(3, true), (3, false), (30, true), (30, false)] {
        let mut estimate = TimeEstimate::default();
        let start = Instant::now();
        estimate.on_applied(date(YEAR), true, start);
        let now = start + secs(1 + lost);
        estimate.follow(Term(2), date(YEAR + 1), now);
        estimate.on_applied(date(YEAR + 1), is_recent, now);
        assert_eq!(estimate.advance(&clocks(&[0, 0, 0], 0), now), date(YEAR + 1));
    }
}

#[test]
fn follower_knows_the_jump_of_a_restarted_leader_for_a_minute() {
    let (mut estimate, start) = (TimeEstimate::default(), Instant::now());
    estimate.watch_jump(Term(1), date(0), start);
    estimate.on_applied(date(0), true, start);
    estimate.watch_jump(Term(2), date(43), start + secs(3));

    let lags = [10, 70].map(|elapsed| estimate.skipped_lag(start + secs(elapsed)));
    assert_eq!(lags, [secs(40), secs(0)]);
}
