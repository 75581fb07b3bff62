//! The longest wait of a command beside a panic or a snapshot, with a million entries at one member.

use std::{
    collections::BTreeMap,
    ops::Range,
    time::{Duration, Instant},
};

use mosaik::{
    groups::{CommandError, GroupKey},
    imbl::OrdMap,
};
use tokio::time::sleep;

use super::nodes;
use crate::figures::{Figures, Goal, Unit};

const ENTRIES: u64 = 1_000_000;
const SNAPSHOT_EVERY: u64 = 20_000;

#[mosaik::group_state("bench.large", quorum = 1, snapshot_every = 20_000)]
#[derive(Clone, Default)]
struct Orders {
    persistent: OrdMap<u64, String>,
    standard: BTreeMap<u64, String>,
}

#[mosaik::group_state]
impl Orders {
    pub fn place(&mut self, ids: Range<u64>, is_persistent: bool) {
        let orders = ids.map(|id| (id, format!("order {id}")));
        if is_persistent { self.persistent.extend(orders) } else { self.standard.extend(orders) }
    }

    pub fn fail(&mut self) {
        std::panic::resume_unwind(Box::new("on purpose"));
    }
}

/// The twin is one clone of the state.
pub async fn all(figures: &mut Figures) {
    for (kind, is_persistent, goal) in
        [("imbl", true, Goal::Itself(0.05)), ("std", false, Goal::None)]
    {
        let names = ["panic", "snapshot"].map(|cause| format!("stall/{cause}-{kind}"));
        let cases = names.each_ref().map(|name| (&**name, Unit::Seconds, goal));
        let twin = async |_| {
            let mut state = Orders::default();
            state.place(0..ENTRIES, is_persistent);
            let started = Instant::now();
            let _clone = std::hint::black_box(state.clone());
            [started.elapsed().as_secs_f64(); 2]
        };
        figures.compare_all(cases, |_| stalls(is_persistent), twin).await;
    }
}

async fn stalls(is_persistent: bool) -> [f64; 2] {
    let nodes = nodes(1).await;
    let orders = Orders::join(&nodes[0], GroupKey::from_secret("bench"));
    orders.when().online().await;
    for first in (0..ENTRIES).step_by(1000) {
        orders.place(first..first + 1000, is_persistent).await.expect("it is online");
    }
    let longest = async |commands: u64, pause: Duration| {
        let mut longest = Duration::ZERO;
        for id in (0..commands).map(|it| it * 7919 % ENTRIES) {
            let started = Instant::now();
            orders.place(id..id + 1, is_persistent).await.expect("it is online");
            longest = longest.max(started.elapsed());
            if !pause.is_zero() {
                sleep(pause).await;
            }
        }
        longest.as_secs_f64()
    };
    let pause = Duration::from_millis(1);
    let snapshot = longest(SNAPSHOT_EVERY, Duration::ZERO).await.max(longest(1000, pause).await);
    let (panic, failed) = tokio::join!(longest(500, pause), async {
        sleep(100 * pause).await;
        orders.fail().await
    });
    std::assert_matches!(failed, Err(CommandError::Panicked { .. }));
    [panic, snapshot]
}
