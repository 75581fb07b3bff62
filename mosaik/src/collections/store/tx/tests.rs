//! Transactions on several fields, beside the same on std's types.
//!
//! Each runs at a caller that may be behind; it must be done if, and only if, everything that it
//! has read is the same where it is applied.

use std::collections::{BTreeMap, BTreeSet};

use proptest::{collection::vec, prelude::*};

use super::{
    TxCore,
    transaction::{self, DONE},
};
use crate::{
    collections::{
        Cell, Collection, Map, PriorityQueue, Set, Vec as List,
        fuzzing::origin,
        store::{
            FieldKind,
            collection::StateOf,
            fuzzing::{Member, calls},
            root::Root,
        },
    },
    groups::MachineResponse,
};

type Scores = Map<String, u16>;
type Names = List<String>;
type Seen = Set<u16>;
type Last = Cell<u16>;
type Jobs = PriorityQueue<u16, String, u16, 4>;

const FIELDS: [FieldKind; 5] = [
    FieldKind::of::<<Scores as Collection>::Kind>(),
    FieldKind::of::<<Names as Collection>::Kind>(),
    FieldKind::of::<<Seen as Collection>::Kind>(),
    FieldKind::of::<<Last as Collection>::Kind>(),
    FieldKind::of::<<Jobs as Collection>::Kind>(),
];

/// A part of a transaction, in which what is written may depend on what was read.
#[derive(Clone, Debug)]
enum Step {
    /// Only writes.
    Put(String, u16),
    /// From the map to the end of the vector.
    Move(String),
    /// From the beginning of the vector into the queue, by the length of the set.
    Plan,
    /// From the queue to the cell, whose value before goes to the set.
    Take,
    /// Into the set, or out of it if it is there.
    Toggle(u16),
    /// Only writes: into the map, the vector and the set.
    Fill(Vec<String>, u16),
    /// Only writes: out of the map, the set and the queue.
    Drain(Vec<String>, u16),
    /// To the end of the vector, what of the queue has at most this priority.
    Due(u16),
    /// Only writes.
    Clear,
}

#[derive(Clone, Debug)]
enum Event {
    /// By a caller that has not seen so many of the last transactions; it may abort in the end.
    Transaction { steps: Vec<Step>, behind: usize, aborts: bool },
    /// A member is restored from another one's snapshot.
    Restore,
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let step = prop_oneof![
        4 => ("[ab]{0,2}", 0..9_u16).prop_map(|(key, value)| Step::Put(key, value)),
        4 => "[ab]{0,2}".prop_map(Step::Move),
        3 => Just(Step::Plan),
        3 => Just(Step::Take),
        3 => (0..5_u16).prop_map(Step::Toggle),
        2 => (vec("[ab]{0,2}", 0..3), 0..5_u16).prop_map(|(keys, value)| Step::Fill(keys, value)),
        2 => (vec("[ab]{0,2}", 0..3), 0..5_u16).prop_map(|(keys, value)| Step::Drain(keys, value)),
        2 => (0..5_u16).prop_map(Step::Due),
        1 => Just(Step::Clear),
    ];
    let behind = prop_oneof![2 => Just(0), 1 => 1..4_usize];
    let transaction = (vec(step, 0..6), behind, prop::bool::weighted(0.1));
    let transaction = transaction.prop_map(|(steps, behind, aborts)| Event::Transaction {
        steps,
        behind,
        aborts,
    });
    vec(prop_oneof![8 => transaction, 1 => Just(Event::Restore)], 0..40)
}

fn run(step: &Step, tx: &TxCore) {
    let (scores, names, seen) = (Scores::tx(tx, 0), Names::tx(tx, 1), Seen::tx(tx, 2));
    let (last, jobs) = (Last::tx(tx, 3), Jobs::tx(tx, 4));
    match step {
        Step::Put(key, value) => scores.insert(key.clone(), *value),
        Step::Move(key) => {
            if let Some(value) = scores.take(key) {
                names.push_back(format!("{key}{value}"));
            }
        }
        Step::Plan => {
            if let Some(name) = names.pop_front() {
                jobs.insert(seen.len() as u16, name, 1);
            }
        }
        Step::Take => {
            if let Some((priority, ..)) = jobs.pop_max()
                && let Some(before) = last.set_and_get(priority)
            {
                seen.insert(before);
            }
        }
        Step::Toggle(value) => {
            if !seen.try_insert(*value) {
                seen.remove(value);
            }
        }
        Step::Fill(keys, value) => {
            scores.extend(keys.iter().map(|key| (key.clone(), *value)));
            names.extend(keys.iter().cloned());
            seen.extend([*value, value + 1]);
        }
        Step::Drain(keys, value) => {
            scores.remove_many(keys.iter().cloned());
            seen.remove_many([*value, value + 1]);
            jobs.remove_keys(keys.iter().cloned());
        }
        Step::Due(limit) => {
            let due = jobs.range(..=*limit);
            names.extend(due.into_iter().map(|(_, name, _)| name));
        }
        Step::Clear => {
            scores.clear();
            last.clear();
        }
    }
}

/// The same fields as std has them.
#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    scores: BTreeMap<String, u16>,
    names: Vec<String>,
    seen: BTreeSet<u16>,
    last: Option<u16>,
    /// By priority, of equals the oldest first.
    jobs: Vec<(u16, String)>,
}

