//! Functions: each call is answered by one of its handlers, even when nodes fail.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

mod deep;
mod killed;
mod lasting;
mod local;
mod long;
mod preferences;
mod streamed;
mod traces;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use mosaik::jiff::SignedDuration;
use mosaik::{
    Network,
    functions::{CallContext, CallError, Caller, Handler, handler::BuilderError},
    futures::future::join_all,
    network::CloseReason,
    testing::LinkQuality,
    tickets::{Expiration, SharedKey, TicketValidator},
};
use mosaik_tests::{eventually, node_log::NodeLog, secs, within};
use tokio::time::{Instant, sleep};

type Count = Caller<u64, u64, String>;

/// Answers with the number and what this node adds.
fn serve(node: &Network, adds: u64) -> Handler<u64, u64, String> {
    let handler = node.functions().handler().with_function_id("tests.count");
    let serve = move |number: u64, _: CallContext| async move {
        match number {
            0 => Err("nothing to count".to_owned()),
            1 => panic!("on purpose"),
            number => Ok(number + adds),
        }
    };
    handler.serve(serve).unwrap()
}

fn caller(node: &Network) -> Count {
    node.functions().caller().with_function_id("tests.count").build()
}

async fn called(caller: &Count, number: u64) -> Result<u64, CallError<String>> {
    within(secs(60), "an answer", caller.call(number)).await
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn function_returns_its_result_or_its_error(nodes: [Network; 3]) {
    let handler = serve(&nodes[0], 100);
    let caller = caller(&nodes[1]);
    within(secs(20), "a handler", caller.when().online()).await;
    assert_eq!(called(&caller, 7).await.unwrap(), 107);
    let error = called(&caller, 0).await.unwrap_err();
    std::assert_matches!(&error, CallError::Application(why) if why == "nothing to count");
    let error = called(&caller, 1).await.unwrap_err();
    std::assert_matches!(error, CallError::HandlerFailed);
    let stats = handler.stats();
    assert_eq!((stats.served(), stats.failed(), stats.inflight()), (2, 1, 0));
    assert_eq!(caller.candidates(), [nodes[0].local().id()]);
    let again = nodes[0].functions().handler().with_function_id("tests.count");
    let again = again.serve(async |number: u64, _| Ok::<u64, String>(number));
    std::assert_matches!(again, Err(BuilderError::AlreadyExists));
}

mod text {
    use mosaik::functions::CallContext;

    #[mosaik::data]
    #[derive(Debug, PartialEq)]
    pub struct Silent;

    /// Returns `text` in upper case.
    #[mosaik::function("tests.shout", timeout = "20s", concurrency = 8)]
    pub async fn shout(text: String, context: CallContext) -> Result<String, Silent> {
        assert!(!context.caller().functions().contains(&shout::ID));
        if text.is_empty() { Err(Silent) } else { Ok(text.to_uppercase()) }
    }

    /// A fallible function: parses `path` as a number.
    #[mosaik::function("tests.load", errors = "text", caller(require = |peer| !peer.tags().is_empty()))]
    pub async fn load(path: String) -> anyhow::Result<u64> {
        path.parse().map_err(|error| anyhow::Error::from(error).context("no number"))
    }

    /// A function declared without a body and served elsewhere.
    #[mosaik::function("tests.sum", idempotent = true)]
    pub async fn sum(a: u64, b: u64) -> u64;
}

#[mosaik::network_test(sim, seed = 1)]
async fn annotated_function_is_served_and_called([a, b]: [Network; 2]) {
    let _serving = text::shout::serve(&a).unwrap();
    let shout = within(secs(20), "a handler", text::shout::online_caller(&b)).await;
    assert_eq!(shout.call("hello".into()).await.unwrap(), "HELLO");
    let silent = shout.call(String::new()).await;
    std::assert_matches!(silent, Err(CallError::Application(text::Silent)));

    let _serving = text::load::serve(&b).unwrap();
    let load = within(secs(20), "a handler", text::load::online_caller(&a)).await;
    let refused = load.call_with_timeout("7".into(), secs(2)).await;
    std::assert_matches!(refused, Err(CallError::Rejected(_)));
    a.discovery().add_tags("loader");
    assert_eq!(within(secs(20), "a number", load.call("7".into())).await.unwrap(), 7);
    let error = load.call("seven".into()).await.unwrap_err();
    let CallError::Application(text) = error else { panic!("{error:?}") };
    assert_eq!(text.as_str(), "no number: invalid digit found in string");

    let _serving = text::sum::serve_with(&b, |(a, b), _| async move { Ok(a + b) }).unwrap();
    assert_eq!(within(secs(20), "a sum", text::sum::caller(&a).call((1, 2))).await.unwrap(), 3);
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn call_waits_for_a_handler(nodes: [Network; 2]) {
    let caller = caller(&nodes[0]);
    let none = caller.call_with_timeout(5, secs(3));
    std::assert_matches!(within(secs(5), "the end", none).await, Err(CallError::Unavailable));
    let waiting = tokio::spawn({
        let caller = caller.clone();
        async move { caller.call(5).await }
    });
    sleep(secs(5)).await;
    let handler = serve(&nodes[1], 1);
    assert_eq!(within(secs(5), "an answer", waiting).await.unwrap().unwrap(), 6);
    drop(handler);
    within(secs(5), "its end", caller.when().offline()).await;
}

#[mosaik::network_test(sim, seed = 1, seeds = 5)]
async fn calls_go_on_when_a_handler_is_killed(nodes: [Network; 4]) {
    let handlers: Vec<_> = nodes.iter().take(3).map(|node| serve(node, 1000)).collect();
    let caller = caller(&nodes[3]);
    let all = || caller.candidates().len() == 3;
    eventually(secs(20), "three handlers", all).await;
    let calls = (2..400_u64).map(|number| {
        let caller = caller.clone();
        async move {
            sleep(Duration::from_millis(number * 20)).await;
            (number, caller.call(number).await)
        }
    });
    let killing = async {
        sleep(secs(3)).await;
        nodes.crash(1);
    };
    let (answers, ()) = tokio::join!(join_all(calls), killing);
    let mut lost = 0;
    for (number, answer) in answers {
        match answer {
            Ok(sum) => assert_eq!(sum, number + 1000),
            // It was under way at that moment, and may have been carried out.
            Err(CallError::Transport(_)) => lost += 1,
            Err(other) => panic!("{number}: {other:?}"),
        }
    }
    assert!(lost < 10, "{lost}");
    drop(handlers);
}

async fn slow(number: u64, _: CallContext) -> Result<u64, String> {
    sleep(secs(1)).await;
    Ok(number)
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn handler_shutdown_loses_no_idempotent_call(nodes: [Network; 3]) {
    let handler = |node: &Network| {
        node.functions().handler().with_function_id("tests.count").serve(slow).unwrap()
    };
    let mut handlers = vec![handler(&nodes[0]), handler(&nodes[1])];
    let once = caller(&nodes[2]);
    let again = nodes[2].functions().caller().with_function_id("tests.count");
    let again: Count = again.idempotent().build();
    eventually(secs(20), "two handlers", || again.candidates().len() == 2).await;
    for (caller, is_answered) in [(again, true), (once, false)] {
        let call = tokio::spawn(async move { called(&caller, 5).await });
        let is_busy = |handler: &Handler<_, _, _>| handler.stats().inflight() == 1;
        eventually(secs(5), "a call", || handlers.iter().any(is_busy)).await;
        drop(handlers.remove(handlers.iter().position(is_busy).unwrap()));
        match call.await.unwrap() {
            Ok(5) if is_answered => {}
            Err(CallError::HandlerFailed) if !is_answered => {}
            other => panic!("{other:?}"),
        }
    }
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn sequential_caller_loses_at_most_one_call_with_its_handler(nodes: [Network; 3]) {
    let _handlers = [serve(&nodes[0], 1000), serve(&nodes[1], 1000)];
    let near = LinkQuality::default().with_latency(Duration::from_millis(1));
    nodes.set_links(near.clone().with_latency(Duration::from_millis(30)));
    nodes.set_link(0, 2, near.clone());
    nodes.set_link(2, 0, near);
    let caller = nodes[2].functions().caller().with_function_id("tests.count");
    let caller: Count = caller.with_call_timeout(secs(5)).build();
    eventually(secs(20), "two handlers", || caller.candidates().len() == 2).await;
    for number in 2..100 {
        assert_eq!(called(&caller, number).await.unwrap(), number + 1000);
    }
    nodes.crash(0);
    let mut lost = 0;
    for number in 2..100 {
        lost += usize::from(called(&caller, number).await.is_err());
    }
    assert!(lost <= 3, "{lost}: until the connection is given up");
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn call_ends_when_its_ticket_expires(nodes: [Network; 2]) {
    let key = SharedKey::new("a secret of both");
    let handler = nodes[0].functions().handler().with_function_id("tests.closed");
    let handler = handler.require_ticket(key.clone()).serve(|number: u64, _| async move {
        sleep(secs(number)).await;
        Ok::<u64, String>(number)
    });
    let _handler = handler.unwrap();
    let caller = nodes[1].functions().caller().with_function_id("tests.closed");
    let caller: Count = caller.require_caller_ticket(key.clone()).build();
    let peer = nodes[1].local().id();
    let show = |seconds| {
        let until = Expiration::after(SignedDuration::from_secs(seconds));
        nodes[1].discovery().replace_ticket(key.issue(&peer, until)).unwrap();
    };
    show(10);
    let call = tokio::spawn({
        let caller = caller.clone();
        async move { caller.call(25).await }
    });
    sleep(secs(5)).await;
    show(60);
    let answer = within(secs(60), "an answer", call).await.unwrap();
    assert_eq!(answer.unwrap(), 25, "a refresh interrupts nothing");
    let call = tokio::spawn(async move { caller.call(25).await });
    sleep(secs(5)).await;
    nodes[1].discovery().remove_tickets_of(key.class());
    let ended = within(secs(3), "the end", call).await.unwrap();
    std::assert_matches!(ended, Err(CallError::Rejected(_)));
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn mismatched_handler_does_not_mask_a_busy_one(nodes: [Network; 3]) {
    let busy = nodes[0].functions().handler().with_function_id("tests.count");
    let _busy = busy.with_max_concurrent(1).serve(slow).unwrap();
    let other = nodes[1].functions().handler().with_function_id("tests.count");
    let _other = other.serve(async |number: u64, _| Ok::<String, String>(number.to_string()));
    let callers = [caller(&nodes[2]), caller(&nodes[2])];
    let all = || callers.iter().all(|caller| caller.candidates().len() == 2);
    eventually(secs(20), "two handlers", all).await;
    let answers = join_all(callers.iter().map(|caller| called(caller, 7))).await;
    assert!(answers.iter().all(Result::is_ok), "{answers:?}");
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn busy_handler_sheds_calls_to_another(nodes: [Network; 3]) {
    let handlers = [0, 1].map(|at: usize| {
        let handler = nodes[at].functions().handler().with_function_id("tests.count");
        handler.with_max_concurrent(2).serve(slow).unwrap()
    });
    let caller = caller(&nodes[2]);
    eventually(secs(20), "two handlers", || caller.candidates().len() == 2).await;
    let begun = Instant::now();
    let answers = join_all((2..6).map(|number| called(&caller, number))).await;
    assert!(answers.iter().all(Result::is_ok), "{answers:?}");
    assert!(begun.elapsed() < secs(2), "two at each: {:?}", begun.elapsed());
    let answers = join_all((2..10).map(|number| called(&caller, number))).await;
    assert!(answers.iter().all(Result::is_ok), "the others wait: {answers:?}");
    assert_eq!(handlers.iter().map(|handler| handler.stats().served()).sum::<usize>(), 12);
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn dropped_call_cancels_its_handler(nodes: [Network; 2]) {
    let (begun, ended) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let counts = (begun.clone(), ended.clone());
    let handler = nodes[0].functions().handler().with_function_id("tests.count");
    let handler = handler.serve(move |number: u64, context: CallContext| {
        let (begun, ended) = counts.clone();
        async move {
            begun.fetch_add(1, Ordering::Relaxed);
            assert!(context.deadline() > Instant::now());
            sleep(secs(10)).await;
            ended.fetch_add(1, Ordering::Relaxed);
            Ok::<u64, String>(number)
        }
    });
    let handler = handler.unwrap();
    let caller = caller(&nodes[1]);
    let late = caller.call_with_timeout(5, secs(3));
    std::assert_matches!(within(secs(9), "the end", late).await, Err(CallError::Timeout));
    let dropped = tokio::time::timeout(secs(3), caller.call(5)).await;
    assert!(dropped.is_err());
    eventually(secs(2), "the end of both", || handler.stats().inflight() == 0).await;
    sleep(secs(20)).await;
    let counts = (begun.load(Ordering::Relaxed), ended.load(Ordering::Relaxed));
    assert_eq!((counts, handler.stats().failed()), ((2, 0), 2));
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn callers_and_handlers_choose_each_other(nodes: [Network; 3]) {
    let key = SharedKey::new("a secret of both");
    let handler = nodes[0].functions().handler().with_function_id("tests.closed");
    let handler = handler.require_ticket(key.clone());
    let _handler = handler.serve(async |number: u64, _| Ok::<u64, String>(number)).unwrap();
    let closed = |node: &Network| {
        let caller = node.functions().caller::<u64, u64, String>().with_function_id("tests.closed");
        caller.require_caller_ticket(key.clone()).build()
    };
    let refused = closed(&nodes[1]).call_with_timeout(1, secs(5)).await;
    std::assert_matches!(refused, Err(CallError::Rejected(_)));
    let ticket = key.issue(&nodes[1].local().id(), Expiration::Never);
    nodes[1].discovery().add_ticket(ticket).unwrap();
    assert_eq!(within(secs(10), "an answer", closed(&nodes[1]).call(1)).await.unwrap(), 1);

    let _handlers = [serve(&nodes[0], 10), serve(&nodes[1], 20)];
    nodes[1].discovery().add_labels(("zone", "eu")).unwrap();
    let near = nodes[2].functions().caller::<u64, u64, String>().with_function_id("tests.count");
    let near = near.require(|peer| peer.label("zone") == Some("eu")).build();
    for _ in 0..5 {
        assert_eq!(within(secs(10), "an answer", near.call(2)).await.unwrap(), 22);
    }
    let other =
        nodes[2].functions().caller::<u64, String, String>().with_function_id("tests.count");
    let other = other.build().call_with_timeout(2, secs(5)).await;
    std::assert_matches!(
        other,
        Err(CallError::Rejected(_)),
        "its answer is another type: {other:?}"
    );
}

#[mosaik::network_test(sim)]
async fn schema_mismatch_names_the_difference_in_its_error_and_once_in_the_log(
    [a, b]: [Network; 2],
) {
    let (_handler, log) = (serve(&a, 0), NodeLog::listen());
    let difference = "is a string here and u64 at the handler";
    for _ in 0..2 {
        let other = b.functions().caller::<u64, String, String>().with_function_id("tests.count");
        let Err(CallError::Rejected(close)) = other.build().call(2).await else { panic!() };
        assert!(close.to_string().contains(difference), "{close}");
        assert_eq!(CloseReason::from(close), CloseReason::SchemaMismatch);
    }
    assert_eq!(log.count(difference), 1, "{}", log.lines());
}

#[mosaik::function("tests.parse", errors = "text")]
async fn parse(text: String) -> anyhow::Result<u8>;

#[mosaik::network_test(sim)]
async fn closure_with_string_errors_can_use_the_question_mark([a, b]: [Network; 2]) {
    use anyhow::Context;
    let seen = mosaik::collections::Set::<String>::new(&a, "seen");
    seen.when().online().await;
    let decrement = move |text: String, _| {
        let insertion = seen.insert(text.clone());
        async move {
            insertion.await?;
            Ok(text.parse::<u8>()?.checked_sub(1).context("too small")?)
        }
    };
    let _handler = parse::serve_with(&a, decrement).unwrap();
    for (text, expected) in [("x", "invalid digit found in string"), ("0", "too small")] {
        let error = parse::caller(&b).call(text.into()).await.unwrap_err();
        std::assert_matches!(&error, CallError::Application(it) if it.as_str() == expected);
    }
}
