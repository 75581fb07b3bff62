//! Pipelines: `cargo bench -p mosaik --bench pipelines [-- NAME] [--quick]`.
//!
//! The source, the handlers and three members are nodes of this process, on one runtime with two workers.
//! Items have 64 bytes and one key.

#[allow(dead_code, reason = "most of it is for the bench of groups")]
mod cluster;
mod figures;

use std::time::Duration;

use cluster::{Cluster, Counter};
use figures::{Figures, Goal, Unit, rate_of};
use mosaik::{
    Bytes, Network,
    functions::{Caller, Handler},
    groups::{Client, GroupKey, Quorum},
    pipelines::{End, Pipeline},
};

/// The size of a pipeline's window.
const IN_FLIGHT: usize = 1024;

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() {
    let mut figures = Figures::from_args("pipelines");

    // The twin makes a call and then a command, and keeps no order.
    let ours = async |span| Flow::start(1, Duration::ZERO).await.by_pipeline(span).await;
    let twin = async |span| Flow::start(1, Duration::ZERO).await.by_hand(span).await;
    figures.compare("empty-stage", Unit::PerSecond, Goal::Ratio(0.8), ours, twin).await;

    // The twin has one handler.
    let work = Duration::from_millis(15);
    let ours = async |span| Flow::start(3, work).await.by_pipeline(span).await;
    let twin = async |span| Flow::start(1, work).await.by_pipeline(span).await;
    figures.compare("three-handlers", Unit::PerSecond, Goal::Ratio(2.5), ours, twin).await;

    figures.finish();
}

struct Flow {
    caller: Caller<Bytes, Bytes>,
    client: Client<Counter>,
    source: Network,
    _handlers: Vec<(Handler<Bytes, Bytes>, Network)>,
    _cluster: Cluster<Counter>,
}

impl Flow {
    /// Starts so many handlers of a stage that sleeps for `work`.
    async fn start(handlers: usize, work: Duration) -> Self {
        let mut nodes = cluster::nodes(4 + handlers).await;
        let _handlers = nodes.drain(4..).map(|node| (serve(&node, work), node)).collect();
        let source = nodes.remove(3);
        let _cluster = Cluster::found_on(nodes).await;

        let caller = source.functions().caller().with_function_id("stage");
        let caller = caller.online_when(move |peers| peers.minimum_of(handlers)).build();
        caller.when().online().await;

        let builder = source.groups().with_key(GroupKey::from_secret("bench"));
        let client =
            builder.with_state_machine(Counter::default()).with_quorum(Quorum::Strict(3)).client();
        client.online().await;

        Self { caller, client, source, _handlers, _cluster }
    }

    async fn by_pipeline(&self, span: Duration) -> f64 {
        let builder = self.source.pipelines().builder("bench").through(self.caller.clone());
        let pipeline: Pipeline<Bytes, u64> = builder.open(End::command(&self.client, |item| item));

        let rate = rate_of(span, IN_FLIGHT, move || {
            let pipeline = pipeline.clone();
            async move {
                let receipt = pipeline.submit(cluster::command(64)).await.expect("a receipt");
                receipt.await.expect("a result");
            }
        });
        rate.await
    }

    async fn by_hand(&self, span: Duration) -> f64 {
        let handles = (self.caller.clone(), self.client.clone());
        let rate = rate_of(span, IN_FLIGHT, move || {
            let (caller, client) = handles.clone();
            async move {
                let item = caller.call(cluster::command(64)).await.expect("a response");
                client.execute(item).await.expect("a result");
            }
        });
        rate.await
    }
}

fn serve(node: &Network, work: Duration) -> Handler<Bytes, Bytes> {
    let handler =
        node.functions().handler().with_function_id("stage").serve(move |item, _| async move {
            if !work.is_zero() {
                tokio::time::sleep(work).await;
            }
            Ok(item)
        });
    handler.expect("a handler")
}
