//! The messages between the harness's processes: JSON, in the environment or in lines on pipes.

use std::{path::PathBuf, time::Duration};

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use super::{
    checker::OperationResult,
    elastic::{ElasticSpec, MemberTiming, TokenEvent},
    model::{ObjectAction, ObjectState, WorkloadKind},
    options::{InjectedBug, MemberStorage},
    plan::{FaultRunPlan, FaultScenario},
    rollout::RolloutPlan,
    services::ServiceEvent,
};
use crate::{Carrier, scaled, secs};

/// The environment variable with a child process's [`HarnessRole`].
pub const ROLE: &str = "FAULTS_ROLE";

#[derive(Debug, Serialize, Deserialize)]
pub enum HarnessRole {
    Proof(FaultRunSpec),
    Run(FaultRunSpec),
    Member(MemberProcessSpec),
    Rollout(RolloutPlan),
    RolloutNode,
    /// A node of a rollout that is no member. `tests/released.sh` knows this name.
    RolloutGuest,
    /// A node of a rollout in which the types change.
    VersionedNode,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FaultRunSpec {
    pub seed: u64,
    pub workload: RunWorkload,
    pub storage: MemberStorage,
    pub carrier: Carrier,
    /// The only scenario of an elastic run, if the seed does not choose them.
    pub scenario: Option<FaultScenario>,
    /// The number of members of an elastic run, if the seed does not choose it.
    pub nodes: Option<u8>,
    pub inject: Option<InjectedBug>,
    /// The directory for the run's history, logs and data.
    pub dir: PathBuf,
}

impl FaultRunSpec {
    pub fn plan(&self) -> FaultRunPlan {
        match self.workload {
            RunWorkload::Strict(_) => FaultRunPlan::strict(self.seed, self.storage),
            RunWorkload::Elastic(_) => {
                FaultRunPlan::elastic(self.seed, self.storage, self.scenario, self.nodes)
            }
        }
    }

    /// Returns the longest time that the run takes, with its setup and its checks.
    pub fn limit(&self) -> Duration {
        scaled(secs(match self.workload {
            RunWorkload::Strict(WorkloadKind::Services) => 30,
            RunWorkload::Strict(_) => 15,
            RunWorkload::Elastic(ElasticSpec { timing: MemberTiming::Fast, .. }) => 45,
            RunWorkload::Elastic(ElasticSpec { timing: MemberTiming::Default, .. }) => 240,
        }))
    }
}

/// The quorum of a run's group, and what its clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunWorkload {
    Strict(WorkloadKind),
    Elastic(ElasticSpec),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MemberProcessSpec {
    pub run: FaultRunSpec,
    pub node: usize,
    pub nodes: usize,
    /// The number of this process among all that the run has started.
    pub process: u64,
}

/// A request of the run to a member.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum HarnessRequest {
    /// Log enough bytes that a member which misses them needs a snapshot.
    FillLog,
    /// Start the clients of an elastic run, unless they are running.
    StartClients,
    /// Let the clients finish their operations, and begin no more.
    StopClients,
    /// Read every object, then report the local replica.
    ReportState,
}

/// One line of a history.
#[derive(Debug, Serialize, Deserialize)]
pub struct HistoryLine {
    pub at_us: u64,
    /// The reporting member; `None` for the harness.
    pub node: Option<usize>,
    pub event: HistoryEvent,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum HistoryEvent {
    /// The harness takes a step of its plan.
    Step(String),
    /// The member's node is running, and begins to look for the group.
    Started,
    /// A client begins an operation. It has at most one at a time.
    Invoked { client: u64, key: u8, action: ObjectAction },
    /// A client's operation has ended.
    Returned { client: u64, result: OperationResult },
    /// The member leads. The fencing token identifies the incarnation and the term.
    Leads { token: u64 },
    /// The group has removed the member that this node was before its restart.
    Replaced(usize),
    /// The member has carried out `FillLog`.
    LogFilled,
    /// The member has carried out `StopClients`.
    ClientsStopped,
    /// The member is online, and its replica has these objects.
    State(Vec<ObjectState>),
    /// An event of an elastic run.
    Token(TokenEvent),
    /// An event of the workload `services`.
    Service(ServiceEvent),
    /// A panic, an exit, or an event or error that the group must not produce.
    Violation(String),
}

/// Returns the time on the monotonic clock, which all processes of the machine share.
pub fn now_us() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec.unsigned_abs() * 1_000_000 + now.tv_nsec as u64 / 1_000
}
