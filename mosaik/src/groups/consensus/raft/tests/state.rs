//! What the clusters replicate: a sum, and the hash of everything that it was made of.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::{BufMut, BytesMut};
use futures::{FutureExt, future::BoxFuture};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{
    groups::{
        consensus::raft::{ReplicatedState, SnapshotSource, StateError},
        replica::{
            machine::MachinePanic,
            state::{LogPayload, Step},
        },
        types::index::{Index, Term},
    },
    system::memory::MemoryReport,
    util::{blob::BlobSlice, state_writer::StateWriter},
};

/// What a member's state is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Counter {
    pub(super) index: u64,
    pub(super) sum: u64,
    /// Depends on the order of everything.
    pub(super) hash: u64,
    /// What makes a snapshot large.
    pub(super) ballast: Vec<u8>,
    pub(super) skipped: Option<u64>,
    #[serde(skip)]
    pub(super) restored: u32,
    #[serde(skip)]
    pub(super) rebuilt: u32,
}

/// Read by the test, written by the node.
#[derive(Clone, Debug, Default)]
pub(super) struct Sums(pub(super) Arc<Mutex<Counter>>, pub(super) Arc<Mutex<SumsMemory>>);

#[derive(Debug, Default)]
pub(super) struct SumsMemory {
    pub(super) report: Option<MemoryReport>,
    /// The next item waits until this is cancelled.
    pub(super) shortage: Option<CancellationToken>,
    /// For each snapshot, the time from freezing the state to encoding it.
    pub(super) frozen_times: Vec<Duration>,
}

struct FrozenCounter {
    counter: Counter,
    since: Instant,
    memory: Arc<Mutex<SumsMemory>>,
}

/// A command with this value cannot be applied, unless it is skipped.
const POISON: u64 = u64::MAX;

/// An item of commands that add up.
pub(super) fn adding(values: &[u64]) -> LogPayload {
    let mut out = BytesMut::new();
    out.put_u8(0);
    out.put_u32_le(values.len() as u32);
    out.put_u64_le(0);
    values.iter().for_each(|value| out.put_u64_le(*value));
    LogPayload(out.freeze())
}

pub(super) fn poison() -> LogPayload {
    adding(&[POISON])
}

impl Sums {
    pub(super) fn get(&self) -> Counter {
        self.0.lock().unwrap().clone()
    }
}

impl Counter {
    fn apply(&mut self, item: &LogPayload) -> Step {
        // What follows the values is there for its size.
        for value in item.0[13..].chunks(8).take(item.commands() as usize) {
            self.index += 1;
            let value = u64::from_le_bytes(value.try_into().unwrap());
            if value == POISON && self.skipped != Some(self.index) {
                return Step::Rebuild(MachinePanic {
                    index: Index(self.index),
                    message: String::new(),
                });
            }
            if value != POISON {
                self.sum = self.sum.wrapping_add(value);
                self.hash = self.hash.rotate_left(7) ^ value.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            }
        }
        Step::Done
    }
}

impl ReplicatedState for Sums {
    fn memory(&self) -> Option<MemoryReport> {
        self.1.lock().unwrap().report
    }

    fn wait_for_memory(&mut self) -> Option<BoxFuture<'static, ()>> {
        Some(self.1.lock().unwrap().shortage.take()?.cancelled_owned().boxed())
    }

    fn apply(&mut self, _: Term, item: &LogPayload) -> Step {
        self.0.lock().unwrap().apply(item)
    }

    fn publish(&mut self) {}

    fn freeze(&self) -> Box<dyn SnapshotSource> {
        Box::new(FrozenCounter {
            counter: self.get(),
            since: Instant::now(),
            memory: self.1.clone(),
        })
    }

    fn restore(&mut self, bytes: BlobSlice<'_>) -> Result<(), StateError> {
        let mut state = self.0.lock().unwrap();
        let restored = state.restored + 1;
        *state = decode(bytes)?;
        state.restored = restored;
        Ok(())
    }

    fn rebuild(
        &mut self,
        panicked: MachinePanic,
        snapshot: Option<BlobSlice<'_>>,
        items: &[(Term, LogPayload)],
    ) -> Result<(), StateError> {
        let mut state = self.0.lock().unwrap();
        let (skipped, rebuilt) = (Some(panicked.index.0), state.rebuilt + 1);
        *state = match snapshot {
            Some(bytes) => decode(bytes)?,
            None => Counter::default(),
        };
        (state.skipped, state.rebuilt) = (skipped, rebuilt);
        for (_, item) in items {
            assert_eq!(state.apply(item), Step::Done);
        }
        Ok(())
    }

    fn index(&self) -> Index {
        Index(self.0.lock().unwrap().index)
    }
}

impl SnapshotSource for FrozenCounter {
    fn encode(self: Box<Self>, out: &mut dyn StateWriter) -> Result<(), StateError> {
        self.memory.lock().unwrap().frozen_times.push(self.since.elapsed());
        Box::new(self.counter).encode(out)
    }
}

impl SnapshotSource for Counter {
    fn encode(self: Box<Self>, out: &mut dyn StateWriter) -> Result<(), StateError> {
        out.put_divisible(&postcard::to_vec(&*self).unwrap());
        Ok(())
    }
}

fn decode(bytes: BlobSlice<'_>) -> Result<Counter, StateError> {
    let bytes = bytes.to_cow().map_err(|error| StateError(error.to_string()))?;
    postcard::from_bytes(&bytes).map_err(|error| StateError(error.to_string()))
}
