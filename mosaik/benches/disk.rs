//! Groups on disk: `cargo bench -p mosaik --bench disk [-- NAME] [--quick]`.
//!
//! Three members run in this process, on one runtime with two workers. Their directories are under
//! `target/`, since the system's temporary folder may be in memory.

#[allow(dead_code, reason = "shared with the bench of groups")]
mod cluster;
mod figures;
mod reopen;
#[cfg(feature = "macros")]
mod snapshot;

use std::{
    io::Write,
    thread,
    time::{Duration, Instant},
};

use cluster::{Cluster, Counter, load};
use figures::{Figures, Goal, Unit, median};
use tempfile::TempDir;

const SCRATCH: &str = env!("CARGO_TARGET_TMPDIR");

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() {
    reopen::child().await;
    let mut figures = Figures::from_args("disk");
    writes(&mut figures).await;
    encrypted_writes(&mut figures).await;
    reopen::all(&mut figures).await;
    #[cfg(feature = "macros")]
    snapshot::all(&mut figures).await;
    figures.finish();
}

fn directory() -> TempDir {
    tempfile::tempdir_in(SCRATCH).expect("a directory")
}

/// Commands of 64 bytes at the leader, beside the same group in memory.
async fn writes(figures: &mut Figures) {
    let root = directory();
    let disk = Cluster::<Counter>::found_on(cluster::nodes_in(3, Some(root.path())).await).await;
    let memory = Cluster::<Counter>::found(3).await;
    let ours = async |span| [load::commands(disk.leader(), span, 1, 64).await[1]; 3];
    let twins = async |span| {
        let (memory, fsync) = (load::commands(memory.leader(), span, 1, 64).await[1], fsync(span));
        [memory, fsync, memory + 2.5 * fsync]
    };
    let cases = [
        ("write/p50-to-memory", Unit::Seconds, Goal::None),
        ("write/p50-to-fsync", Unit::Seconds, Goal::None),
        ("write/p50-to-memory-and-2.5-fsyncs", Unit::Seconds, Goal::Ratio(1.0)),
    ];
    figures.compare_all(cases, ours, twins).await;
    for (in_flight, goal) in [(64, Goal::Ratio(0.4)), (1024, Goal::None)] {
        let ours = async |span| load::commands(disk.leader(), span, in_flight, 64).await[0];
        let twin = async |span| load::commands(memory.leader(), span, in_flight, 64).await[0];
        figures
            .compare(&format!("write/{in_flight}-in-flight"), Unit::PerSecond, goal, ours, twin)
            .await;
    }
}

/// Commands at the leader with a storage key, beside the same group without one.
async fn encrypted_writes(figures: &mut Figures) {
    let found = async |root: &TempDir, is_encrypted| {
        let nodes = cluster::nodes_with(3, Some(root.path()), is_encrypted).await;
        Cluster::<Counter>::found_on(nodes).await
    };
    let roots = [directory(), directory()];
    let (encrypted, plain) = (found(&roots[0], true).await, found(&roots[1], false).await);

    for (in_flight, bytes) in [(1, 64), (64, 64), (1024, 64), (64, 4096)] {
        let ours = async |span| load::commands(encrypted.leader(), span, in_flight, bytes).await[0];
        let twin = async |span| load::commands(plain.leader(), span, in_flight, bytes).await[0];
        let name = format!("encrypted/write/{in_flight}-of-{bytes}B");
        figures.compare(&name, Unit::PerSecond, Goal::Ratio(0.9), ours, twin).await;
    }
}

/// Returns the median time of a small append and its fsync, with three concurrent writers.
fn fsync(span: Duration) -> f64 {
    let writer = move || {
        let mut file = tempfile::NamedTempFile::new_in(SCRATCH).expect("a file");
        let (mut times, begun) = (Vec::new(), Instant::now());
        while begun.elapsed() < span {
            let start = Instant::now();
            file.write_all(&[7; 128]).and_then(|()| file.as_file().sync_data()).expect("synced");
            times.push(start.elapsed());
        }
        times
    };
    let writers = [writer; 3].map(thread::spawn);
    median(writers.into_iter().flat_map(|writer| writer.join().expect("a writer")).collect())
}
