//! The memory cost of catching up a reader of a large map, measured in separate processes.

use std::{
    env, fmt,
    str::FromStr,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use mosaik_tests::{NodeProcess, secs};

use crate::map_node::SNAPSHOT_EVERY;

/// Bytes of a value.
const VALUE: u64 = 1_000;
const PATIENCE: Duration = secs(240);

/// Bytes that were resident beside the state itself, at most.
#[derive(Clone, Copy, Debug)]
pub struct Taken {
    /// The size of the encoded state.
    pub encoded: u64,
    /// At the member that made the snapshot, kept it and sent it.
    pub sender: u64,
    /// At the one that received it, made a state of it and freed it.
    pub receiver: u64,
}

/// Measures the transfer of a map of `megabytes` MB, and prints [`Taken`] and then the peaks. With a
/// `directory`, both nodes are on disk.
///
/// # Errors
/// When a process does not answer.
pub fn measure(name: &str, megabytes: u64, directory: Option<&str>) -> anyhow::Result<()> {
    let program = env::current_exe()?;
    let program = program.to_str().context("the program's path is text")?;
    let start = |role: &str| match directory {
        Some(root) => {
            NodeProcess::start(program, &[name, "map", "elastic", &format!("{root}/{role}")])
        }
        None => NodeProcess::start(program, &[name, "map", "elastic"]),
    };
    let mut sender = start("sender");
    request(&mut sender, "write")?;
    let count = megabytes * 1_000_000 / VALUE;
    request(&mut sender, &format!("fill {count} {VALUE}"))?;
    let (before, filled) = memory(&mut sender)?;
    // The last of these brings the snapshot about; the log before it is dropped.
    let mut version = String::new();
    for number in 0..SNAPSHOT_EVERY {
        version = request(&mut sender, &format!("insert {number}"))?;
    }
    let made = settled(&mut sender)?;
    let mut receiver = start("receiver");
    receiver.send_line(&format!("know {}", sender.ticket()));
    request(&mut receiver, "read")?;
    request(&mut receiver, &format!("reach {version}"))?;
    let (_, peak) = memory(&mut sender)?;
    // Keys are about as long as this; each entry has four bytes more.
    let encoded = count * (VALUE + count.to_string().len() as u64 + 4);
    let (state, receiver_peak) = freed(&mut receiver, encoded / 2)?;
    let (sender, receiver) = (peak.max(made).saturating_sub(before), receiver_peak - state);
    println!("{}", Taken { encoded, sender, receiver });
    let [state, sender, receiver] =
        [state, peak.max(made).max(filled), receiver_peak].map(|bytes| bytes / 1_000_000);
    println!("peaks: the sender {sender} MB, the receiver {receiver} MB; at rest {state} MB");
    Ok(())
}

/// Waits until the snapshot is there: a receiver that comes earlier gets an older one, and makes the
/// next by itself. Returns how many bytes were resident at most.
fn settled(node: &mut NodeProcess) -> anyhow::Result<u64> {
    /// The normal fluctuation of memory use without a snapshot.
    const STILL: u64 = 1 << 20;
    let (mut last, mut most) = memory(node)?;
    let (mut still, begun) = (0, Instant::now());
    while still < 10 {
        ensure!(begun.elapsed() < PATIENCE, "the sender does not come to rest");
        thread::sleep(Duration::from_millis(100));
        let (now, peak) = memory(node)?;
        still =
            if now.abs_diff(last) < STILL && peak.abs_diff(now) < STILL { still + 1 } else { 0 };
        (last, most) = (now, most.max(peak));
    }
    Ok(most)
}

/// Waits until the resident bytes are at least `bytes` below their peak. Returns both.
fn freed(node: &mut NodeProcess, bytes: u64) -> anyhow::Result<(u64, u64)> {
    let (mut most, begun) = (0, Instant::now());
    loop {
        let (now, peak) = memory(node)?;
        most = most.max(peak);
        if now + bytes <= most {
            // Memory may have been on its way back to the system.
            thread::sleep(Duration::from_millis(100));
            return Ok((now.min(memory(node)?.0), most));
        }

        ensure!(begun.elapsed() < PATIENCE, "the receiver does not free the snapshot");
        thread::sleep(Duration::from_millis(100));
    }
}

/// Sends a line and returns the response.
fn request(node: &mut NodeProcess, line: &str) -> anyhow::Result<String> {
    node.send_line(line);
    node.line_within(PATIENCE).with_context(|| format!("no answer to `{line}`"))
}

/// Returns the resident bytes, and their peak since the last request.
fn memory(node: &mut NodeProcess) -> anyhow::Result<(u64, u64)> {
    let answer = request(node, "memory")?;
    let (now, peak) = answer.split_once(' ').context("two numbers")?;
    Ok((now.parse()?, peak.parse()?))
}

impl fmt::Display for Taken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { encoded, sender, receiver } = *self;
        let times = |bytes: u64| bytes as f64 / encoded as f64;
        write!(
            f,
            "{encoded} bytes encoded, {sender} taken by the sender ({:.2} times), {receiver} by the \
             receiver ({:.2} times)",
            times(sender),
            times(receiver),
        )
    }
}

impl FromStr for Taken {
    type Err = anyhow::Error;

    fn from_str(line: &str) -> anyhow::Result<Self> {
        let numbers: Vec<u64> = line.split(' ').filter_map(|word| word.parse().ok()).collect();
        let [encoded, sender, receiver] = numbers[..] else { anyhow::bail!("`{line}`") };
        Ok(Self { encoded, sender, receiver })
    }
}
