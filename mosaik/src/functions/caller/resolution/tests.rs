//! Whole simulated nodes whose functions have different versions of their types.

use std::fmt::Debug;

use futures::{StreamExt, stream};
use iroh::SecretKey;
use serde::{Deserialize, Serialize};

use super::*;
use crate::{
    discovery::{self, credential::Expiration},
    functions::{CallError, Caller, Handler, Streamed, protocol::CallHeader},
    network::Network,
    schema::{
        checked_schema_of,
        declaration::{Declarations, SchemaChoice},
        sealed::Sealed,
    },
    system::clock::Clock,
    tickets::{SharedKey, TrustZone},
    transport::{
        CloseReason, decode_message,
        sim::{SimConfig, SimNet},
    },
};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Old {
    Order { text: String, count: u8 },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum New {
    Cancel,
    Order { count: u32, note: Option<u8>, text: String },
}

fn old(count: u8) -> Old {
    Old::Order { text: "tea".into(), count }
}

fn new(count: u32) -> New {
    New::Order { count, note: None, text: "tea".into() }
}

async fn nodes<const N: usize>() -> [Network; N] {
    let net = SimNet::new(1, SimConfig::default());
    let clock = Clock::starting_at("2026-01-01T00:00:00Z".parse().unwrap());
    let mut nodes = Vec::<Network>::new();
    for seed in 1..=N as u8 {
        let builder = Network::builder("functions")
            .with_secret_key(SecretKey::from_bytes(&[seed; 32]))
            .with_discovery(discovery::Config::builder().with_local(false));
        let node = builder.simulated(&net, clock.clone()).build().await.unwrap();
        for other in &nodes {
            node.discovery().dial(other.local().addr()).await;
        }
        nodes.push(node);
    }
    nodes.try_into().unwrap()
}

fn serve<T: Sent + Send>(node: &Network, run: fn(T) -> Result<T, T>) -> Handler<T, T, T> {
    let handler = node.functions().handler().with_function_id("f");
    handler.serve(move |request, _| std::future::ready(run(request))).unwrap()
}

fn caller<T: Sent>(node: &Network) -> Caller<T, T, T> {
    node.functions().caller().with_function_id("f").build()
}

/// Returns the node's counter of mismatches, as text.
fn refusals(node: &Network) -> String {
    let meter = format!("{:?}", node.functions().0.registry.rejected).to_lowercase();
    let count = meter.split_once("mismatch").map_or("0", |(_, rest)| rest);
    count.chars().filter(char::is_ascii_digit).collect()
}

fn resolutions(node: &Network) -> Vec<Arc<Resolution>> {
    node.functions().0.resolutions.0.lock().values().cloned().collect()
}

fn mismatch<T: Debug, E: Debug>(outcome: Result<T, CallError<E>>) -> String {
    let Err(CallError::Rejected(close)) = outcome else { panic!("{outcome:?}") };
    assert_eq!(CloseReason::from(close.clone()), CloseReason::SchemaMismatch);
    close.to_string()
}

#[tokio::test(start_paused = true)]
async fn new_caller_calls_old_handler_and_receives_its_layouts_once() {
    let [a, b] = nodes().await;
    let handler = serve(&a, |order: Old| if order == old(0) { Err(order) } else { Ok(order) });
    let noted = New::Order { count: 1, note: Some(7), text: "tea".into() };
    assert_eq!(caller(&b).call(noted).await.unwrap(), new(1));
    let first = resolutions(&b).remove(0);
    let failed = caller(&b).call(new(0)).await;
    std::assert_matches!(failed, Err(CallError::Application(it)) if it == new(0));
    assert_eq!(refusals(&a), "0");
    for (request, lack) in [(New::Cancel, "variant `Old.Cancel`"), (new(256), "Old.Order.count")] {
        let refused = caller(&b).call(request).await;
        std::assert_matches!(&refused, Err(CallError::Unsupported(it)) if it.contains(lack));
    }
    assert!(Arc::ptr_eq(&first, &resolutions(&b)[0]));
    assert_eq!((handler.stats().served(), handler.stats().failed()), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn old_caller_sends_a_long_request_and_reports_an_unknown_variant() {
    let [a, b] = nodes().await;
    let handler = serve(&a, |order: New| Ok(if order == new(0) { New::Cancel } else { order }));
    let long = Old::Order { text: "x".repeat(100_000), count: 200 };
    assert!(caller(&b).call(long.clone()).await.unwrap() == long);
    std::assert_matches!(caller(&b).call(old(0)).await, Err(CallError::Decode(_)));
    assert_eq!((handler.stats().served(), refusals(&a).as_str()), (2, "0"));
}

#[tokio::test(start_paused = true)]
async fn request_goes_to_a_handler_whose_version_takes_it() {
    let [a, b, c] = nodes().await;
    let handlers = (serve::<Old>(&a, Ok), serve::<New>(&b, Ok));
    let caller = c.functions().caller::<New, New, New>().with_function_id("f");
    let caller = caller.prefer(crate::functions::Preference::Spread).build();
    caller.when().available().minimum_of(2).await;
    for request in [new(1), New::Cancel].into_iter().cycle().take(40) {
        assert_eq!(caller.call(request.clone()).await.unwrap(), request);
    }
    let served = [handlers.0.stats().served(), handlers.1.stats().served()];
    assert!(served[0] > 0 && served[0] + served[1] == 40, "{served:?}");
}

#[tokio::test(start_paused = true)]
async fn caller_follows_a_handler_that_changes_its_version() {
    let [a, b] = nodes().await;
    let caller = caller::<New>(&b);
    let handler = serve::<u8>(&a, Ok);
    for count in ["1", "2"] {
        let text = mismatch(caller.call(new(1)).await);
        assert!(text.contains("is an enum here and u8 at the handler; keep the type"), "{text}");
        assert_eq!(refusals(&a), count);
    }
    drop(handler);
    let handler = serve::<Old>(&a, Ok);
    assert_eq!(caller.call(new(1)).await.unwrap(), new(1));
    drop(handler);
    let _handler = serve::<New>(&a, Ok);
    assert_eq!(caller.call(New::Cancel).await.unwrap(), New::Cancel);
    assert!(resolutions(&b).is_empty());
}

#[tokio::test(start_paused = true)]
async fn call_does_not_run_if_its_response_or_error_is_unreadable() {
    let [a, b] = nodes().await;
    let handler = serve::<u8>(&a, Ok);
    let response = b.functions().caller::<u8, Old, u8>().with_function_id("f").build();
    assert!(mismatch(response.call(1).await).contains("in the response"));
    let error = b.functions().caller::<u8, u8, Old>().with_function_id("f").build();
    assert!(mismatch(error.call(1).await).contains("in the error"));
    let items = b.functions().caller::<u8, Streamed<u8>, u8>().with_function_id("f").build();
    assert!(mismatch(items.stream(1).await).contains("needs another name"));
    assert_eq!(handler.stats().served() + handler.stats().failed(), 0);
}

#[tokio::test(start_paused = true)]
async fn sealed_items_and_a_trailing_parameter_are_converted() {
    let [a, b] = nodes().await;
    let key = SharedKey::new("9f86d081884c7d659a2feaa0c55ad015");
    let zone = TrustZone::new("billing").require(key.clone());
    for node in [&a, &b] {
        node.discovery().add_ticket(key.issue(&node.local().id(), Expiration::Never)).unwrap();
    }
    let handler = a.functions().handler().with_function_id("f").zone(&zone);
    let repeat = async |order: Sealed<Old>, _| Ok::<_, ()>(stream::repeat(order).take(2));
    let _handler = handler.serve_stream(repeat).unwrap();
    let caller = b.functions().caller::<(Sealed<New>, Option<u8>), Streamed<Sealed<New>>, ()>();
    let (caller, order) = (caller.with_function_id("f").zone(&zone).build(), zone.seal(new(3)));
    let refused = caller.stream((order.clone(), Some(1))).await;
    std::assert_matches!(refused, Err(CallError::Unsupported(why)) if why.contains("parameter"));
    let items = caller.stream((order.clone(), None)).await.unwrap();
    assert_eq!(items.map(Result::unwrap).collect::<Vec<_>>().await, [order.clone(), order]);
}

#[tokio::test(start_paused = true)]
async fn variants_with_aliases_are_matched_by_name_despite_equal_fingerprints() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Ours {
        #[serde(alias = "Yes")]
        On,
        Off,
    }
    #[derive(PartialEq, Serialize, Deserialize)]
    enum Theirs {
        Off,
        #[serde(alias = "Yes")]
        On,
    }
    assert_eq!(
        checked_schema_of::<Ours>().fingerprint(),
        checked_schema_of::<Theirs>().fingerprint()
    );
    let [a, b] = nodes().await;
    let _handler = serve(&a, |mode: Theirs| if mode == Theirs::On { Ok(mode) } else { Err(mode) });
    assert_eq!(caller(&b).call(Ours::On).await.unwrap(), Ours::On);

    // The command and older callers present the fingerprint.
    let report =
        a.functions().handler_reports(&mut Declarations::new(SchemaChoice::None)).remove(0);
    let (on, timeout) = (Bytes::from_static(&[1]), std::time::Duration::from_secs(5));
    let mut responses = b.functions().call_encoded(&report, on.clone(), timeout).await.unwrap();
    assert_eq!(responses.next().await.unwrap().unwrap(), on);
}

#[test]
fn header_of_a_usable_call_is_that_of_the_previous_release() {
    let head = CallHeader {
        function: 1,
        types: 2,
        wait_ms: 3,
        length: 4,
        trace: None,
        unusable: None,
        item: None,
    };
    assert_eq!(head.to_bytes(), [1, 2, 3, 4, 0]);
    assert_eq!(decode_message::<CallHeader>(&[1, 2, 3, 4, 0]).unwrap().unusable, None);
}

#[test]
fn too_large_layouts_are_left_out_and_the_refusal_says_so() {
    let mut theirs = FunctionProfile::of::<Old, Old, Old>(None, None).handler_types(1);
    theirs.reports[2].role.clear();
    let size = schema::encode(&theirs).unwrap().len();
    theirs.reports[2].role = "x".repeat(192 * 1024 - size);
    let theirs = HandlerTypes::decode(&theirs.into_response()[1..]).unwrap();
    let refusal = CallConversions::plan(
        &FunctionProfile::of::<New, New, New>(None, None),
        theirs,
        super::Fidelity::Lossy,
    );
    assert!(refusal.is_err_and(|text| text.contains("too large")));
}
