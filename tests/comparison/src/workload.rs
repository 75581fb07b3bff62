//! The rows of the table.

use std::{fmt, path::PathBuf, time::Duration};

/// The size of each request, response and value.
pub const PAYLOAD: &[u8] = &[1; 64];

/// The result of each run of a case: a rate per second, or for a failover its seconds.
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
    },
    /// The time from a SIGKILL of the leader to the first write through one of the two other members.
    Failover,
}

pub const WORKLOADS: [Workload; 14] = [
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
    Workload::Reads { in_flight: 1 },
    Workload::Reads { in_flight: 64 },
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
    /// Formats the median, and half of the range as a share of it.
    pub fn format(self, mut samples: Samples) -> String {
        samples.sort_by(f64::total_cmp);
        let median = samples[samples.len() / 2];
        let spread = 50.0 * (samples[samples.len() - 1] - samples[0]) / median;
        let median = match self {
            Self::Failover => format!("{median:.2} s"),
            _ if median >= 1e6 => format!("{:.2} M", median / 1e6),
            _ if median >= 1e5 => format!("{:.0} k", median / 1e3),
            _ => format!("{:.1} k", median / 1e3),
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
            Self::Reads { in_flight } => write!(f, "reads, {in_flight} in flight"),
            Self::Failover => f.write_str("failover"),
        }
    }
}
