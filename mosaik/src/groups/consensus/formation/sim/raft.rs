//! A Raft in miniature: terms, logs, elections, joint configurations; its messages take no time.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use rand::{RngExt, rngs::StdRng};
use tokio::time::Instant;

use crate::groups::{
    consensus::formation::{FormationView, LoggedMembership},
    replica::{
        replay::tests::replica,
        state::{LogPayload, Replica, Step},
    },
    types::{
        ids::{IncarnationId, MemberId},
        index::{Index, Term},
        majority::is_quorum,
    },
};

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Kind {
    Blank,
    Config {
        configs: Vec<BTreeSet<MemberId>>,
        learners: BTreeSet<MemberId>,
    },
    /// The state that a reformed log begins with, and its index.
    Snapshot(Bytes, Index),
    Item(LogPayload),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Entry {
    pub(super) term: u64,
    pub(super) kind: Kind,
}

/// One member's Raft.
#[derive(Debug)]
pub(super) struct Raft {
    pub(super) member: MemberId,
    pub(super) incarnation: IncarnationId,
    pub(super) term: u64,
    pub(super) log: Vec<Entry>,
    pub(super) commit: usize,
    pub(super) leading: bool,
    pub(super) leader: Option<MemberId>,
    last_contact: Instant,
    timeout: Duration,
    /// On a leader: how much of each log is equal to its own, and when that was heard.
    pub(super) matched: BTreeMap<MemberId, (usize, Instant)>,
    /// A leader's quorum has answered of late.
    in_touch: bool,
    /// The last contact with a leader that has a quorum.
    led_at: Option<Instant>,
    pub(super) replica: Replica,
    applied: usize,
    /// True once an applied membership has included this member.
    pub(super) is_revealed: bool,
}

impl Raft {
    pub(super) fn new(
        member: MemberId,
        incarnation: IncarnationId,
        replay_limit: usize,
        now: Instant,
    ) -> Self {
        Self {
            member,
            incarnation,
            term: 0,
            log: Vec::new(),
            commit: 0,
            leading: false,
            leader: None,
            last_contact: now,
            timeout: Duration::from_secs(1),
            matched: BTreeMap::new(),
            in_touch: false,
            led_at: None,
            replica: replica(replay_limit),
            applied: 0,
            is_revealed: false,
        }
    }

    pub(super) fn initialize(&mut self, snapshot: Option<Kind>) {
        let config = Kind::Config {
            configs: vec![BTreeSet::from([self.member])],
            learners: BTreeSet::new(),
        };
        self.log =
            snapshot.into_iter().chain([config]).map(|kind| Entry { term: 0, kind }).collect();
        (self.commit, self.timeout) = (self.log.len(), Duration::ZERO);
        self.apply();
    }

    /// The effective configuration, and where it is.
    pub(super) fn config(&self) -> (usize, Vec<BTreeSet<MemberId>>, BTreeSet<MemberId>) {
        let found = self.log.iter().enumerate().rev().find_map(|(at, entry)| match &entry.kind {
            Kind::Config { configs, learners } => Some((at, configs.clone(), learners.clone())),
            _ => None,
        });
        found.unwrap_or_default()
    }

    pub(super) fn propose(&mut self, kind: Kind) {
        self.log.push(Entry { term: self.term, kind });
    }

    /// It leads, and an entry of its own term is committed.
    pub(super) fn is_established(&self) -> bool {
        self.leading && self.log[..self.commit].last().is_some_and(|entry| entry.term == self.term)
    }

    /// Applies the newly committed entries.
    pub(super) fn apply(&mut self) {
        for entry in &self.log[self.applied..self.commit] {
            match &entry.kind {
                Kind::Snapshot(bytes, _) => self.replica.restore(bytes, &mut Vec::new()).unwrap(),
                Kind::Item(item) => assert_eq!(
                    self.replica.apply(Term(entry.term), item, &mut Vec::new()),
                    Step::Done
                ),
                Kind::Config { configs, learners } => {
                    self.is_revealed |= configs
                        .iter()
                        .chain([learners])
                        .any(|members| members.contains(&self.member))
                }
                Kind::Blank => {}
            }
        }
        self.applied = self.commit;
    }

    /// Returns true if it leads an incarnation that accepts commands.
    pub(super) fn is_online(&self) -> bool {
        self.is_established()
            && self.in_touch
            && self.replica.is_open()
            && self.replica.yielded_to().is_none()
    }

    /// Returns the last application index in the log.
    pub(super) fn logged(&self) -> Index {
        self.log[self.applied..].iter().fold(self.replica.index(), |index, entry| {
            match &entry.kind {
                Kind::Snapshot(_, last) => *last,
                Kind::Item(item) => index + item.indices(),
                Kind::Blank | Kind::Config { .. } => index,
            }
        })
    }

    pub(super) fn view(&self, now: Instant) -> FormationView {
        let replica = &self.replica;
        let is_led = self.led_at.is_some_and(|at| now - at < Duration::from_secs(1));
        let (at, configs, learners) = self.config();
        let stored =
            self.matched.iter().filter(|(_, (len, _))| *len > at).map(|(member, _)| *member);
        let stored_by = if self.leading && !replica.is_open() {
            stored.chain([self.member]).collect()
        } else {
            BTreeSet::new()
        };
        FormationView {
            member: self.member,
            incarnation: self.incarnation,
            term: self.term,
            leader: self.leader,
            leading: self.is_established() && self.in_touch,
            log_end: self.log.len().checked_sub(1).map(|end| end as u64),
            logged: self.logged().0,
            applied: replica.index().0,
            is_revealed: self.is_revealed,
            is_restored: false,
            open: replica.is_open(),
            dissolved: replica.is_dissolved(),
            yielded_to: replica.yielded_to(),
            last_term: self.last().0,
            is_stranded: if self.leading { !self.in_touch } else { !is_led },
            lineage: replica.history().lineage(),
            membership: LoggedMembership {
                at: at as u64,
                term: self.log.get(at).map_or(0, |entry| entry.term),
                committed: !configs.is_empty() && self.commit > at,
                configs,
                learners,
            },
            stored_by,
        }
    }

    fn last(&self) -> (u64, usize) {
        (self.log.last().map_or(0, |entry| entry.term), self.log.len())
    }

    /// One round of a leader with one member, whose answer may not get back.
    fn append(&mut self, to: &mut Self, responds: bool, now: Instant, rng: &mut StdRng) {
        if to.term > self.term && !responds {
            return;
        }
        if to.term > self.term {
            self.term = to.term;
            self.leading = false;
            self.leader = None;
            return;
        }
        to.term = self.term;
        to.leading = false;
        to.leader = Some(self.member);
        to.last_contact = now;
        to.led_at = self.in_touch.then_some(now).or(to.led_at);
        let common = self.log.iter().zip(&to.log).rposition(|(a, b)| a.term == b.term);
        let same = common.map_or(0, |at| at + 1);
        if same < to.log.len() && same < self.log.len() {
            assert!(to.commit <= same, "what was committed is never taken back");
            to.log.truncate(same);
        }
        let end = (same + rng.random_range(0..40)).min(self.log.len());
        if end > to.log.len() {
            to.log.extend_from_slice(&self.log[to.log.len()..end]);
        }
        let known = end;
        to.commit = to.commit.max(self.commit.min(known));
        if responds {
            self.matched.insert(to.member, (known, now));
        }
    }

    /// Updates `in_touch`, which is true if a quorum has responded recently.
    fn update_contact(&mut self, now: Instant) {
        let (_, configs, _) = self.config();
        let responds = |member: &MemberId| {
            let last_contact = self.matched.get(member).map(|(_, at)| now.duration_since(*at));
            *member == self.member || last_contact.is_some_and(|age| age < Duration::from_secs(2))
        };
        self.in_touch = is_quorum(&configs, responds);
    }

    fn advance(&mut self) {
        let (_, configs, _) = self.config();
        for end in (self.commit + 1..=self.log.len()).rev() {
            let has = |member: &MemberId| {
                *member == self.member
                    || self.matched.get(member).is_some_and(|(len, _)| *len >= end)
            };
            let stored = is_quorum(&configs, has);
            if stored && self.log[end - 1].term == self.term {
                self.commit = end;
                break;
            }
        }
        let (at, configs, learners) = self.config();
        if configs.len() > 1 && self.commit > at && self.log[at].term == self.term {
            let new = configs.last().cloned().unwrap_or_default();
            self.propose(Kind::Config { configs: vec![new], learners });
        }
    }
}

/// Lets every Raft do one step. `passes(a, b)`: something gets from the host of the one to that of
/// the other.
pub(super) fn step(
    rafts: &mut [Option<Raft>],
    passes: &dyn Fn(usize, usize) -> bool,
    now: Instant,
    rng: &mut StdRng,
) {
    for host in 0..rafts.len() {
        let Some(mut raft) = rafts[host].take() else { continue };
        if raft.leading {
            for (other, to) in rafts.iter_mut().enumerate() {
                let Some(to) = to else { continue };
                let (_, configs, learners) = raft.config();
                let named = learners.contains(&to.member)
                    || configs.iter().any(|voters| voters.contains(&to.member));
                let meets = to.incarnation == raft.incarnation && passes(host, other);
                if raft.leading && named && meets && rng.random_bool(0.7) {
                    raft.append(to, passes(other, host), now, rng);
                }
            }
            if raft.leading {
                raft.advance();
                raft.update_contact(now);
            }
        } else if now.duration_since(raft.last_contact) >= raft.timeout {
            campaign(&mut raft, host, rafts, passes, now, rng);
        }
        rafts[host] = Some(raft);
    }
}

fn campaign(
    raft: &mut Raft,
    host: usize,
    rafts: &mut [Option<Raft>],
    passes: &dyn Fn(usize, usize) -> bool,
    now: Instant,
    rng: &mut StdRng,
) {
    raft.last_contact = now;
    raft.timeout = Duration::from_millis(rng.random_range(900..1_800));
    let (_, configs, _) = raft.config();
    if !configs.iter().any(|voters| voters.contains(&raft.member)) {
        return;
    }
    let mut granted = BTreeSet::from([raft.member]);
    let mut term = raft.term;
    for (other, to) in rafts.iter().enumerate() {
        let Some(to) = to else { continue };
        let idle =
            now.duration_since(to.last_contact) >= Duration::from_millis(600) || to.log.is_empty();
        let reaches = passes(host, other) && passes(other, host);
        let meets = to.incarnation == raft.incarnation && reaches;
        if meets && idle && !to.leading && to.last() <= raft.last() {
            granted.insert(to.member);
            term = term.max(to.term);
        }
    }
    if !is_quorum(&configs, |member| granted.contains(member)) {
        return;
    }
    raft.term = term + 1;
    for to in rafts.iter_mut().flatten() {
        if granted.contains(&to.member) {
            to.term = raft.term;
            to.leading = false;
        }
    }
    raft.leading = true;
    raft.leader = Some(raft.member);
    raft.matched.clear();
    raft.propose(Kind::Blank);
}
