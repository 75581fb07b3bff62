//! Checks the responses that clients received, and reports violations as findings.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use super::journal::Extent;

/// One run of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    pub node: usize,
    /// The node's restart count.
    pub run: u32,
}

/// The response that a client received for a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reply {
    /// Applied: how far the journal was then.
    Applied(Extent),
    /// It will be applied.
    Fed,
    /// It was committed; the answer is not known.
    Committed,
    /// It was certainly not applied.
    Refused,
    /// Nothing for sure.
    Unknown,
}

/// All that is known of a command.
#[derive(Clone, Copy, Debug)]
struct Call {
    place: Place,
    outcome: Reply,
}

/// The minimum journal length, per origin, that a request made now must observe.
#[derive(Clone, Debug)]
pub struct Floor(BTreeMap<u64, u64>);

/// Checks that every command is applied at most once, that acknowledged commands are applied at the
/// reported position, and that refused ones are not applied. In a strict group, a response reflects
/// every response given on any node before its request; since the journal only grows, that makes
/// the history linearizable. In an elastic group this holds within each incarnation, and commands
/// acknowledged in other incarnations than the last may be missing if as many were reported as
/// dropped.
#[derive(Debug, Default)]
pub struct Oracle {
    strict: bool,
    calls: HashMap<u64, Call>,
    reads: Vec<Extent>,
    /// The longest journal that any client observed, per origin.
    longest: BTreeMap<u64, u64>,
    /// The number of commands reported as dropped to each run of a node.
    dropped: BTreeMap<Place, u64>,
    crashed: BTreeSet<Place>,
    evicted: BTreeSet<Place>,
    /// The members that reported their group as unrecoverable.
    unrecoverable: BTreeSet<Place>,
    /// The violations found.
    pub findings: Vec<String>,
    pub answered: u64,
    pub refused: u64,
    pub unknown: u64,
    pub read: u64,
    /// Commands that were answered and are gone, with a report.
    pub lost: u64,
    pub disk_failures: u64,
    pub damage_reports: u64,
    /// True once a group that is checked as a strict one has reformed. It may then lose what only the
    /// absent members had, but applies no command twice.
    pub has_reformed: bool,
    /// True if the losses of a group that has reformed must be reported too.
    pub requires_reports: bool,
    /// The number of calls that were refused with `NotYet`.
    pub premature: u64,
    /// The members that must serve, and whose clients' waits count.
    pub serving: BTreeSet<Place>,
    pub longest_wait: Duration,
}

impl Oracle {
    #[must_use]
    pub fn new(strict: bool) -> Self {
        Self { strict, ..Self::default() }
    }

    /// Returns the floor for a request that starts now.
    #[must_use]
    pub fn read_floor(&self) -> Floor {
        Floor(self.longest.clone())
    }

    /// A command was given.
    pub fn calls(&mut self, entry: u64, place: Place) {
        let call = Call { place, outcome: Reply::Unknown };
        if self.calls.insert(entry, call).is_some() {
            self.found(format!("the harness gave {entry:x} twice"));
        }
    }

    /// Records the response to a command.
    pub fn record_outcome(&mut self, entry: u64, floor: Floor, outcome: Reply) {
        match outcome {
            Reply::Applied(extent) => {
                self.answered += 1;
                self.check(&format!("command {entry:x}"), &floor, 1, extent);
            }
            Reply::Fed | Reply::Committed => self.answered += 1,
            Reply::Refused => self.refused += 1,
            Reply::Unknown => self.unknown += 1,
        }
        if let Some(call) = self.calls.get_mut(&entry) {
            call.outcome = outcome;
        }
    }

    /// A strong query was answered.
    pub fn reads(&mut self, floor: Floor, extent: Extent) {
        self.read += 1;
        self.reads.push(extent);
        self.check("a read", &floor, 0, extent);
    }

    /// Records a member's own state, which may be old.
    pub fn reads_locally(&mut self, extent: Extent) {
        self.reads.push(extent);
    }

    fn check(&mut self, what: &str, floor: &Floor, more: u64, extent: Extent) {
        let due = match self.strict {
            true => floor.0.values().copied().max(),
            // Before the first entry nobody knows which incarnation it was.
            false => floor.0.get(&extent.origin).copied(),
        };
        let least = due.unwrap_or_default() + more;
        if extent.length < least && !self.has_reformed {
            let text = format!("{what} saw {} entries, and {least} were due", extent.length);
            self.found(format!("not linearizable: {text}"));
        }
        let longest = self.longest.entry(extent.origin).or_default();
        *longest = extent.length.max(*longest);
    }

    /// Records a member's report that `dropped` commands of its incarnation are lost.
    pub fn merged(&mut self, place: Place, dropped: u64) {
        *self.dropped.entry(place).or_default() += dropped;
    }

