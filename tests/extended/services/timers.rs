//! Methods with `#[timer]`.

use std::{collections::BTreeSet, time::Duration};

use mosaik::jiff::{SignedDuration, Timestamp};
use mosaik::{
    Network,
    groups::{ApplyContext, GroupKey},
    testing::assert_no_divergence,
};
use tokio::time::sleep;

use super::{found, key, pass, position, within};

#[mosaik::group_state("tests.alarms", quorum = 3, snapshot_every = 10)]
#[derive(Clone, Default)]
struct Alarms {
    deadlines: BTreeSet<Timestamp>,
    /// The lateness of each run, in milliseconds.
    rung: Vec<i64>,
}

#[mosaik::group_state]
impl Alarms {
    pub fn set(&mut self, seconds: i64, ctx: &ApplyContext) {
        self.deadlines.insert(ctx.timestamp() + SignedDuration::from_secs(seconds));
    }

    pub fn rung(&self) -> Vec<i64> {
        self.rung.clone()
    }

    #[timer(at = self.deadlines.first().copied())]
    fn ring(&mut self, ctx: &ApplyContext) {
        let deadline = self.deadlines.pop_first().unwrap();
        self.rung.push(ctx.timestamp().duration_since(deadline).as_millis() as i64);
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn timer_runs_once_for_each_deadline_and_never_early(nodes: [Network; 3]) {
    let members = found(&nodes, |node| Alarms::join(node, key())).await;
    for seconds in [2, 1, 10] {
        within(members[1].set(seconds)).await.unwrap();
    }
    pass(3).await;
    let rung = within(members[0].rung()).await.unwrap();
    assert!(rung.len() == 2 && rung.iter().all(|late| (0..5).contains(late)), "{rung:?}");
    // Neither a caller nor the passing time makes it run, or logs anything.
    let committed =
        within(members[0].execute(AlarmsCommand::__TimerRing {})).await.unwrap().index();
    pass(3).await;
    assert_eq!(members[0].committed(), committed);

    let leader = position(&nodes, members[0].leader());
    let survivor = &members[(leader + 1) % 3];
    (0..3).for_each(|node| nodes.set_clock_behind(node, Duration::from_secs(2)));
    nodes.crash(leader);
    pass(5).await;
    assert_eq!(within(survivor.rung()).await.unwrap().len(), 2);
    pass(5).await;
    let rung = within(survivor.rung()).await.unwrap();
    assert!(rung.len() == 3 && rung[2] >= 0, "{rung:?}");
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn deadline_that_passes_during_an_outage_runs_late(mut nodes: [Network; 3]) {
    let members = found(&nodes, |node| Alarms::join(node, key())).await;
    within(members[0].set(5)).await.unwrap();
    (0..3).for_each(|node| nodes.crash(node));
    pass(30).await;
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let members = found(&nodes, |node| Alarms::join(node, key())).await;
    pass(1).await;
    let rung = within(members[0].rung()).await.unwrap();
    assert!(rung.len() == 1 && rung[0] >= 25_000, "{rung:?}");
}

#[mosaik::group_state("tests.ticks", quorum = 3, snapshot_every = 2)]
#[derive(Clone, Default)]
struct Ticks {
    /// The number of the period of each run.
    periods: Vec<i64>,
    mark: u8,
}

#[mosaik::group_state]
impl Ticks {
    pub fn mark(&mut self) {
        self.mark = 7;
    }

    #[timer(every = "10s")]
    fn tick(&mut self, ctx: &ApplyContext) {
        self.periods.push(ctx.timestamp().as_second() / 10);
    }
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn periodic_timer_runs_once_a_period_and_missed_ones_become_one(mut nodes: [Network; 3]) {
    let members = found(&nodes, |node| Ticks::join(node, key())).await;
    for _ in 0..10 {
        pass(4).await;
        within(members[position(&nodes, members[0].leader())].step_down()).await.unwrap();
    }
    let periods = members[0].read(|ticks| ticks.periods.clone());
    assert!(periods.len() >= 4 && periods.windows(2).all(|it| it[0] + 1 == it[1]), "{periods:?}");
    assert_no_divergence(&nodes).await;

    (0..3).for_each(|node| nodes.crash(node));
    pass(100).await;
    for node in 0..3 {
        nodes.restart(node).await;
    }
    let members = found(&nodes, |node| Ticks::join(node, key())).await;
    pass(1).await;
    let later = members[0].read(|ticks| ticks.periods[periods.len()..].to_vec());
    assert!((1..=3).contains(&later.len()) && later.is_sorted_by(|a, b| a < b), "{later:?}");
    assert!(later[later.len() - 1] >= periods[periods.len() - 1] + 10, "{later:?}");
}

#[mosaik::network_test(sim, seed = 1)]
async fn timer_does_not_keep_a_backup_from_being_restored(nodes: [Network; 3]) {
    let members = found(&nodes, |node| Ticks::join(node, key())).await;
    within(members[0].mark()).await.unwrap();
    let mut backup = Vec::new();
    within(members[0].backup(&mut backup)).await.unwrap();
    let new = found(&nodes, |node| Ticks::join(node, GroupKey::from_secret("new"))).await;
    pass(25).await;
    assert!(new[0].read(|ticks| ticks.periods.len()) >= 2);
    within(new[0].restore(&backup[..])).await.unwrap();
    pass(1).await;
    // The periods that the backup has missed become one at once.
    let (mark, periods) = new[0].read(|ticks| (ticks.mark, ticks.periods.clone()));
    assert!(mark == 7 && periods.last() >= Some(&(periods[0] + 2)), "{periods:?}");
}

#[mosaik::group_state("tests.stuck", quorum = elastic)]
#[derive(Clone, Default)]
struct Stuck {
    runs: u64,
}

#[mosaik::group_state]
impl Stuck {
    pub fn reset(&mut self) {
        self.runs = 0;
    }

    #[timer(at = Some(Timestamp::UNIX_EPOCH))]
    fn stay_due(&mut self) {
        self.runs += 1;
    }

    #[timer(at = Some(Timestamp::UNIX_EPOCH))]
    fn fail(&mut self) {
        self.runs += 1000;
        panic!("on purpose");
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn timer_that_stays_due_or_panics_is_slowed_down(nodes: [Network; 1]) {
    let stuck = Stuck::join(&nodes[0], key());
    within(stuck.when().online()).await;
    pass(5).await;
    within(stuck.reset()).await.unwrap();
    sleep(Duration::from_millis(10_500)).await;
    let runs = stuck.read(|stuck| stuck.runs);
    assert!((10..=11).contains(&runs), "{runs}");
}

#[mosaik::network_test(sim, seed = 1)]
async fn timer_that_works_through_equal_deadlines_is_not_slowed_down(nodes: [Network; 1]) {
    #[mosaik::group_state("tests.reminders", quorum = 1)]
    #[derive(Clone, Default)]
    struct Reminders(Vec<Timestamp>);

    #[mosaik::group_state]
    impl Reminders {
        pub fn plan(&mut self, ctx: &ApplyContext) {
            self.0 = vec![ctx.timestamp(); 10_000];
        }

        #[timer(at = self.0.last().copied())]
        fn send(&mut self) {
            self.0.truncate(self.0.len() - 10);
        }
    }

    let reminders = Reminders::join(&nodes[0], key());
    within(reminders.when().online()).await;
    reminders.plan().await.unwrap();
    pass(2).await;
    assert_eq!(reminders.read(|it| it.0.len()), 0);
}
