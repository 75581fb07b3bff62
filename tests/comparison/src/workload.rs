//! The rows of the table.

use std::{fmt, path::PathBuf, time::Duration};

use crate::load::PATIENCE;

/// The size of each request, response and value.
pub const PAYLOAD: &[u8] = &[1; 64];

/// The result of each run of a case: a rate per second, or the seconds of a failover or of a write.
pub type Samples = Vec<f64>;

#[derive(Clone, Copy, PartialEq)]
pub enum Storage {
    Memory,
    /// A write is acknowledged after an fsync on a majority.
    Disk,
}

#[derive(Clone, Copy)]
pub enum Workload {
    /// One producer sends to one consumer at full speed.
    Stream {
        bytes: usize,
    },
    Calls {
        in_flight: usize,
    },
    /// Each caller overwrites a key of its own, in a store with three replicas.
    Writes {
        storage: Storage,
        in_flight: usize,
    },
    Reads {
        in_flight: usize,
        /// False for linearizable reads.
        is_weak: bool,
    },
    /// Writes on disk, each with a new key by which the store would detect a repetition.
    Once {
        in_flight: usize,
    },
    /// An item is in flight until it is on disk, and the one subscriber has acknowledged it.
    Topic {
        in_flight: usize,
    },
    /// An item is in flight until a worker has passed it on, and it is on disk, once.
    Pipeline {
        in_flight: usize,
    },
    /// Each caller takes and releases a lock of its own, on disk.
    Locks {
        in_flight: usize,
    },
    /// The slowest writes on disk, at a fixed rate and with a large state.
    Latency,
    /// Another workload, with a round trip of 1 ms between any two of its clients and servers.
    OverLink(&'static Self),
    /// The time from a SIGKILL of the leader to the first write through one of the two other members.
    Failover,
}

pub const WORKLOADS: [Workload; 29] = [
    Workload::Stream { bytes: 64 },
    Workload::Stream { bytes: 1 << 10 },
    Workload::Stream { bytes: 64 << 10 },
    Workload::Calls { in_flight: 1 },
    Workload::Calls { in_flight: 32 },
    Workload::Writes { storage: Storage::Memory, in_flight: 1 },
    Workload::Writes { storage: Storage::Memory, in_flight: 64 },
    Workload::Writes { storage: Storage::Memory, in_flight: 1024 },
    Workload::Writes { storage: Storage::Disk, in_flight: 1 },
    Workload::Writes { storage: Storage::Disk, in_flight: 64 },
    Workload::Writes { storage: Storage::Disk, in_flight: 1024 },
    Workload::Reads { in_flight: 1, is_weak: false },
    Workload::Reads { in_flight: 64, is_weak: false },
    Workload::Reads { in_flight: 1, is_weak: true },
    Workload::Reads { in_flight: 64, is_weak: true },
    Workload::Once { in_flight: 1 },
    Workload::Once { in_flight: 64 },
    Workload::Topic { in_flight: 1 },
    Workload::Topic { in_flight: 64 },
    Workload::Pipeline { in_flight: 1 },
    Workload::Pipeline { in_flight: 64 },
    Workload::Pipeline { in_flight: 1024 },
    Workload::Locks { in_flight: 1 },
    Workload::Locks { in_flight: 64 },
    Workload::Latency,
    Workload::OverLink(&Workload::Calls { in_flight: 1 }),
    Workload::OverLink(&Workload::Writes { storage: Storage::Memory, in_flight: 1 }),
    Workload::OverLink(&Workload::Writes { storage: Storage::Disk, in_flight: 1 }),
    Workload::Failover,
];

/// One cell of the table.
pub struct Case {
    pub workload: Workload,
    /// The duration of one run.
    pub span: Duration,
    /// An empty folder, which is removed afterwards.
    pub dir: PathBuf,
}

impl Workload {
    /// Formats the median, and half of the range as a share of it. For latencies, two percentiles.
    pub fn format(self, mut samples: Samples) -> String {
        samples.sort_by(f64::total_cmp);
        if let Self::Latency = self {
            let slowest = |one_in: usize| match samples[samples.len() - 1 - samples.len() / one_in]
            {
                seconds if seconds >= PATIENCE.as_secs_f64() => {
                    format!("over {} s", PATIENCE.as_secs())
                }
                seconds => format!("{:.1} ms", seconds * 1e3),
            };
            return format!("{} / {}", slowest(100), slowest(1000));
        }
        let median = samples[samples.len() / 2];
        let spread = 50.0 * (samples[samples.len() - 1] - samples[0]) / median;
        let median = match self {
            Self::Failover => format!("{median:.2} s"),
            _ if median >= 1e6 => format!("{:.2} M", median / 1e6),
            _ if median >= 1e5 => format!("{:.0} k", median / 1e3),
            _ if median >= 1e3 => format!("{:.1} k", median / 1e3),
            _ => format!("{median:.0}"),
        };
        format!("{median} ±{spread:.0}%")
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Stream { bytes: bytes @ ..1024 } => write!(f, "stream, {bytes} B"),
            Self::Stream { bytes } => write!(f, "stream, {} KiB", bytes / 1024),
            Self::Calls { in_flight } => write!(f, "calls, {in_flight} in flight"),
            Self::Writes { storage: Storage::Memory, in_flight } => {
                write!(f, "writes in memory, {in_flight} in flight")
            }
            Self::Writes { storage: Storage::Disk, in_flight } => {
                write!(f, "writes on disk, {in_flight} in flight")
            }
            Self::Reads { in_flight, is_weak } => write!(
                f,
                "{} reads, {in_flight} in flight",
                if is_weak { "weak" } else { "strong" }
            ),
            Self::Once { in_flight } => write!(f, "writes applied once, {in_flight} in flight"),
            Self::Topic { in_flight } => write!(f, "durable topic, {in_flight} in flight"),
            Self::Pipeline { in_flight } => write!(f, "pipeline, {in_flight} in flight"),
            Self::Locks { in_flight } => write!(f, "lock and release, {in_flight} in flight"),
            Self::Latency => f.write_str("p99 / p99.9 of a write, 500 a second, 100 MB"),
            Self::OverLink(workload) => write!(f, "1 ms link: {workload}"),
            Self::Failover => f.write_str("failover"),
        }
    }
}
