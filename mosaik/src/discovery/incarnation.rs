//! Resolves a conflict with a later-dated run of this node's id: either its previous run or a twin,
//! which is another live node with the same key.
//!
//! Twins cannot supersede each other forever. Each may treat the other as its previous run only
//! once, shortly after starting. After that, the one with the older start stops.
//!
//! A run whose clock was set back has itself left later-dated records behind. It may supersede those once
//! for each such jump.

use std::time::Duration;

use tokio::time::Instant;

/// The uptime within which a node attributes a newer record of its id to its previous run. Later,
/// it assumes a twin and stops with `Error::Superseded`.
///
/// Only their start times order two runs. So a node that restarts with its clock set back stops
/// too, if it first receives the record of its previous run after this time.
const YOUNG: Duration = Duration::from_secs(60);

/// The start time of this run, and whether the run has been redated.
#[derive(Debug)]
pub(super) struct Incarnation {
    born: Instant,
    renewed: bool,
    /// The latest start that this run had before a jump, and the renewals that its jumps still allow.
    abandoned_start: u64,
    spare_renewals: u32,
}

/// The response to a record with this node's id that is newer than its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunConflictAction {
    /// This run already has a later start.
    Nothing,
    /// The record is attributed to the previous run, and this run adopts the given start.
    Renew(u64),
    /// There is a live twin, and this is the older of the two.
    Stop,
}

impl Incarnation {
    pub(super) fn new(now: Instant) -> Self {
        Self { born: now, renewed: false, abandoned_start: 0, spare_renewals: 0 }
    }

    /// Records that the run with this start is about to be dated back.
    pub(super) fn on_set_back(&mut self, start: u64) {
        self.abandoned_start = self.abandoned_start.max(start);
        self.spare_renewals = self.spare_renewals.saturating_add(1);
    }

    /// Resolves a conflict between this run, started at `ours`, and one started at `theirs`.
    pub(super) fn resolve(&mut self, ours: u64, theirs: u64, now: Instant) -> RunConflictAction {
        if theirs < ours {
            return RunConflictAction::Nothing;
        }

        let is_young = now.saturating_duration_since(self.born) < YOUNG;
        match theirs.checked_add(1) {
            Some(start) if theirs <= self.abandoned_start && self.spare_renewals > 0 => {
                self.spare_renewals -= 1;
                RunConflictAction::Renew(start)
            }
            Some(start) if is_young && !self.renewed => {
                self.renewed = true;
                RunConflictAction::Renew(start)
            }
            _ => RunConflictAction::Stop,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn young_node_redates_its_run_once() {
        let born = Instant::now();
        let mut run = Incarnation::new(born);
        assert_eq!(run.resolve(10, 9, born), RunConflictAction::Nothing);
        assert_eq!(run.resolve(10, 20, born + YOUNG / 2), RunConflictAction::Renew(21));
        // The same record by another way.
        assert_eq!(run.resolve(21, 20, born + YOUNG / 2), RunConflictAction::Nothing);
        assert_eq!(run.resolve(21, 22, born + YOUNG / 2), RunConflictAction::Stop);
    }

    #[test]
    fn an_older_node_stops_at_once() {
        let born = Instant::now();
        assert_eq!(Incarnation::new(born).resolve(10, 11, born + YOUNG), RunConflictAction::Stop);
        assert_eq!(Incarnation::new(born).resolve(10, u64::MAX, born), RunConflictAction::Stop);
    }

    proptest! {
        /// In any order of events, at most one of two twins is stopped by the other's final record,
        /// and both settle after a few steps.
        #[test]
        fn twins_converge_with_one_stopped(
            starts in (0_u64..1000, 0_u64..1000),
            ages in (0_u64..120, 0_u64..120),
            order in prop::collection::vec(any::<bool>(), 1..20),
        ) {
            let now = Instant::now() + Duration::from_secs(200);
            let born = |age| now - Duration::from_secs(age);
            let mut runs = [Incarnation::new(born(ages.0)), Incarnation::new(born(ages.1))];
            // Equal starts are told apart by what follows in the version.
            let mut starts = [starts.0 * 2, starts.1 * 2 + 1];
            let mut stopped = None;
            let mut changes = 0;
            for second in order.into_iter().chain([false, true].into_iter().cycle().take(10)) {
                let (me, other) = (usize::from(second), usize::from(!second));
                if stopped.is_some() {
                    break;
                }
                match runs[me].resolve(starts[me], starts[other], now) {
                    RunConflictAction::Nothing => {}
                    RunConflictAction::Renew(start) => {
                        starts[me] = start;
                        changes += 1;
                    }
                    RunConflictAction::Stop => stopped = Some(me),
                }
            }
            prop_assert!(changes <= 2);
            let stopped = stopped.expect("they do not go on for ever");
            prop_assert!(starts[1 - stopped] >= starts[stopped]);
        }
    }
}
