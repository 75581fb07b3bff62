//! The state machine of the tests of groups.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mosaik::{
    Bytes, Group, UniqueId,
    groups::{
        ApplyContext, CommandError, LeadershipPreference, StateMachine, decode_state, encode_state,
    },
    primitives::encoding::{DecodeError, EncodeError},
};

/// A command that makes the machine panic.
pub const PANIC: u64 = u64::MAX;

/// A state machine that sums numbers and records their order. It can be configured to differ from
/// the machine of other members.
#[derive(Clone, Debug)]
pub struct Counter {
    /// The sum so far.
    pub total: u64,
    /// The added numbers, in order.
    pub numbers: Vec<u64>,
    /// The machine's name.
    pub name: &'static str,
    /// The version of its behaviour.
    pub version: u32,
    /// An offset added with every command, to simulate a diverging machine.
    pub error: u64,
    /// Set from outside, each command makes it panic on this member.
    pub fragile: Arc<AtomicBool>,
    /// The member's leadership preference.
    pub preference: LeadershipPreference,
}

impl Default for Counter {
    fn default() -> Self {
        Self {
            total: 0,
            numbers: Vec::new(),
            name: "tests.counter",
            version: 0,
            error: 0,
            fragile: Arc::default(),
            preference: LeadershipPreference::Normal,
        }
    }
}

impl Counter {
    /// One that never leads and does not vote.
    #[must_use]
    pub fn observer() -> Self {
        Self { preference: LeadershipPreference::Observer, ..Self::default() }
    }
}

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;
    type Query = ();
    type QueryResult = u64;

    fn signature(&self) -> UniqueId {
        self.name.into()
    }

    fn version(&self) -> u32 {
        self.version
    }

    fn apply(&mut self, by: u64, _: &ApplyContext) -> u64 {
        assert_ne!(by, PANIC, "on purpose");
        assert!(!self.fragile.load(Ordering::Relaxed), "on purpose");
        self.total += by + self.error;
        self.numbers.push(by);
        self.total
    }

    fn query(&self, (): ()) -> u64 {
        self.total
    }

    fn snapshot(&self) -> Result<Bytes, EncodeError> {
        encode_state(&(self.total, &self.numbers))
    }

    fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (total, numbers) = decode_state(bytes)?;
        Ok(Self { total, numbers, ..Self::default() })
    }

    fn leadership_preference(&self) -> LeadershipPreference {
        self.preference
    }
}

/// Executes a command until it is answered: through elections, and while the group is offline.
///
/// # Errors
/// When the command can never be carried out.
pub async fn execute_with_retry<M>(group: &Group<M>, number: u64) -> Result<u64, CommandError<M>>
where
    M: StateMachine<Command = u64, Response = u64>,
{
    let mut answer = group.execute(number).await.map(|committed| *committed);
    loop {
        answer = match answer {
            Err(CommandError::Timeout(pending)) => {
                pending.retry().await.map(|committed| committed[0])
            }
            Err(CommandError::Offline(..)) => {
                tokio::time::sleep(Duration::from_millis(20)).await;
                group.execute(number).await.map(|committed| *committed)
            }
            other => return other,
        };
    }
}