    /// Records a request to evict a member. From then on, only the other members learn the fate of
    /// its incarnation.
    pub fn evicted(&mut self, place: Place) {
        self.evicted.insert(place);
    }

    /// Returns true if this member's eviction was requested.
    #[must_use]
    pub fn is_evicted(&self, place: Place) -> bool {
        self.evicted.contains(&place)
    }

    /// A node was crashed: it reports nothing more.
    pub fn crashed(&mut self, place: Place) {
        self.crashed.insert(place);
    }

    /// Records a member's report that its group is unrecoverable.
    pub fn unrecoverable(&mut self, place: Place) {
        self.unrecoverable.insert(place);
    }

    /// Returns true if this member reported its group as unrecoverable.
    #[must_use]
    pub fn is_unrecoverable(&self, place: Place) -> bool {
        self.unrecoverable.contains(&place)
    }

    /// Every log with these commands is gone.
    pub fn gone(&mut self, entries: &[u64]) {
        for entry in entries {
            if let Some(call) = self.calls.get_mut(entry) {
                call.outcome = Reply::Unknown;
            }
        }
    }

    /// This is what the group has in the end.
    pub fn check_final_state(&mut self, entries: &[u64]) {
        let origin = entries.first();
        let mut extents = vec![Extent::default()];
        let mut places = HashMap::new();
        for entry in entries {
            let extent = extents[extents.len() - 1].with(*entry);
            extents.push(extent);
            if let Some(first) = places.insert(*entry, extent.length) {
                self.found(format!("{entry:x} was applied twice: {first}, {}", extent.length));
            }
            if !self.calls.contains_key(entry) {
                self.found(format!("{entry:x} was applied, and nobody gave it"));
            }
        }
        let mut missing: BTreeMap<Place, u64> = BTreeMap::new();
        let mut calls: Vec<_> = self.calls.iter().map(|(entry, call)| (*entry, *call)).collect();
        calls.sort_unstable_by_key(|(entry, _)| *entry);
        for (entry, Call { place, outcome }) in calls {
            match (outcome, places.get(&entry)) {
                // A fed command is not resent if its node crashes.
                (Reply::Fed, None) if self.crashed.contains(&place) => {}
                (Reply::Applied(_) | Reply::Fed | Reply::Committed, None)
                    if self.has_reformed && self.requires_reports =>
                {
                    *missing.entry(place).or_default() += 1;
                }
                (Reply::Applied(_), at) if self.has_reformed => {
                    self.lost += u64::from(at.is_none())
                }
                (Reply::Fed | Reply::Committed, None) if self.has_reformed => {}
                (Reply::Refused, Some(at)) => {
                    self.found(format!("{entry:x} was refused, and is applied at {at}"));
                }
                (Reply::Applied(extent), Some(at)) if extents[*at as usize] != extent => {
                    self.found(format!("{entry:x} is at {at}, and was answered with {extent:?}"));
                }
                (Reply::Applied(_) | Reply::Fed | Reply::Committed, None) => {
                    *missing.entry(place).or_default() += 1;
                    let of_the_last =
                        matches!(outcome, Reply::Applied(extent) if Some(&extent.origin) == origin);
                    if self.strict || of_the_last {
                        self.found(format!("{entry:x} was answered, {outcome:?}, and is lost"));
                    }
                }
                _ => {}
            }
        }
        for read in std::mem::take(&mut self.reads) {
            let of_the_last = self.strict || Some(&read.origin) == origin;
            if of_the_last && !self.has_reformed && extents.get(read.length as usize) != Some(&read)
            {
                self.found(format!("a read saw {read:?}, which never was"));
            }
        }
        if !self.strict || self.has_reformed {
            self.unreported(&missing);
        }
    }

    /// Adds a finding for missing commands that were not reported as dropped.
    fn unreported(&mut self, missing: &BTreeMap<Place, u64>) {
        for (place, missing) in missing {
            self.lost += missing;
            let reported = match self.crashed.contains(place) || self.evicted.contains(place) {
                false => self.dropped.get(place).copied().unwrap_or_default(),
                // The loss was reported to the other members of its incarnation.
                true => self.dropped.values().copied().max().unwrap_or_default(),
            };
            if reported < *missing {
                self.found(format!(
                    "{missing} answers to {place:?} are lost, {reported} were told"
                ));
            }
        }
    }

