//! A few seeds of the campaign that `--bin sim` runs by the thousand.

use std::sync::Mutex;

use mosaik_campaigns::campaign::{command, run_seed, run_seeds};

#[test]
fn seeded_faults_lose_duplicate_and_reorder_nothing() {
    let failed = Mutex::new(Vec::new());
    run_seeds(1, 4, |seed, outcome| {
        if !outcome.findings.is_empty() {
            let text = format!("seed {seed}: {:?}\n    {}", outcome.findings, command(seed));
            failed.lock().unwrap().push(text);
        }
    });
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[test]
fn seed_reproduces_its_fault_schedule() {
    let [once, again] = [run_seed(7), run_seed(7)].map(|outcome| outcome.done);
    assert!(!once.is_empty());
    assert_eq!(once, again);
}
