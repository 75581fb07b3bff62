//! Items that fail, panic or kill their handlers.

use mosaik::pipelines::{ItemError, ItemFailure};
use mosaik_tests::{node_log::NodeLog, secs};
use tokio::{sync::mpsc, time::Instant};

use super::{
    flow::{archive, store},
    *,
};

/// Has the key of 0.
const BAD: u64 = 4000;

/// Returns the cause of an item that was not applied.
async fn cause_of(receipt: Receipt<u64, Outcome>, number: u64) -> ItemFailure {
    match receipt.await {
        Err(ItemError::Failed { item, cause }) if item == number => cause,
        other => panic!("{other:?}"),
    }
}

#[mosaik::network_test(sim)]
async fn failing_item_holds_only_its_key_back_for_five_minutes(nodes: [Network; 4]) {
    let log = NodeLog::listen();
    let _handler = check::serve_with(&nodes[0], async |number, _| match number {
        BAD => Err("no such account".into()),
        number => Ok(Ok(number)),
    });
    let (members, pipeline) = start(&nodes).await;

    let started = Instant::now();
    let bad = pipeline.submit(BAD).await.unwrap();
    let receipts = submit(&pipeline, 0..40).await;
    sleep(secs(10)).await;
    assert_eq!(members[0].all().await.unwrap().len(), 30);

    let expected = ItemFailure::RetriesExhausted {
        stage: "tests.check".into(),
        error: "no such account".into(),
    };
    assert_eq!(cause_of(bad, BAD).await, expected);
    assert!((secs(300)..secs(305)).contains(&started.elapsed()), "{:?}", started.elapsed());
    assert_applied(&members[0], receipts).await;
    assert_eq!(pipeline.report().recent_failure.unwrap(), "retries_exhausted");
    assert_eq!((pipeline.report().failed, log.count("has failed an item")), (1, 1));
}

#[mosaik::network_test(sim)]
async fn third_panic_of_a_stage_and_first_of_the_command_fail_the_item(nodes: [Network; 4]) {
    let handler = check::serve_with(&nodes[0], async |number, _| {
        assert_ne!(number, BAD);
        Ok(Ok(number))
    });
    let (members, pipeline) = start(&nodes).await;

    let in_stage = pipeline.submit(BAD).await.unwrap();
    let in_command = pipeline.submit(PANICS).await.unwrap();
    assert_applied(&members[0], submit(&pipeline, 0..40).await).await;

    std::assert_matches!(cause_of(in_stage, BAD).await, ItemFailure::Panicked { .. });
    assert_eq!(handler.unwrap().stats().failed(), 3);
    assert!(
        cause_of(in_command, PANICS).await.to_string().contains("panicked and changed nothing")
    );
}

#[mosaik::network_test(sim)]
async fn broken_handlers_beside_a_sound_one_fail_no_item(nodes: [Network; 4]) {
    let _broken =
        [0, 2].map(|at| check::serve_with(&nodes[at], async |_, _| panic!("a bad build")));
    let _sound = check::serve(&nodes[1]);
    let (members, pipeline) = start(&nodes).await;

    assert_applied(&members[0], submit(&pipeline, 0..300).await).await;
}

/// One handler runs at a time, so the other items of both sources lose the first two as well.
#[mosaik::network_test(sim, seeds = 3)]
async fn deadly_item_costs_three_handlers_and_no_other_item(nodes: [Network; 8]) {
    let (members, pipeline) = start(&nodes).await;
    let other_source = admit::open(&nodes[0], &members[0]);
    let deadly = pipeline.submit(BAD).await.unwrap();
    let mut receipts = Vec::new();
    for number in 0..40 {
        receipts
            .push([&pipeline, &other_source][number as usize % 2].submit(number).await.unwrap());
    }

    for victim in 4..7 {
        let (kill, mut killed) = mpsc::unbounded_channel();
        let _handler = check::serve_with(&nodes[victim], move |number, _| {
            let kill = kill.clone();
            async move {
                sleep(secs(1)).await;
                if number == BAD {
                    kill.send(()).unwrap();
                }
                sleep(secs(1)).await;
                Ok(Ok(number))
            }
        });
        killed.recv().await;
        nodes.crash(victim);
    }

    let _handler = check::serve(&nodes[7]);
    std::assert_matches!(cause_of(deadly, BAD).await, ItemFailure::HandlersLost { .. });
    assert_applied(&members[0], receipts).await;
}

#[mosaik::network_test(sim)]
async fn function_at_the_end_that_keeps_failing_leaves_the_outcome_unknown(nodes: [Network; 2]) {
    let _check = check::serve(&nodes[0]);
    let _store = store::serve_with(&nodes[0], async |number, _| match number {
        0 => Err("full".into()),
        _ => std::future::pending().await,
    });

    let outcomes = join_all(submit(&archive::open(&nodes[1]), 0..2).await).await;
    std::assert_matches!(
        outcomes[..],
        [Err(ItemError::Unknown { item: 0, .. }), Err(ItemError::Unknown { item: 1, .. })],
        "{outcomes:?}"
    );
}

#[mosaik::network_test(sim)]
async fn item_that_an_old_handler_cannot_read_waits_for_a_new_one(nodes: [Network; 4]) {
    let old = nodes[0].functions().handler().with_function_id(check::INTENT);
    let _old = old.serve(async |number: u8, _| Ok::<Verdict, ErrorText>(Ok(number.into())));
    let (members, pipeline) = start(&nodes).await;

    let receipts = submit(&pipeline, 0..257).await;
    sleep(secs(30)).await;
    assert_eq!(pipeline.report().window, 1, "{:?}", pipeline.report());

    let _new = check::serve(&nodes[1]);
    assert_applied(&members[0], receipts).await;
}