impl Model {
    /// Returns all that was read.
    fn run(&mut self, step: &Step) -> Vec<String> {
        let mut reads = Vec::new();
        match step {
            Step::Put(key, value) => drop(self.scores.insert(key.clone(), *value)),
            Step::Move(key) => {
                let value = self.scores.remove(key);
                reads.push(format!("{value:?}"));
                self.names.extend(value.map(|value| format!("{key}{value}")));
            }
            Step::Plan => {
                let name = (!self.names.is_empty()).then(|| self.names.remove(0));
                reads.push(format!("{name:?}"));
                if let Some(name) = name {
                    reads.push(self.seen.len().to_string());
                    self.plan(self.seen.len() as u16, name);
                }
            }
            Step::Take => {
                let highest = self.jobs.last().map(|last| last.0);
                let first = self.jobs.iter().position(|job| Some(job.0) == highest);
                let job = first.map(|first| self.jobs.remove(first));
                reads.push(format!("{job:?}"));
                if let Some((priority, _)) = job {
                    let before = self.last.replace(priority);
                    reads.push(format!("{before:?}"));
                    self.seen.extend(before);
                }
            }
            Step::Toggle(value) => {
                let is_new = self.seen.insert(*value);
                reads.push(is_new.to_string());
                if !is_new {
                    self.seen.remove(value);
                }
            }
            Step::Fill(keys, value) => {
                self.scores.extend(keys.iter().map(|key| (key.clone(), *value)));
                self.names.extend(keys.iter().cloned());
                self.seen.extend([*value, value + 1]);
            }
            Step::Drain(keys, value) => {
                self.scores.retain(|key, _| !keys.contains(key));
                self.seen.retain(|seen| ![*value, value + 1].contains(seen));
                self.jobs.retain(|(_, name)| !keys.contains(name));
            }
            Step::Due(limit) => {
                let due = self.jobs.iter().take_while(|(priority, _)| priority <= limit);
                let due: Vec<_> = due.cloned().collect();
                reads.push(format!("{due:?}"));
                self.names.extend(due.into_iter().map(|(_, name)| name));
            }
            Step::Clear => {
                self.scores.clear();
                self.last = None;
            }
        }
        reads
    }

    fn plan(&mut self, priority: u16, name: String) {
        self.jobs.retain(|(_, other)| *other != name);
        let behind = self.jobs.partition_point(|(other, _)| *other <= priority);
        self.jobs.insert(behind, (priority, name));
        if self.jobs.len() > 4 {
            self.jobs.remove(0);
        }
    }

    fn run_all(&mut self, steps: &[Step]) -> Vec<String> {
        steps.iter().flat_map(|step| self.run(step)).collect()
    }

    fn of(root: &Root) -> Self {
        fn state<C: Collection>(root: &Root, field: u32) -> &StateOf<C> {
            root.state::<C::Kind>(field)
        }
        let scores = state::<Scores>(root, 0).iter();
        let jobs = state::<Jobs>(root, 4).iter();
        Self {
            scores: scores.map(|(key, value)| (key.clone(), *value)).collect(),
            names: state::<Names>(root, 1).iter().cloned().collect(),
            seen: state::<Seen>(root, 2).iter().copied().collect(),
            last: state::<Last>(root, 3).get(),
            jobs: jobs.map(|(priority, key, _)| (*priority, key.clone())).collect(),
        }
    }
}

proptest! {
    #[test]
    #[ignore = "long"]
    fn transaction_commits_only_if_its_reads_are_unchanged(events in events()) {
        let (mut one, mut other) = (Member::new(&FIELDS), Member::new(&FIELDS));
        let mut model = Model::default();
        // The earlier states that callers may still see.
        let mut past = vec![(one.root(), model.clone())];
        for event in &events {
            let Event::Transaction { steps, behind, aborts } = event else {
                other = Member::new(&FIELDS);
                prop_assert!(other.restore(&one.snapshot(), one.root().version()));
                continue;
            };
            let (root, mut seen) = past[past.len().saturating_sub(behind + 1)].clone();
            let tx = TxCore::new(root, origin(), 1, None);
            steps.iter().for_each(|step| run(step, &tx));
            let command = transaction::encode(FIELDS.len() as u64, !aborts, false, &tx.steps.into_inner());

            let mut now = model.clone();
            let is_so = seen.run_all(steps) == now.run_all(steps);
            if is_so && !aborts {
                model = now;
            }
            let responses = one.apply(&calls([&command]));
            prop_assert_eq!(&other.apply(&calls([&command])), &responses);
            let [(_, MachineResponse::Applied(reply), _)] = &responses[..] else { panic!("{responses:?}") };
            prop_assert_eq!(reply.as_bytes() == [DONE], is_so);
            prop_assert_eq!(Model::of(&one.root()), model.clone());
            prop_assert_eq!(Model::of(&other.root()), model.clone());
            prop_assert_eq!(one.snapshot(), other.snapshot());
            past.push((one.root(), model.clone()));
        }
    }
}

/// A call of many short commands, each of which reads the whole state.
#[test]
fn responses_of_one_call_are_limited_in_size() {
    use crate::{
        collections::{fuzzing::raw_command::words, table::op},
        groups::{RunBuilder, SessionId},
    };
    let kinds = [FieldKind::of::<<Map<u8, String> as Collection>::Kind>()];
    let mut member = Member::new(&kinds);
    let insert = words(op::INSERT).value(&1_u8).value(&"x".repeat(1 << 20));
    let command = |rest: &[u8]| [&[0], rest].concat();
    member.apply(&calls([command(insert.bytes())]));
    for (times, is_answered) in [(3, true), (30, false)] {
        let mut run = RunBuilder::new(SessionId(7), 1, 1);
        run.push_many(&vec![command(&[op::ALL]); times]);
        let responses = member.apply(&run.finish());
        assert_eq!(
            matches!(responses[..], [(_, MachineResponse::Applied(_), _)]),
            is_answered,
            "{responses:?}"
        );
    }
}
