//! The clients in a member's process.

use std::{fmt::Debug, time::Duration};

use mosaik::{
    Group,
    collections::{self, Map},
    groups::{Client, CommandError, Consistency, QueryError},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{sync::watch, time::sleep};

use super::{
    machine::{ObjectCommand, ObjectMachine},
    report,
};
use crate::faults::{
    checker::OperationResult,
    model::{GROUP_KEY, ObjectAction, ObjectState, WorkloadKind},
    protocol::{HistoryEvent, MemberProcessSpec, now_us},
};

/// The longest pause between two operations of a client, for each node of the run.
pub const PAUSE_PER_NODE_MS: u64 = 10;

/// Performs one operation at a time, and reports its invocation and its result.
#[derive(Clone)]
pub struct WorkloadClient {
    pub id: u64,
    pub spec: MemberProcessSpec,
    pub workload: WorkloadKind,
    pub group: Group<ObjectMachine>,
    /// If it is there, operations go through it, and writes have a key.
    pub remote: Option<Client<ObjectMachine>>,
    pub map: Option<Map<u8, i64>>,
}

impl WorkloadClient {
    /// Only writes or only reads, so that reads continue while writes wait for a quorum.
    pub async fn run(self, writes: bool, stop: watch::Receiver<bool>) {
        let mut rng = StdRng::seed_from_u64(self.spec.run.seed.rotate_left(16) ^ self.id);
        let (workload, mut latest) = (self.workload, ObjectState::default());
        while !*stop.borrow() {
            let key =
                if rng.random_bool(0.3) { GROUP_KEY } else { rng.random_range(0..workload.keys()) };
            let action =
                if writes { workload.write(key, latest, &mut rng) } else { ObjectAction::Read };
            if let OperationResult::Found(state) = self.perform(key, action).await {
                latest = state.after(action);
            }
            let pause_ms = rng.random_range(0..PAUSE_PER_NODE_MS * self.spec.nodes as u64);
            sleep(Duration::from_millis(pause_ms)).await;
        }
    }

    /// Reads every object from this member's replica, once that is online and up to date.
    pub async fn read_all(&self) -> Vec<ObjectState> {
        let mut states = Vec::new();
        for key in 0..self.workload.keys() {
            states.push(loop {
                self.group.when().online().await;
                if let OperationResult::Found(state) = self.perform(key, ObjectAction::Read).await {
                    break state;
                }
            });
        }
        states
    }

    async fn perform(&self, key: u8, action: ObjectAction) -> OperationResult {
        report(self.spec.node, HistoryEvent::Invoked { client: self.id, key, action });
        let result = match (&self.map, &self.remote) {
            (Some(map), _) if key != GROUP_KEY => self.call_map(map, key, action).await,
            (_, Some(remote)) if action != ObjectAction::Read => {
                self.execute_once(remote, action).await
            }
            _ if action == ObjectAction::Read => self.query().await,
            _ => self.execute(ObjectCommand::Act(action)).await,
        };
        report(self.spec.node, HistoryEvent::Returned { client: self.id, result });
        result
    }

    async fn query(&self) -> OperationResult {
        let state = match &self.remote {
            Some(remote) if self.id % 4 < 2 => remote.query(()).await,
            _ => self.group.query((), Consistency::Strong).await.map(|state| *state),
        };
        match state {
            Ok(state) => OperationResult::Found(state),
            Err(QueryError::Offline(..)) => OperationResult::Refused,
            Err(error) => self.unexpected(error),
        }
    }

    /// Repeats a write as a new call until it has a response, and some once more through the member.
    async fn execute_once(
        &self,
        remote: &Client<ObjectMachine>,
        action: ObjectAction,
    ) -> OperationResult {
        let (key, command) = ((self.id, now_us()), ObjectCommand::Act(action));
        let mut response = remote.execute_once(key, command.clone()).await;
        if key.1 % 4 == 0 {
            response = self.group.execute_once(key, command.clone()).await;
        }
        loop {
            response = match response {
                Ok(state) => return OperationResult::Found(*state),
                Err(
                    CommandError::Timeout(_)
                    | CommandError::Offline(..)
                    | CommandError::Lagging { .. },
                ) => remote.execute_once(key, command.clone()).await,
                Err(error) => return self.unexpected(error),
            };
        }
    }

    pub async fn execute(&self, command: ObjectCommand) -> OperationResult {
        let mut response = self.group.execute(command).await.map(|committed| *committed);
        loop {
            response = match response {
                Ok(state) => return OperationResult::Found(state),
                Err(CommandError::Timeout(pending)) => pending.retry().await.map(|it| it[0]),
                Err(CommandError::Offline(..)) => return OperationResult::Refused,
                Err(CommandError::Lagging { .. }) => return OperationResult::Committed,
                // Also `Lost`: no run is long enough for a client session to expire.
                Err(error) => return self.unexpected(error),
            };
        }
    }

    async fn call_map(&self, map: &Map<u8, i64>, key: u8, action: ObjectAction) -> OperationResult {
        match action {
            ObjectAction::Insert(value) => {
                self.map_result(map.insert_and_get(key, value).await.map(|(_, old)| old))
            }
            ObjectAction::Remove => {
                self.map_result(map.remove_and_get(&key).await.map(|(_, old)| old))
            }
            // A collection reads locally. A write without effect brings the replica up to date.
            _ => self.map_result(map.remove(&GROUP_KEY).await.map(|_| map.get(&key))),
        }
    }

    fn map_result<T>(&self, result: Result<Option<i64>, collections::Error<T>>) -> OperationResult {
        match result {
            Ok(value) => OperationResult::Found(ObjectState::of_entry(value)),
            Err(collections::Error::Offline(..)) => OperationResult::Refused,
            Err(collections::Error::Timeout(_) | collections::Error::Lagging(_)) => {
                OperationResult::Unknown
            }
            Err(error) => self.unexpected(error),
        }
    }

    fn unexpected(&self, error: impl Debug) -> OperationResult {
        report(self.spec.node, HistoryEvent::Violation(format!("a call failed with {error:?}")));
        OperationResult::Unknown
    }
}