    /// Something else is wrong.
    pub fn found(&mut self, finding: String) {
        self.findings.push(finding);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Place = Place { node: 0, run: 0 };
    const B: Place = Place { node: 1, run: 0 };

    fn extent(entries: &[u64]) -> Extent {
        entries.iter().fold(Extent::default(), |extent, entry| extent.with(*entry))
    }

    fn applied(oracle: &mut Oracle, place: Place, entries: &[u64]) {
        let entry = entries[entries.len() - 1];
        oracle.calls(entry, place);
        let floor = oracle.read_floor();
        oracle.record_outcome(entry, floor, Reply::Applied(extent(entries)));
    }

    #[track_caller]
    fn one_finding(oracle: &Oracle, about: &str) {
        let findings = &oracle.findings;
        assert!(findings.len() == 1 && findings[0].contains(about), "{findings:?}");
    }

    fn strict(history: impl FnOnce(&mut Oracle), end: &[u64]) -> Oracle {
        let mut oracle = Oracle::new(true);
        history(&mut oracle);
        oracle.check_final_state(end);
        oracle
    }

    #[test]
    fn a_history_in_order_is_fine() {
        let oracle = strict(
            |it| {
                applied(it, A, &[1]);
                applied(it, B, &[1, 2]);
                it.reads(it.read_floor(), extent(&[1, 2]));
            },
            &[1, 2],
        );
        assert!(oracle.findings.is_empty(), "{:?}", oracle.findings);
    }

    #[test]
    fn lost_duplicate_or_misplaced_command_is_found() {
        one_finding(&strict(|it| applied(it, A, &[1]), &[]), "is lost");
        one_finding(&strict(|it| it.calls(1, A), &[1, 1]), "applied twice");
        let elsewhere = strict(
            |it| {
                it.calls(2, B);
                applied(it, A, &[1]);
            },
            &[2, 1],
        );
        one_finding(&elsewhere, "was answered with");
        one_finding(&strict(|_| {}, &[1]), "nobody gave it");
    }

    #[test]
    fn stale_answers_are_found() {
        let stale = strict(
            |it| {
                applied(it, A, &[1]);
                it.reads(it.read_floor(), Extent::default());
            },
            &[1],
        );
        one_finding(&stale, "not linearizable");
        let of_another_history = strict(
            |it| {
                applied(it, A, &[1]);
                it.reads(it.read_floor(), extent(&[2]));
            },
            &[1],
        );
        one_finding(&of_another_history, "never was");
    }

    #[test]
    fn refused_command_must_be_absent_and_unknown_one_may_be_present() {
        let history = |outcome| {
            move |it: &mut Oracle| {
                it.calls(1, A);
                it.record_outcome(1, it.read_floor(), outcome);
            }
        };
        one_finding(&strict(history(Reply::Refused), &[1]), "was refused");
        for end in [&[1][..], &[]] {
            assert!(strict(history(Reply::Unknown), end).findings.is_empty());
        }
    }

    #[test]
    fn each_elastic_incarnation_is_checked_separately() {
        let history = |reads: &[u64]| {
            let mut oracle = Oracle::new(false);
            applied(&mut oracle, A, &[1]);
            applied(&mut oracle, A, &[1, 2]);
            applied(&mut oracle, B, &[3]);
            oracle.reads(oracle.read_floor(), extent(reads));
            oracle.merged(B, 1);
            oracle.check_final_state(&[1, 2]);
            oracle
        };
        for fine in [&[1, 2][..], &[3]] {
            assert!(history(fine).findings.is_empty(), "{:?}", history(fine).findings);
        }
        one_finding(&history(&[1]), "not linearizable");
        one_finding(&history(&[1, 2, 9]), "never was");
    }

    #[test]
    fn report_excuses_no_loss_in_the_last_incarnation() {
        let mut oracle = Oracle::new(false);
        applied(&mut oracle, A, &[1]);
        applied(&mut oracle, A, &[1, 2]);
        oracle.merged(A, 2);
        oracle.check_final_state(&[1]);
        one_finding(&oracle, "is lost");
    }

    #[test]
    fn elastic_group_may_lose_commands_that_no_log_holds() {
        for (buried, findings) in [(true, 0), (false, 1)] {
            let mut oracle = Oracle::new(false);
            applied(&mut oracle, A, &[1]);
            oracle.crashed(A);
            if buried {
                oracle.gone(&[1]);
            }
            oracle.check_final_state(&[]);
            assert_eq!(oracle.findings.len(), findings, "{:?}", oracle.findings);
        }
    }

    #[test]
    fn elastic_group_may_lose_reported_commands() {
        for (reported, count) in [(0, 1), (1, 1), (2, 0)] {
            let mut oracle = Oracle::new(false);
            applied(&mut oracle, A, &[1]);
            applied(&mut oracle, A, &[1, 2]);
            oracle.merged(A, reported);
            oracle.check_final_state(&[]);
            assert_eq!(oracle.findings.len(), count, "{:?}", oracle.findings);
        }
    }
}
