//! Groups: `cargo bench -p mosaik --bench groups [-- NAME] [--quick]`.
//!
//! All members are in this process, on one runtime with two workers, and talk over loopback; only
//! where a leader is killed each node has a runtime or a process of its own. Callers are tasks that make
//! one call after the other.

mod cluster;
mod figures;
mod raw;

use cluster::{Cluster, Counter, heartbeats, herd, idle, life, load};
use figures::{Figures, Goal, Unit};
use mosaik::groups::Consistency;

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() {
    if let Some(code) = idle::child() {
        return println!("{}", code.await);
    }
    if std::env::args().any(|it| it == herd::CHILD) {
        return herd::child().await;
    }
    let mut figures = Figures::from_args("groups");
    latencies(&mut figures).await;
    load::all_commands(&mut figures).await;
    load::forwarded(&mut figures).await;
    load::all_reads(&mut figures).await;
    #[cfg(feature = "macros")]
    cluster::services::all(&mut figures).await;
    #[cfg(feature = "macros")]
    cluster::large::all(&mut figures).await;
    #[cfg(feature = "macros")]
    cluster::keys::all(&mut figures).await;
    life::all_online(&mut figures).await;
    life::all_failovers(&mut figures).await;
    life::false_elections(&mut figures).await;
    life::snapshot(&mut figures).await;
    heartbeats::all(&mut figures).await;
    idle::all(&mut figures).await;
    herd::all(&mut figures).await;
    figures.finish();
}

/// One write or strong read at a time in a group of three. The twin is a [`raw::round_trip`], so the
/// ratios count round trips.
async fn latencies(figures: &mut Figures) {
    let cases = [
        ("write", "leader", 2.5),
        ("write", "follower", 3.5),
        ("read", "leader", 1.3),
        ("read", "follower", 2.3),
    ];
    let other = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime");
    for (call, from, goal) in cases {
        let name = format!("latency/{call}-{from}");
        if !figures.wants(&name) {
            continue;
        }
        let cluster = Cluster::<Counter>::found(3).await;
        let group = if from == "leader" { cluster.leader() } else { cluster.follower() };
        let ours = async |span| match call {
            "write" => load::commands(group, span, 1, 64).await[1],
            _ => load::queries(group, span, 1, Consistency::Strong).await[1],
        };
        let twin = |span| raw::round_trip(span, other.handle());
        figures.compare(&name, Unit::Seconds, Goal::Ratio(goal), ours, twin).await;
    }
    other.shutdown_background();
}
