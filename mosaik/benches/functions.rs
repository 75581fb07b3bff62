//! Functions beside raw iroh: `cargo bench -p mosaik --bench functions [-- NAME] [--quick]`.
//!
//! Callers and handlers are in this process, each on a runtime of its own as `#[tokio::main]` makes it; with
//! `MOSAIK_BENCH_THREADS=1` each has one thread. The twin opens a stream for each request on one connection, and
//! answers it in a task of its own.

mod figures;
mod raw;

use std::{future::Future, pin::Pin, time::Duration};

use figures::{
    Figures, Goal, Unit,
    process::{of_child, watch},
    rate_of,
};
use mosaik::{
    Bytes, Network, UniqueId, discovery,
    functions::{CallContext, Caller, Handler},
};
use tokio::runtime::{Builder, Handle, Runtime};

const CHILD: &str = "--idle-callers";
/// The call timeout, which no call should reach.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

type Call = Caller<Bytes, Bytes, ()>;

async fn node(name: UniqueId) -> Network {
    let config = discovery::Config::builder().with_local(false);
    let loopback = "127.0.0.1:0".parse().expect("an address");
    let builder = Network::builder(name).offline().bind(loopback).with_discovery(config);
    builder.build().await.expect("a node")
}

fn serve(node: &Network, id: &str, answer: Bytes) -> Handler<Bytes, Bytes> {
    let serve = move |request: Bytes, _: CallContext| {
        assert_eq!(request.len(), 64);
        std::future::ready(Ok(answer.clone()))
    };
    node.functions().handler().with_function_id(id).serve(serve).expect("a handler")
}

async fn caller(node: &Network, id: &str) -> Call {
    let caller = node.functions().caller().with_function_id(id);
    let caller = caller.with_call_timeout(CALL_TIMEOUT).build();
    caller.when().online().await;
    caller
}

/// Returns the calls per second of one function, with `callers` callers on each of `nodes` nodes.
async fn rate(span: Duration, [nodes, callers]: [usize; 2], answer: Bytes, other: &Handle) -> f64 {
    let (name, length) = (UniqueId::random(), answer.len());
    let serving = other.spawn(async move {
        let node = node(name).await;
        let handler = serve(&node, "bench", answer);
        (node, handler)
    });
    let (there, handler) = serving.await.expect("a node");
    let (mut here, mut all) = (Vec::new(), Vec::new());
    for _ in 0..nodes {
        let node = node(name).await;
        node.discovery().dial(there.local().addr()).await;
        for _ in 0..callers {
            all.push(caller(&node, "bench").await);
        }
        here.push(node);
    }
    let next = std::sync::Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let all = std::sync::Arc::new(all);
    let rate = rate_of(span, all.len(), move || {
        let at = next.fetch_add(1, std::sync::atomic::Ordering::Relaxed) % all.len();
        let caller = all[at].clone();
        async move {
            let answer = caller.call(Bytes::from_static(&[7; 64])).await;
            assert_eq!(answer.expect("answered").len(), length);
        }
    });
    let rate = rate.await;
    drop(here);
    other.spawn(async move { drop((handler, there)) }).await.expect("it has ended");
    rate
}

/// Returns the workload if this is the measured child process: two nodes with a number of callers
/// between them, each for its own function.
fn child() -> Option<Pin<Box<dyn Future<Output = String>>>> {
    let mut args = std::env::args().skip(1);
    (args.next()? == CHILD).then_some(())?;
    let count: usize = args.next()?.parse().ok()?;
    Some(Box::pin(async move {
        let name = UniqueId::random();
        let nodes = [node(name).await, node(name).await];
        nodes[1].discovery().dial(nodes[0].local().addr()).await;
        let ids: Vec<_> = (0..count).map(|number| format!("idle {number}")).collect();
        let _serving: Vec<_> = ids.iter().map(|id| serve(&nodes[0], id, Bytes::new())).collect();
        // They are announced together.
        let mut callers = Vec::new();
        for id in &ids {
            callers.push(caller(&nodes[1], id).await);
        }
        watch(Duration::from_secs(2), Duration::from_secs(5)).await
    }))
}

/// One of the two runtimes.
fn runtime() -> Runtime {
    let mut builder = match std::env::var("MOSAIK_BENCH_THREADS").as_deref() {
        Ok("1") => Builder::new_current_thread(),
        _ => Builder::new_multi_thread(),
    };
    builder.enable_all().build().expect("a runtime")
}

fn main() {
    if let Some(code) = child() {
        return println!("{}", runtime().block_on(code));
    }
    let other = runtime();
    let handle = other.handle().clone();
    // A current-thread runtime only runs while a thread blocks on it.
    std::thread::spawn(move || other.block_on(std::future::pending::<()>()));
    // All that is measured runs in tasks.
    runtime().block_on(async { tokio::spawn(measure(handle)).await.expect("it is measured") });
}

async fn measure(handle: Handle) {
    let (small, large) = (Bytes::from_static(&[7; 64]), Bytes::from(vec![7; 1 << 20]));
    let mut figures = Figures::from_args("functions");
    let ours = |span, callers, answer: &Bytes| rate(span, callers, answer.clone(), &handle);
    let twin = |span, count, answer: &Bytes| raw::requests(span, count, answer.clone(), &handle);
    for (case, count) in [("one-at-a-time", 1), ("32-in-flight", 32)] {
        let (ours, twin) =
            (|span| ours(span, [1, count], &small), |span| twin(span, count, &small));
        figures.compare(case, Unit::PerSecond, Goal::Ratio(1.0), ours, twin).await;
    }
    let bytes = large.len() as f64;
    let (megabyte, raw_megabyte) = (
        async |span| ours(span, [1, 4], &large).await * bytes,
        async |span| twin(span, 4, &large).await * bytes,
    );
    let goal = Goal::Ratio(0.8);
    figures.compare("1MiB-answers", Unit::BytesPerSecond, goal, megabyte, raw_megabyte).await;
    // Each call that fails ends the bench.
    let thousand = async |span| [ours(span, [10, 100], &small).await];
    figures.alone_all([("1000-callers", Unit::PerSecond, Goal::None)], thousand).await;
    figures
        .compare_all(
            [
                ("1000-idle-memory", Unit::Bytes, Goal::Itself(50e6)),
                ("1000-idle-cpu", Unit::Share, Goal::Itself(0.01)),
            ],
            async |_| of_child(&[CHILD, "1000"]),
            async |_| of_child(&[CHILD, "0"]),
        )
        .await;
    figures.finish();
}
