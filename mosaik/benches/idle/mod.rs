//! The cost of idle subscriptions, measured in a fresh process.

use std::{future::Future, pin::Pin, time::Duration};

use mosaik::UniqueId;

use crate::{
    Small,
    figures::process::{of_child, watch},
    node,
};

const CHILD: &str = "--idle-subscriptions";
/// The settling time before a measurement.
const CALM: Duration = Duration::from_secs(2);
/// The period over which processor time is measured.
const WATCHED: Duration = Duration::from_secs(5);

/// Returns the workload if this is the measured child process: two nodes with a number of
/// subscriptions between them. It reports resident bytes and the share of one core.
pub fn child() -> Option<Pin<Box<dyn Future<Output = String>>>> {
    let mut args = std::env::args().skip(1);
    (args.next()? == CHILD).then_some(())?;
    let count = args.next()?.parse().ok()?;
    Some(Box::pin(subscriptions(count)))
}

async fn subscriptions(count: usize) -> String {
    let name = UniqueId::random();
    let nodes = [node(name).await, node(name).await];
    nodes[1].discovery().dial(nodes[0].local().addr()).await;
    let mut kept = Vec::new();
    for number in 0..count {
        let id = format!("idle {number}");
        let producer = nodes[0].streams().producer::<Small>().with_stream_id(&*id).build();
        let consumer = nodes[1].streams().consumer::<Small>().with_stream_id(&*id).build();
        kept.push((producer.expect("a producer"), consumer));
    }
    for (producer, _) in &kept {
        producer.when().online().await;
    }
    watch(CALM, WATCHED).await
}

/// Returns the resident bytes and the share of one core of a process with `count` idle
/// subscriptions.
pub async fn measure(count: usize) -> [f64; 2] {
    of_child(&[CHILD, &count.to_string()])
}
