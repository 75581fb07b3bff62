//! The rows of the table.

use std::{fmt, path::PathBuf, time::Duration};

use crate::{load::PATIENCE, usage::Usage};

/// The size of each request, response and value.
pub const PAYLOAD: &[u8] = &[1; 64];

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
    /// A stream of 64 B through `SinkExt::send`, which flushes each item. Only for mosaik.
    SinkStream,
    /// A stream of structs with 1 KiB in a `Vec<u8>`, which both ends own. Only for mosaik.
    VecStream,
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
    /// The same, with a snapshot every 20,000 writes. Only for mosaik.
    LatencyWithSnapshot,
    /// Another workload, with a round trip of 1 ms between any two of its clients and servers.
    OverLink(&'static Self),
    /// The time from a SIGKILL of the leader to the first write through one of the two other members.
    Failover,
}

pub const WORKLOADS: [Workload; 32] = [
    Workload::Stream { bytes: 64 },
    Workload::SinkStream,
    Workload::Stream { bytes: 1 << 10 },
    Workload::VecStream,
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
    Workload::LatencyWithSnapshot,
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

/// The results of a case.
pub enum Samples {
    /// The operations per second of each run, and the mean cost of one operation.
    Rates { rates: Vec<f64>, cost: Usage },
    /// The seconds of each write.
    Latencies(Vec<f64>),
    /// The seconds of each failover.
    Outages(Vec<f64>),
}

impl Samples {
    pub fn format(self, shows_switches: bool) -> String {
        match self {
            Self::Rates { rates, cost } => {
                let rate = format_median(rates, format_rate);
                let mut text = format!("{rate}, {} µs", format_cost(cost.cpu_micros));
                if shows_switches {
                    text += &format!(", {} switches", format_cost(cost.switches));
                }
                text
            }
            Self::Latencies(mut seconds) => {
                seconds.sort_by(|a, b| b.total_cmp(a));
                let slowest = |one_in: usize| format_latency(seconds[seconds.len() / one_in]);
                format!("{} / {}", slowest(100), slowest(1000))
            }
            Self::Outages(seconds) => format_median(seconds, |median| format!("{median:.2} s")),
        }
    }
}

/// Formats the median, and half of the range as a share of it.
fn format_median(mut values: Vec<f64>, format: fn(f64) -> String) -> String {
    values.sort_by(f64::total_cmp);
    let median = values[values.len() / 2];
    let spread = 50.0 * (values[values.len() - 1] - values[0]) / median;
    format!("{} ±{spread:.0}%", format(median))
}

fn format_rate(rate: f64) -> String {
    match rate {
        1e6.. => format!("{:.2} M", rate / 1e6),
        1e5.. => format!("{:.0} k", rate / 1e3),
        1e3.. => format!("{:.1} k", rate / 1e3),
        _ => format!("{rate:.0}"),
    }
}

/// Formats at least three significant digits, with at most four decimals.
fn format_cost(cost: f64) -> String {
    let decimals = (2.0 - cost.log10().floor()).clamp(0.0, 4.0) as usize;
    format!("{cost:.decimals$}")
}

fn format_latency(seconds: f64) -> String {
    if seconds >= PATIENCE.as_secs_f64() {
        return format!("over {} s", PATIENCE.as_secs());
    }
    format!("{:.1} ms", seconds * 1e3)
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Stream { bytes: bytes @ ..1024 } => write!(f, "stream, {bytes} B"),
            Self::Stream { bytes } => write!(f, "stream, {} KiB", bytes / 1024),
            Self::SinkStream => f.write_str("stream, 64 B, as a sink"),
            Self::VecStream => f.write_str("stream, 1 KiB in a Vec<u8>"),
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
            Self::LatencyWithSnapshot => write!(f, "{}, with a snapshot", Self::Latency),
            Self::OverLink(workload) => write!(f, "1 ms link: {workload}"),
            Self::Failover => f.write_str("failover"),
        }
    }
}
