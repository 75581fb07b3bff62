//! Totals the decisions of all processes and checks them against the limit.

use std::{collections::BTreeSet, fmt::Display, time::Duration};

use tokio::time::interval;

use crate::gate::{Decided, Shared, now};

/// The sum over all processes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Sum {
    pub processes: usize,
    pub decided: Decided,
    /// The number of requests that the limit has allowed so far.
    pub allowed: u64,
    /// True if no client exceeded its limit.
    pub holds: bool,
}

impl Sum {
    pub fn of(shared: &Shared) -> Self {
        let mut sum = Self { holds: true, ..Self::default() };
        let Some(limit) = shared.limit.get() else { return sum };

        // Read the clock after the state, so that no decision is later than `now`.
        let now = now();
        let mut processes = BTreeSet::new();
        for (client, bucket) in shared.buckets.iter() {
            let of_client = shared.decided.iter().filter(|((name, _), _)| name == client);
            let mut admitted = 0;
            for ((_, process), decided) in of_client {
                processes.insert(*process);
                admitted += decided.admitted;
                sum.decided.refused += decided.refused;
            }

            let allowed = limit.within(now.saturating_sub(bucket.opened));
            sum.holds &= admitted <= allowed;
            sum.decided.admitted += admitted;
            sum.allowed += allowed;
        }

        sum.processes = processes.len();
        sum
    }
}

/// Prints the totals every second. `read` runs a function on the local replica.
pub async fn show(read: impl Fn(fn(&Shared) -> Sum) -> Sum) {
    let mut clock = interval(Duration::from_secs(1));
    let mut before = Sum::default();
    loop {
        clock.tick().await;
        let sum = read(Sum::of);
        if sum.decided == Decided::default() {
            continue;
        }

        if before.processes == 0 {
            row(["", "decisions", "", "", "admitted", "allowed"]);
            row(["processes", "a second", "admitted", "refused", "in total", "in total"]);
        }

        let admitted = sum.decided.admitted - before.decided.admitted;
        let refused = sum.decided.refused - before.decided.refused;
        let (all, allowed) = (sum.decided.admitted, sum.allowed);
        row([sum.processes as u64, admitted + refused, admitted, refused, all, allowed]);
        if !sum.holds {
            println!("too many requests were admitted!");
        }

        before = sum;
    }
}

fn row(cells: [impl Display; 6]) {
    println!("{}", cells.map(|cell| format!("{cell:>9}")).join("  "));
}
