//! Order, refusals, ends and the spread over handlers, without faults.

use mosaik::{
    functions::CallContext,
    groups::Quorum,
    pipelines::{End, SubmitError},
    trace::TraceContext,
};
use mosaik_tests::{
    eventually, secs,
    tickets::{DOOR, For},
};
use tokio::time::Instant;

use super::*;

#[mosaik::network_test(sim)]
async fn items_are_spread_over_handlers_and_applied_in_key_order(nodes: [Network; 4]) {
    let seen = [0, 1].map(|_| Shared::default());
    let _handlers = [0, 1].map(|at| serve_recorded(&nodes[at], &seen[at]));
    let (members, pipeline) = start(&nodes).await;

    assert_applied(&members[0], submit(&pipeline, 0..1500).await).await;

    let [first, second] = seen.map(|seen| seen.lock().unwrap().len());
    assert!(first + second == 1500 && first.min(second) > 600, "{first} and {second}");
}

#[mosaik::function("tests.halve")]
async fn halve(number: u64) -> Result<Result<u32, char>, ()> {
    Ok(if number.is_multiple_of(2) { Ok(number as u32 / 2) } else { Err('o') })
}

#[mosaik::function("tests.widen")]
async fn widen(number: u32) -> u64 {
    number.into()
}

#[mosaik::pipeline(through(check, halve, self::widen), into = Chain::submit)]
async fn halves(number: u64) -> Outcome;

#[mosaik::network_test(sim)]
async fn without_a_key_all_items_keep_their_order_and_refusals_leave_gaps(nodes: [Network; 4]) {
    let _handlers = (check::serve(&nodes[0]), halve::serve(&nodes[1]), widen::serve(&nodes[2]));
    let (members, _) = start(&nodes).await;

    let receipts = submit(&halves::open(&nodes[0], &members[0]), 0..100).await;

    for (number, receipt) in receipts.into_iter().enumerate() {
        let expected = if number % 2 == 0 { Ok(number / 2) } else { Err("o".into()) };
        assert_eq!(receipt.await.unwrap(), expected);
    }
    assert_eq!(members[0].all().await.unwrap(), Vec::from_iter(0..50));
}

#[mosaik::network_test(sim)]
async fn dropping_receipts_and_handles_cancels_nothing(nodes: [Network; 4]) {
    let (members, pipeline) = start(&nodes).await;
    drop((submit(&pipeline, 0..10).await, pipeline));

    let _handler = check::serve(&nodes[0]);
    eventually(secs(10), "all items", || members[0].read(|chain| chain.0.len() == 10)).await;
}

#[mosaik::function("tests.store", concurrency = 8)]
pub(super) async fn store(number: u64) -> Result<(), String>;

#[mosaik::pipeline(key = number % 2, through(check), into = store, retry_for = "10s")]
pub(super) async fn archive(number: u64) -> Result<(), String>;

#[mosaik::network_test(sim)]
async fn function_at_the_end_gets_one_item_of_a_key_at_a_time(nodes: [Network; 2]) {
    let steps = Shared::default();
    let log = steps.clone();
    let _check = check::serve(&nodes[0]);
    let _store = store::serve_with(&nodes[0], move |number, _| {
        let log = log.clone();
        async move {
            log.lock().unwrap().push(number);
            sleep(secs(1)).await;
            log.lock().unwrap().push(number);
            Ok(())
        }
    });

    let started = Instant::now();
    join_all(submit(&archive::open(&nodes[1]), 0..20).await).await;

    assert!(started.elapsed() < secs(15), "the two keys run together");
    let even =
        Vec::from_iter(steps.lock().unwrap().iter().copied().filter(|number| number % 2 == 0));
    assert_eq!(even, Vec::from_iter((0..20).map(|step| step / 2 * 2)));
}

#[mosaik::pipeline(key = number, into = store)]
async fn store_all(number: u64);

#[mosaik::network_test(sim)]
async fn sources_and_callers_share_a_handler_at_its_concurrency(nodes: [Network; 3]) {
    let _handler = store::serve_with(&nodes[0], async |_, _| {
        sleep(secs(1)).await;
        Ok(())
    });
    let [busy, other] = [1, 2].map(|at| store_all::open(&nodes[at]));
    submit(&busy, 0..1000).await.remove(0).await.unwrap();

    let started = Instant::now();
    join_all(submit(&other, 0..16).await).await;
    store::caller(&nodes[2]).call(0).await.unwrap();

    assert!(started.elapsed() < secs(8), "{:?}", started.elapsed());
    assert_eq!((other.report().retries, other.report().failed), (0, 0));
}

