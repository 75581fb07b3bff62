//! Collections: `cargo bench -p mosaik --bench collections [-- NAME] [--quick]`.
//!
//! Three writers in memory are in this process, on one runtime with two workers, and talk over
//! loopback; each case says whether the caller is at the leader.

#[allow(dead_code, reason = "the groups' own cases are not run here")]
mod cluster;
mod figures;
mod stores;

use figures::Figures;
use stores::{expiry, idle, jobs, late, reads, steady, writes};

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() {
    if let Some(code) = idle::child() {
        return println!("{}", code.await);
    }
    if std::env::args().any(|it| it == steady::CHILD) {
        return println!("{}", steady::run().await);
    }
    let mut figures = Figures::from_args("collections");
    reads::all(&mut figures).await;
    writes::all(&mut figures).await;
    expiry::all(&mut figures).await;
    jobs::all(&mut figures).await;
    late::all(&mut figures).await;
    idle::all(&mut figures).await;
    steady::all(&mut figures);
    figures.finish();
}
