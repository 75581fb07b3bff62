//! An elastic run: each side of a split must serve, and all must become one group again.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::FaultPlanExecutor;
use crate::faults::{
    elastic::{ElasticSpec, MemberTiming, ObjectKind, TokenEvent},
    history::RunHistory,
    options::MemberStorage,
    plan::{FaultRunPlan, FaultScenario, FaultStep},
    protocol::{HarnessRequest, HistoryEvent, now_us},
    verdict::RecoveryTimes,
};

/// The time for new members to become voters at the default timing.
const PROMOTION: Duration = Duration::from_secs(6);
/// The time between two comparisons of the final states.
const COMPARE_AGAIN: Duration = Duration::from_millis(100);
/// The number of comparisons after which members that still differ are a violation.
const COMPARISONS: usize = 50;

pub(super) struct ElasticExecutor<'a, 'b> {
    pub(super) base: &'a mut FaultPlanExecutor<'b>,
    pub(super) spec: ElasticSpec,
    pub(super) times: &'a mut RecoveryTimes,
}

impl ElasticExecutor<'_, '_> {
    pub(super) fn execute(&mut self, plan: &FaultRunPlan) -> Result<()> {
        if plan.scenarios.first().is_some_and(|(first, _)| *first != FaultScenario::FoundedApart) {
            self.found()?;
        }
        for (scenario, steps) in &plan.scenarios {
            let leader = self.base.cluster.history.tokens.leaders.get(&0).map_or(0, |it| it.0);
            let ranks = self.base.begin(*scenario, leader)?;
            let mut struck_us = now_us();
            for step in steps {
                if step.is_fault() {
                    struck_us = now_us();
                }
                self.step(step, &ranks)?;
                if matches!(step, FaultStep::RequireWrite(_)) {
                    self.times.served_us.push(now_us() - struck_us);
                }
            }
            let lifted_us = now_us();
            self.base.lift_faults()?;
            self.start_clients()?;
            let whole_us = self.require_one_group()?;
            self.times.healed_us.push(whole_us.saturating_sub(lifted_us));
        }
        self.finish()
    }

    fn found(&mut self) -> Result<()> {
        self.base.cluster.revive()?;
        // The only write that succeeds on a `Once` must fall into the first fault.
        if self.spec.object == ObjectKind::Once {
            self.require_one_leader()?;
        } else {
            self.start_clients()?;
            self.require_one_group()?;
        }
        if self.spec.timing == MemberTiming::Default {
            self.base.cluster.sleep(PROMOTION)?;
        }
        Ok(())
    }

    fn step(&mut self, step: &FaultStep, ranks: &[usize]) -> Result<()> {
        self.base.step(step, ranks)?;
        if let FaultStep::Kill(killed) = step {
            for node in killed.iter().map(|rank| ranks[*rank]) {
                self.record(node, TokenEvent::Follows(None))?;
                if self.base.spec.storage == MemberStorage::Memory {
                    self.record(node, TokenEvent::LostMemory)?;
                }
            }
        }
        if step.is_fault() || *step == FaultStep::Revive {
            self.start_clients()?;
        }
        Ok(())
    }

    fn record(&mut self, node: usize, event: TokenEvent) -> Result<()> {
        self.base.cluster.record(Some(node), HistoryEvent::Token(event))
    }

    fn start_clients(&mut self) -> Result<()> {
        self.base.cluster.request_all(HarnessRequest::StartClients)
    }

    /// Waits until all members are online under one leader, and returns the time since which they are.
    fn require_one_leader(&mut self) -> Result<u64> {
        let cluster = &mut self.base.cluster;
        cluster.wait(cluster.time_left(), |history| agreed_since_us(history).is_some())?;
        let leaders = &cluster.history.tokens.leaders;
        agreed_since_us(&cluster.history).ok_or_else(|| {
            anyhow::anyhow!("no common leader within the run's time limit: {leaders:?}")
        })
    }

    /// Like [`Self::require_one_leader`], and each member must then complete a write under that leader.
    /// So all of them have the earlier writes.
    fn require_one_group(&mut self) -> Result<u64> {
        loop {
            let (since_us, until_us) = (self.require_one_leader()?, now_us());
            self.base.cluster.require_service()?;
            if agreed_since_us(&self.base.cluster.history) == Some(since_us) {
                self.record(0, TokenEvent::Shared { until_us })?;
                return Ok(since_us);
            }
        }
    }

    /// Ends the workload, and collects the members' states until they are equal.
    fn finish(&mut self) -> Result<()> {
        self.base.stop_clients()?;
        let cluster = &mut self.base.cluster;
        for _ in 0..COMPARISONS {
            cluster.history.tokens.states.clear();
            ensure!(
                cluster.time_left() > COMPARE_AGAIN * 5,
                "no time is left to compare the states"
            );
            cluster.request_all(HarnessRequest::ReportState)?;
            let has_all = |it: &RunHistory| it.tokens.states.len() == it.members.len();
            ensure!(
                cluster.wait(cluster.time_left(), has_all)?,
                "a member did not report its state"
            );
            // The last reports of a replay follow its state.
            cluster.sleep(COMPARE_AGAIN)?;
            if cluster.history.tokens.are_states_equal() {
                break;
            }
        }
        Ok(())
    }
}

fn agreed_since_us(history: &RunHistory) -> Option<u64> {
    let leaders = &history.tokens.leaders;
    let (leader, _) = leaders.get(&0)?;
    let is_agreed =
        leaders.len() == history.members.len() && leaders.values().all(|it| it.0 == *leader);
    leaders.values().map(|(_, since_us)| *since_us).max().filter(|_| is_agreed)
}
