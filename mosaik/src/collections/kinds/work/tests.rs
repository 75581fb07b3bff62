//! A work queue beside a plain list of jobs, command by command.

use proptest::{collection::vec, prelude::*};

use super::{
    WorkChange, WorkCounts, WorkKind,
    step::{op, status},
};
use crate::collections::{
    fuzzing::raw_command::{RawCommand, words},
    store::{ExpiryTrigger, Owner},
    testing::CollectionReplica,
};

/// Times are in thousandths of what a command takes, so that some of them pass on the way.
#[derive(Clone, Debug)]
enum Action {
    Push {
        priority: i32,
        delay: u64,
        attempts: u32,
    },
    Take {
        life: u64,
        lease: u64,
    },
    /// The assignment with this index, modulo the number of assignments so far.
    Done(usize),
    GiveBack(usize, u64),
    PutBack(usize),
    Prolong(usize, u64),
    PushAgain(u64),
    Remove(u64),
    Clear,
    /// Time has passed.
    Expire(u64),
    /// The workers of this life are gone.
    Gone(u64),
    Snapshot,
}

fn actions() -> impl Strategy<Value = Action> {
    let (assignment, id, life) = (any::<usize>(), 0..12_u64, 1..3_u64);
    let time = prop_oneof![Just(0_u64), 1..9000_u64];
    prop_oneof![
        6 => (-1..2_i32, time.clone(), 0..3_u32)
            .prop_map(|(priority, delay, attempts)| Action::Push { priority, delay, attempts }),
        8 => (life.clone(), time.clone()).prop_map(|(life, lease)| Action::Take { life, lease }),
        3 => assignment.prop_map(Action::Done),
        3 => (assignment, time.clone()).prop_map(|(assignment, delay)| Action::GiveBack(assignment, delay)),
        1 => assignment.prop_map(Action::PutBack),
        2 => (assignment, time.clone()).prop_map(|(assignment, lease)| Action::Prolong(assignment, lease)),
        2 => id.clone().prop_map(Action::PushAgain),
        1 => id.prop_map(Action::Remove),
        1 => Just(Action::Clear),
        3 => time.prop_map(Action::Expire),
        2 => life.prop_map(Action::Gone),
        1 => Just(Action::Snapshot),
    ]
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum At {
    Waiting,
    Delayed(u64),
    Taken { assignment: u64, life: u64, until: Option<u64> },
    Dead,
}

#[derive(Clone, Debug)]
struct Plain {
    id: u64,
    priority: i32,
    max: u32,
    attempts: u32,
    at: At,
}

#[derive(Default)]
struct Model {
    jobs: Vec<Plain>,
    next: u64,
}

impl Model {
    fn by_assignment(&mut self, (id, assignment): (u64, u64)) -> Option<&mut Plain> {
        let is_it = |job: &&mut Plain| {
            job.id == id
                && matches!(job.at, At::Taken { assignment: taken, .. } if taken == assignment)
        };
        self.jobs.iter_mut().find(is_it)
    }

    /// The one that is taken next: the first of those with the highest priority.
    fn next(&mut self) -> Option<&mut Plain> {
        let waiting = self.jobs.iter_mut().filter(|job| job.at == At::Waiting);
        waiting.min_by_key(|job| (std::cmp::Reverse(job.priority), job.id))
    }

    fn counts(&self) -> WorkCounts {
        let count = |is: fn(&At) -> bool| self.jobs.iter().filter(|job| is(&job.at)).count();
        WorkCounts {
            waiting: count(|at| *at == At::Waiting),
            delayed: count(|at| matches!(at, At::Delayed(_))),
            taken: count(|at| matches!(at, At::Taken { .. })),
            dead: count(|at| *at == At::Dead),
        }
    }
}

impl Plain {
    fn give_back(&mut self, later: Option<u64>) {
        self.at = match later {
            _ if self.attempts >= self.max => At::Dead,
            Some(time) => At::Delayed(time),
            None => At::Waiting,
        };
    }
}

/// Returns the job id and the number of an assignment.
fn assignment_of(assignments: &[(u64, u64)], number: usize) -> (u64, u64) {
    assignments.get(number % assignments.len().max(1)).copied().unwrap_or((99, 99))
}

struct Twins {
    queue: CollectionReplica<WorkKind<String>>,
    model: Model,
    assignments: Vec<(u64, u64)>,
    next_assignment: u64,
}

impl Twins {
    fn by_assignment(&self, op: u8, number: usize) -> (RawCommand, (u64, u64)) {
        let assignment = assignment_of(&self.assignments, number);
        (words(op).number(assignment.0).number(assignment.1), assignment)
    }

    fn run(&mut self, action: &Action) {
        let later =
            |queue: &CollectionReplica<_>, span: u64| (span > 0).then(|| queue.at().time_us + span);
        match action {
            Action::Push { priority, delay, attempts } => {
                let push = words(op::PUSH).number(u64::from(priority.cast_unsigned()));
                let push = push.number(*delay).number(u64::from(*attempts));
                let text = self.model.next.to_string();
                let done = self.queue.run(push.value(&text).bytes()).unwrap();
                assert_eq!(done.response::<u64>(), self.model.next);
                assert_eq!(done.changes, [WorkChange::Pushed { id: self.model.next, value: text }]);
                let at = later(&self.queue, *delay).map_or(At::Waiting, At::Delayed);
                let (id, priority) = (self.model.next, *priority);
                self.model.jobs.push(Plain { id, priority, max: *attempts, attempts: 0, at });
                self.model.next += 1;
            }
            Action::Take { life, lease } => {
                let assignment = self.next_assignment;
                self.next_assignment += 1;
                let take = words(op::TAKE).number(*life).number(assignment).number(*lease);
                let taken = self.queue.run(take.bytes()).unwrap();
                let taken = taken.response::<Option<(u64, u32, String)>>();
                let until = later(&self.queue, *lease);
                let expected = self.model.next().map(|job| {
                    job.attempts += 1;
                    job.at = At::Taken { assignment, life: *life, until };
                    (job.id, job.attempts, job.id.to_string())
                });
                assert_eq!(taken, expected);
                let found = self.queue.state.find_assignment(self.queue.at().caller, assignment);
                let found = found.map(|(id, job)| (id, job.attempts, job.value.copy()));
                assert_eq!(found, taken);
                self.assignments.extend(taken.map(|(id, ..)| (id, assignment)));
            }
            Action::Done(number) => {
                let (done, assignment) = self.by_assignment(op::DONE, *number);
                let response = self.queue.run(done.bytes()).unwrap().response::<u8>();
                let is_mine = self.model.by_assignment(assignment).is_some();
                let exists = self.model.jobs.iter().any(|job| job.id == assignment.0);
                let expected = match (is_mine, exists) {
                    (true, _) => status::DONE,
                    (false, true) => status::HELD_BY_ANOTHER,
                    (false, false) => status::UNKNOWN,
                };
                assert_eq!(response, expected);
                self.model.jobs.retain(|job| !is_mine || job.id != assignment.0);
            }
            Action::GiveBack(number, delay) => {
                let (back, assignment) = self.by_assignment(op::GIVE_BACK, *number);
                let response =
                    self.queue.run(back.number(*delay).bytes()).unwrap().response::<bool>();
                let later = later(&self.queue, *delay);
                let job = self.model.by_assignment(assignment);
                assert_eq!(response, job.is_some());
                job.into_iter().for_each(|job| job.give_back(later));
            }
            Action::PutBack(number) => {
                let (back, assignment) = self.by_assignment(op::PUT_BACK, *number);
                let response = self.queue.run(back.bytes()).unwrap().response::<bool>();
                let job = self.model.by_assignment(assignment);
                assert_eq!(response, job.is_some());
                if let Some(job) = job {
                    job.attempts -= 1;
                    job.at = At::Waiting;
                }
            }
            Action::Prolong(number, lease) => {
                let (prolong, assignment) = self.by_assignment(op::PROLONG, *number);
                let response = self.queue.run(prolong.number(*lease).bytes()).unwrap();
                let now = later(&self.queue, *lease);
                let job = self.model.by_assignment(assignment);
                assert_eq!(response.response::<bool>(), job.is_some());
                if let Some(At::Taken { until, .. }) = job.map(|job| &mut job.at) {
                    *until = now;
                }
            }
            Action::PushAgain(id) => {
                let again = self.queue.run(words(op::PUSH_AGAIN).number(*id).bytes()).unwrap();
                let is_dead = |job: &&mut Plain| job.id == *id && job.at == At::Dead;
                let job = self.model.jobs.iter_mut().find(is_dead);
                assert_eq!(again.response::<bool>(), job.is_some());
                if let Some(job) = job {
                    (job.attempts, job.at) = (0, At::Waiting);
                }
            }
            Action::Remove(id) => {
                let removed = self.queue.run(words(op::REMOVE).number(*id).bytes()).unwrap();
                let before = self.model.jobs.len();
                self.model.jobs.retain(|job| job.id != *id);
                assert_eq!(removed.response::<bool>(), self.model.jobs.len() < before);
            }
            Action::Clear => {
                self.queue.run(words(op::CLEAR).bytes()).unwrap();
                self.model.jobs.clear();
            }
            Action::Expire(span) => {
                let now = self.queue.at().time_us + span;
                self.queue.end(&ExpiryTrigger::Until(now));
                for job in &mut self.model.jobs {
                    match job.at {
                        At::Delayed(until) if until <= now => job.at = At::Waiting,
                        At::Taken { until: Some(until), .. } if until <= now => job.give_back(None),
                        _ => {}
                    }
                }
            }
            Action::Gone(life) => {
                self.queue
                    .end(&ExpiryTrigger::Of(Owner { peer: self.queue.at().caller, life: *life }));
                let is_theirs =
                    |job: &&mut Plain| matches!(job.at, At::Taken { life: of, .. } if of == *life);
                self.model.jobs.iter_mut().filter(is_theirs).for_each(|job| job.give_back(None));
            }
            Action::Snapshot => {
                let copy = self.queue.restored();
                assert!(copy.state == self.queue.state);
                self.queue = copy;
            }
        }
    }

    fn compare(&self) {
        let (state, model) = (&self.queue.state, &self.model);
        assert_eq!(state.counts(), model.counts());
        assert_eq!(
            (state.len(), state.counts().waiting > 0),
            (model.jobs.len(), model.counts().waiting > 0)
        );
        let dead = model.jobs.iter().filter(|job| job.at == At::Dead).map(|job| job.id);
        assert_eq!(
            state.dead_letters().map(|(id, _)| id).collect::<Vec<_>>(),
            dead.collect::<Vec<_>>()
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn work_queue_matches_reference_model(actions in vec(actions(), 0..60)) {
        let mut twins = Twins {
            queue: CollectionReplica::new(),
            model: Model::default(),
            assignments: Vec::new(),
            next_assignment: 0,
        };
        for action in &actions {
            twins.run(action);
            twins.compare();
        }
    }

    #[test]
    fn arbitrary_commands_fail_without_changes(
        begin in vec(actions(), 0..20),
        commands in vec(vec(prop_oneof![0_u8..12, any::<u8>()], 0..9), 0..30),
    ) {
        let mut twins = Twins {
            queue: CollectionReplica::new(),
            model: Model::default(),
            assignments: Vec::new(),
            next_assignment: 0,
        };
        begin.iter().for_each(|action| twins.run(action));
        for command in &commands {
            twins.queue.try_run(command);
        }
    }
}