#[mosaik::network_test(sim)]
async fn stage_sees_the_id_the_attempt_and_the_trace(nodes: [Network; 4]) {
    let seen = Shared::default();
    let log = seen.clone();
    let _handler = check::serve_with(&nodes[0], move |number, call: CallContext| {
        log.lock().unwrap().push((call.item_id(), call.attempt(), call.trace().cloned()));
        async move { if call.attempt() == Some(1) { Err("later".into()) } else { Ok(Ok(number)) } }
    });
    let (_members, pipeline) = start(&nodes).await;

    let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let trace = TraceContext::from_headers([(&"traceparent", &parent)]);
    let receipt = trace.clone().unwrap().scope(pipeline.submit(1)).await.unwrap();
    let id = Some(receipt.id());
    receipt.await.unwrap().unwrap();
    check::caller(&nodes[3]).call(1).await.unwrap().unwrap();

    let expected = [(id, Some(1), trace.clone()), (id, Some(2), trace), (None, None, None)];
    assert_eq!(*seen.lock().unwrap(), expected);
}

#[mosaik::network_test(sim)]
async fn builder_needs_no_macro_and_keeps_the_requirements_of_a_stage(nodes: [Network; 4]) {
    let handler =
        nodes[0].functions().handler().with_function_id("guarded").require_ticket(For(DOOR));
    let _handler = handler.serve(async |number: u64, _| Ok::<_, ()>(number + 1));
    let (members, _) = start(&nodes).await;

    let caller = nodes[1].functions().caller::<u64, u64, ()>().with_function_id("guarded");
    let builder = nodes[1]
        .pipelines()
        .builder("by hand")
        .through(caller.require_caller_ticket(For(DOOR)).build());
    let pipeline =
        builder.open(End::command(&*members[1], |number| ChainCommand::Submit { number }));
    let receipt = pipeline.submit(6_u64).await.unwrap();

    sleep(secs(400)).await;
    let waits_for = pipeline.report().waits_for.unwrap();
    assert!(waits_for.starts_with("a handler of guarded: the handler refuses"), "{waits_for}");

    let ticket = mosaik_tests::tickets::ticket(&nodes[1], DOOR, mosaik::tickets::Expiration::Never);
    nodes[1].discovery().add_ticket(ticket).unwrap();
    std::assert_matches!(receipt.await, Ok(ChainReply::Submit(0)));
    assert_eq!(members[1].all().await.unwrap(), [7]);
}

#[mosaik::network_test(sim)]
async fn unsuitable_group_refuses_items_at_once(nodes: [Network; 4]) {
    let (members, _) = start(&nodes).await;
    let builder = nodes[0].groups().with_key(GroupKey::from_secret("elastic"));
    let elastic = ChainHandle::from(
        builder.with_state_machine(Chain::default()).with_quorum(Quorum::Elastic).join(),
    );

    for (pipeline, advice) in [
        (admit::open(&nodes[0], &elastic), "strict quorum"),
        (admit::open(&nodes[0], &members[0].once("key")), "`once`"),
    ] {
        let error = pipeline.submit(5).await.unwrap_err();
        std::assert_matches!(error, SubmitError::Unusable(5, reason) if reason.contains(advice));
    }
}

#[mosaik::function("tests.load", concurrency = 2)]
async fn load(_: u64) -> mosaik::Bytes {
    vec![0; 1 << 20].into()
}

#[mosaik::function("tests.measure")]
async fn measure(file: mosaik::Bytes) -> usize {
    file.len()
}

#[mosaik::pipeline(through(load), into = measure)]
async fn sizes(number: u64) -> usize;

#[mosaik::network_test(sim)]
async fn large_results_hold_further_items_back(nodes: [Network; 2]) {
    let handler = load::serve(&nodes[0]).unwrap();
    let receipts = submit(&sizes::open(&nodes[1]), 0..60).await;
    sleep(secs(30)).await;
    assert!((16..20).contains(&handler.stats().served()), "{handler:?}");

    let _end = measure::serve(&nodes[0]);
    assert_eq!(futures::future::try_join_all(receipts).await.unwrap(), [1 << 20; 60]);
}

#[mosaik::function("tests.secret", require = |_| true)]
async fn secret(_: u64) -> Result<(), String> {
    Err("account 4711".into())
}

#[mosaik::pipeline(into = secret)]
async fn secrets(number: u64);

#[mosaik::network_test(sim)]
async fn report_hides_the_error_of_a_restricted_stage(nodes: [Network; 1]) {
    let _handler = secret::serve(&nodes[0]);
    let pipeline = secrets::open(&nodes[0]);
    submit(&pipeline, 0..1).await;

    eventually(secs(10), "a retry", || pipeline.report().retries > 0).await;
    assert_eq!(
        pipeline.report().waits_for.unwrap(),
        "a retry of tests.secret: the source's log has the error"
    );
}
