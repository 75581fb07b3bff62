//! Writes: one at a time, many at once, many in one.

use std::time::Instant;

use super::{Numbers, writers};
use crate::{
    cluster::load::drive,
    figures::{Figures, Goal, Unit, process::processor_seconds},
};

pub async fn all(figures: &mut Figures) {
    if !figures.wants("insert/") && !figures.wants("extend/") {
        return;
    }
    let writers = writers().await;
    let (leader, follower) = writers.roles().await;
    for (role, map) in [("leader", leader), ("follower", follower)] {
        for in_flight in [1, 64] {
            inserts(figures, role, &map, in_flight).await;
        }
        extends(figures, role, &map).await;
    }
}

async fn inserts(figures: &mut Figures, role: &str, map: &Numbers, in_flight: usize) {
    let names = ["rate", "p50"].map(|what| format!("insert/{role}/{in_flight}/{what}"));
    let goals = match (role, in_flight) {
        ("leader", 1) => [Goal::None, Goal::Itself(250e-6)],
        ("leader", _) => [Goal::Itself(80e3), Goal::None],
        _ => [Goal::None, Goal::None],
    };
    let cases = [(&*names[0], Unit::PerSecond, goals[0]), (&*names[1], Unit::Seconds, goals[1])];
    figures
        .alone_all(cases, |span| {
            let map = map.clone();
            let key = std::sync::Arc::new(std::sync::atomic::AtomicU64::new(0));
            async move {
                let call = move || {
                    let key = key.fetch_add(1, std::sync::atomic::Ordering::Relaxed) % 10_000;
                    let inserted = map.insert(key, key);
                    async move {
                        inserted.await.expect("written");
                    }
                };
                let [rate, p50, _] = drive(span, in_flight, call).await;
                [rate, p50]
            }
        })
        .await;
}

/// Entries a second, in writes of 1,000, two of them at once; and the processor time that each takes
/// at each of the three.
async fn extends(figures: &mut Figures, role: &str, map: &Numbers) {
    let names = [format!("extend/{role}/1000"), format!("extend/{role}/1000/entry-and-replica")];
    let goal = if role == "leader" { Goal::Itself(1e6) } else { Goal::None };
    let cases = [(&*names[0], Unit::PerSecond, goal), (&*names[1], Unit::Seconds, Goal::None)];
    figures
        .alone_all(cases, |span| {
            let map = map.clone();
            async move {
                let (begun, before) = (Instant::now(), processor_seconds());
                let (mut written, mut first) = (0_u64, 0_u64);
                let mut next = || {
                    first = (first + 1000) % 100_000;
                    map.extend((first..first + 1000).map(|key| (key, key)))
                };
                let mut under_way = std::collections::VecDeque::from([next(), next()]);
                while begun.elapsed() < span
                    && let Some(oldest) = under_way.pop_front()
                {
                    under_way.push_back(next());
                    oldest.await.expect("written");
                    written += 1000;
                }
                let taken = processor_seconds() - before;
                let written = written as f64;
                [written / begun.elapsed().as_secs_f64(), taken / written / 3.0]
            }
        })
        .await;
}
