//! Handler selection across distant regions.

use std::time::Duration;

use mosaik::{
    Network,
    functions::{Caller, Preference, caller},
    tag,
    testing::LinkQuality,
};
use mosaik_tests::{eventually, secs, within};

/// From the caller to each region, one way.
const REGIONS_MS: [u64; 3] = [5, 40, 150];

/// Counts the calls answered by each region.
async fn answers(nodes: &[Network], prefer: &[Preference]) -> [usize; 3] {
    let builder: caller::Builder<'_, (), usize> = nodes[0].functions().caller();
    let builder = prefer.iter().fold(builder, |builder, preference| builder.prefer(*preference));
    let caller: Caller<(), usize> = builder.with_function_id("tests.region").build();
    eventually(secs(20), "all regions", || caller.candidates().len() == 3).await;
    let mut answers = [0; 3];
    for _ in 0..90 {
        answers[within(secs(20), "an answer", caller.call(())).await.unwrap()] += 1;
    }
    answers
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn calls_follow_the_routing_preference(nodes: [Network; 4]) {
    let mut handlers = Vec::new();
    for (region, latency_ms) in REGIONS_MS.into_iter().enumerate() {
        let quality = LinkQuality::default().with_latency(Duration::from_millis(latency_ms));
        nodes.set_link(0, region + 1, quality.clone());
        nodes.set_link(region + 1, 0, quality);
        let handler = nodes[region + 1].functions().handler().with_function_id("tests.region");
        let serve = move |(), _| std::future::ready(Ok::<usize, ()>(region));
        handlers.push(handler.serve(serve).unwrap());
    }
    nodes[3].discovery().add_tags("far");
    // Until the distances are known.
    let rtt = |at: usize| nodes[0].discovery().rtt(&nodes[at].local().id());
    let is_measured = || (1..4).all(|at| rtt(at) >= Some(Duration::from_millis(9)));
    eventually(secs(120), "the distances", is_measured).await;

    assert_eq!(answers(&nodes[..], &[]).await, [90, 0, 0]);
    assert_eq!(answers(&nodes[..], &[Preference::Tag(tag!("far"))]).await, [0, 0, 90]);
    assert_eq!(answers(&nodes[..], &[Preference::Tag(tag!("nowhere"))]).await, [90, 0, 0]);
    let spread = answers(&nodes[..], &[Preference::Spread]).await;
    assert!(spread.iter().all(|answers| *answers > 15), "{spread:?}");
    drop(handlers);
}
