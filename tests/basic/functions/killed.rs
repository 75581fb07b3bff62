//! Killed handlers stay in the catalog for minutes. No call waits for them.

use std::time::Duration;

use mosaik::{
    Network, discovery,
    functions::Preference,
    tag,
    testing::{Faults, LinkQuality, Simulation, simulate},
};
use mosaik_tests::secs;
use tokio::time::{Instant, sleep};

use super::{Count, called, caller, serve};

/// Longer than a killed node's connections last.
const NOTICED: Duration = Duration::from_secs(12);
const QUICK: Duration = Duration::from_millis(200);

fn preferring(node: &Network, preference: Preference) -> Count {
    node.functions().caller().with_function_id("tests.count").prefer(preference).build()
}

async fn called_quickly(caller: &Count) -> u64 {
    let begun = Instant::now();
    let response = called(caller, 2).await.unwrap();
    assert!(begun.elapsed() < QUICK, "{:?}", begun.elapsed());
    response
}

async fn start_beside(simulation: &Simulation, known: &Network) -> Network {
    let sources = discovery::Config::builder().with_bootstrap(known.local().addr());
    simulation.builder().with_discovery(sources).build().await.unwrap()
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn no_caller_waits_for_killed_handlers(nodes: [Network; 6]) {
    nodes.set_links(LinkQuality::default().with_latency(Duration::from_millis(1)));
    let _handlers = Vec::from_iter(nodes[1..].iter().map(|node| serve(node, 0)));
    let lasting = caller(&nodes[0]);
    sleep(secs(3)).await;

    (1..5).for_each(|node| nodes.crash(node));
    sleep(NOTICED).await;
    assert_eq!(lasting.candidates().len(), 5);

    for _ in 0..60 {
        called_quickly(&lasting).await;
        called_quickly(&caller(&nodes[0])).await;
        called_quickly(&preferring(&nodes[0], Preference::Spread)).await;
        sleep(secs(2)).await;
    }
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn preferred_handler_is_skipped_until_it_is_back(nodes: [Network; 2]) {
    let _handlers = [serve(&nodes[0], 0), serve(&nodes[1], 100)];
    nodes[1].discovery().add_tags("best");
    let caller = preferring(&nodes[0], Preference::Tag(tag!("best")));
    sleep(secs(3)).await;
    assert_eq!(called_quickly(&caller).await, 102);

    nodes.partition(&[&[0], &[1]]);
    for _ in 0..5 {
        sleep(NOTICED).await;
        assert_eq!(called_quickly(&caller).await, 2);
    }

    nodes.heal();
    let healed = Instant::now();
    while called_quickly(&caller).await != 102 {
        assert!(healed.elapsed() < secs(32));
        sleep(secs(1)).await;
    }
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn waiting_call_takes_a_new_handler_at_once(nodes: [Network; 3]) {
    let _killed = serve(&nodes[1], 0);
    let caller = caller(&nodes[0]);
    called(&caller, 2).await.unwrap();
    nodes.crash(1);
    sleep(NOTICED).await;

    let begun = Instant::now();
    let replacement = async {
        sleep(secs(1)).await;
        serve(&nodes[2], 100)
    };
    let (response, _handler) = tokio::join!(called(&caller, 2), replacement);
    assert_eq!(response.unwrap(), 102);
    assert!(begun.elapsed() < secs(2), "{:?}", begun.elapsed());
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn refused_call_returns_to_the_busy_handler(nodes: [Network; 3]) {
    let _killed = serve(&nodes[1], 0);
    let busy = nodes[2].functions().handler().with_function_id("tests.count");
    let _busy = busy.with_max_concurrent(1).serve(async |number: u64, _| {
        sleep(QUICK / 10).await;
        Ok::<u64, String>(number)
    });
    let caller = caller(&nodes[0]);
    sleep(secs(3)).await;
    nodes.crash(1);
    sleep(NOTICED).await;

    tokio::join!(called_quickly(&caller), called_quickly(&caller));
}

#[test]
fn new_node_finds_the_running_handler_among_many_killed_ones() {
    simulate(1, async |simulation| {
        let mut nodes = simulation.nodes(1).await;
        let mut handlers = Vec::new();
        for node in 1..=36 {
            nodes.push(start_beside(&simulation, &nodes[0]).await);
            handlers.push(serve(&nodes[node], 0));
            sleep(secs(2)).await;
            if node < 36 {
                nodes.crash(node);
            }
        }

        let newcomer = start_beside(&simulation, &nodes[0]).await;
        newcomer.discovery().sync_with(nodes[0].local().addr()).await.unwrap();
        let caller = caller(&newcomer);
        for _ in 0..20 {
            called_quickly(&caller).await;
            sleep(secs(2)).await;
        }
        assert!(caller.candidates().len() > 30);
    });
}
