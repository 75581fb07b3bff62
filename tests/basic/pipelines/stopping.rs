//! Orderly stops of sources and handlers.

use mosaik::pipelines::{ItemError, ItemFailure, SubmitError};
use mosaik_tests::{eventually, node_log::NodeLog, secs};

use super::*;

#[mosaik::network_test(sim)]
async fn draining_source_refuses_new_items_and_serves_its_own(nodes: [Network; 4]) {
    let seen = Shared::default();
    let handler = serve_recorded(&nodes[3], &seen);
    let (members, pipeline) = start(&nodes).await;
    let receipts = submit(&pipeline, 0..1024).await;

    let program = async {
        std::assert_matches!(pipeline.submit(1024).await, Err(SubmitError::Stopping(1024)));
        // A `?` ends the program here, which drops its handles.
        drop((handler, pipeline));
    };
    tokio::join!(program, nodes[3].drain());
    nodes[3].clone().shutdown().await;

    assert_applied(&members[0], receipts).await;
    assert_eq!(seen.lock().unwrap().len(), 1024);
}

#[mosaik::network_test(sim)]
async fn shutdown_without_a_drain_waits_for_the_window(nodes: [Network; 4]) {
    let _handler = check::serve(&nodes[0]);
    let (members, pipeline) = start(&nodes).await;

    let receipts = submit(&pipeline, 0..200).await;
    nodes[3].clone().shutdown().await;

    assert_applied(&members[0], receipts).await;
}

#[mosaik::network_test(sim, seeds = 3)]
async fn stopping_handlers_run_no_item_twice(nodes: [Network; 7]) {
    let seen = Shared::default();
    let handlers = [4, 5, 6].map(|at| serve_recorded(&nodes[at], &seen));
    let (members, pipeline) = start(&nodes).await;

    let receipts = submit(&pipeline, 0..600).await;
    eventually(secs(10), "calls", || handlers[0].stats().inflight() > 0).await;
    for node in &nodes[4..6] {
        node.drain().await;
        node.clone().shutdown().await;
    }

    assert_applied(&members[0], receipts).await;
    assert_eq!(seen.lock().unwrap().len(), 600);
}

#[mosaik::network_test(sim)]
async fn items_that_outlast_the_drain_get_true_receipts(nodes: [Network; 4]) {
    let log = NodeLog::listen();
    let _handler = check::serve_with(&nodes[3], async |number, _| match number {
        0 => Err("not yet".into()),
        number => Ok(Ok(number)),
    });
    let (_members, pipeline) = start(&nodes).await;
    nodes.partition(&[&[0, 1, 2], &[3]]);

    let receipts = submit(&pipeline, 0..5).await;
    let _guard = nodes[3].drain_guard();
    let outcomes = tokio::select! {
        biased;
        () = nodes[3].drain() => panic!("the program has no time for its receipts"),
        outcomes = join_all(receipts) => outcomes,
    };

    std::assert_matches!(
        outcomes[4],
        Err(ItemError::Failed { item: 4, .. }),
        "it has the key of 0"
    );
    std::assert_matches!(
        outcomes[0],
        Err(ItemError::Failed { item: 0, cause: ItemFailure::Stopped })
    );
    std::assert_matches!(
        outcomes[1],
        Err(ItemError::Unknown { item: 1, cause: ItemFailure::Stopped })
    );
    assert_eq!(log.count("pipeline tests.admit gives up 5 items"), 1);
}

#[mosaik::network_test(sim, seeds = 3)]
async fn nodes_with_all_roles_keep_the_quorum_for_each_other(nodes: [Network; 3]) {
    let members = nodes.each_ref().map(|node| Chain::join(node, key()));
    join_all(members.iter().map(|member| member.when().online())).await;

    let programs =
        nodes.iter().zip(members).zip([0, 0, 2]).map(async |((node, member), seconds)| {
            let _handler = check::serve_with(node, async |seconds, _| {
                sleep(secs(seconds)).await;
                Ok(Ok(seconds))
            });
            let receipt = admit::open(node, &member).submit(seconds).await.unwrap();
            node.drain().await;
            node.clone().shutdown().await;
            receipt.await
        });

    let outcomes = join_all(programs).await;
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
}
