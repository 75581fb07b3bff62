//! No panic or error within a zone shows a value. Each test has a control outside the zone, which does.

use std::{collections::BTreeMap, panic::AssertUnwindSafe, process::Command};

use axum::response::IntoResponse;
use mosaik::{
    Bytes, Datum,
    collections::{CollectionConfig, Map},
    functions::CallError,
    futures::FutureExt,
    groups::{Configure, Consistency, GroupKey},
    pipelines::{End, Pipeline},
};
use mosaik_tests::{node_log::NodeLog, unique_name};
use serde::{Deserialize, Serialize};
use tracing::Level;

use super::*;

/// Occurs in each value.
const MARKER: &str = "bid-4711";

/// Runs a scenario in the zone and outside it. It returns the texts that its callers have got.
async fn assert_withheld(
    nodes: &[Network],
    scenario: impl AsyncFn(Option<&'static str>) -> String,
) {
    attest(nodes, &[]).await;

    for zone in [Some("billing"), None] {
        let log = NodeLog::listen_at(Level::DEBUG);
        let mut texts = scenario(zone).await;
        for node in &nodes[1..] {
            texts += &format!("\n{:?}\n", nodes[0].inspector().describe(node.local().id()).await);
        }
        texts += &log.lines();

        let shown = Vec::from_iter(texts.lines().filter(|line| line.contains(MARKER)));
        assert_eq!(shown.is_empty(), zone.is_some(), "{zone:?}: {shown:#?}");
        assert_eq!(texts.contains("is withheld in a trust zone"), zone.is_some(), "{zone:?}");
    }
}

/// Puts a builder into the zone, if there is one.
macro_rules! in_zone {
    ($builder:expr, $zone:expr) => {
        match $zone {
            Some(zone) => $builder.zone(zone),
            None => $builder,
        }
    };
}

/// A value that cannot be read, with an error that quotes it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String")]
struct Checked(String);

impl TryFrom<String> for Checked {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if text.contains(MARKER) { Err(format!("{text} is no bid")) } else { Ok(Self(text)) }
    }
}

#[mosaik::group_state("zones.bids", quorum = 1)]
#[derive(Clone, Default)]
struct Bids(Vec<String>);

#[mosaik::group_state]
impl Bids {
    /// Panics at a second bid, and quotes the first.
    pub fn place(&mut self, bid: String) {
        assert!(self.0.is_empty(), "{:?}", self.0);
        self.0.push(bid);
    }

    pub fn check(&mut self, bid: Checked) {
        self.0.push(bid.0);
    }

    pub fn best(&self) -> u64 {
        panic!("{:?}", self.0)
    }
}

fn join(node: &Network, zone: Option<&'static str>) -> BidsHandle {
    Bids::join_as(node, GroupKey::from_secret("bids"), |group| in_zone!(group, zone))
}

#[mosaik::network_test(sim)]
async fn command_that_panics_shows_no_bid_of_another_caller(nodes: [Network; 2]) {
    assert_withheld(&nodes, async |zone| {
        let member = join(&nodes[1], zone);
        member.when().online().await;
        member.place(MARKER.into()).await.unwrap();
        format!("{:?}", member.place("another".into()).await.unwrap_err())
    })
    .await;
}

#[mosaik::network_test(sim)]
async fn query_of_a_client_that_panics_shows_no_bid(nodes: [Network; 2]) {
    assert_withheld(&nodes, async |zone| {
        let member = join(&nodes[1], zone);
        member.when().online().await;
        member.place(MARKER.into()).await.unwrap();

        let key = GroupKey::from_secret("bids");
        let client = Bids::client_as(&nodes[0], key, |group| in_zone!(group, zone));
        sleep(secs(5)).await;
        format!("{:?}", client.best().await.unwrap_err())
    })
    .await;
}

#[mosaik::network_test(sim)]
async fn command_that_cannot_be_decoded_shows_no_bid(nodes: [Network; 2]) {
    assert_withheld(&nodes, async |zone| {
        let member = join(&nodes[1], zone);
        member.when().online().await;
        format!("{:?}", member.check(Checked(MARKER.into())).await.unwrap_err())
    })
    .await;
}

#[mosaik::network_test(sim)]
async fn collection_that_cannot_decode_a_value_shows_neither_it_nor_its_key(nodes: [Network; 2]) {
    assert_withheld(&nodes, async |zone| {
        let config = in_zone!(CollectionConfig::default(), zone);
        let map = Map::<String, Checked>::new_with_config(&nodes[1], "bids", config);
        map.when().online().await;
        map.insert(MARKER.into(), Checked(MARKER.into())).await.unwrap_err().to_string()
    })
    .await;
}

/// A value that cannot be carried as JSON, with an error that quotes its key.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Twice(#[serde(with = "mosaik::primitives::json")] Flattened);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Flattened {
    #[serde(flatten)]
    first: BTreeMap<String, u8>,
    #[serde(flatten)]
    second: BTreeMap<String, u8>,
}

#[mosaik::network_test(sim)]
async fn collection_that_cannot_encode_a_value_does_not_show_it(nodes: [Network; 2]) {
    assert_withheld(&nodes, async |zone| {
        let config = in_zone!(CollectionConfig::default(), zone);
        let map = Map::<u8, Twice>::new_with_config(&nodes[1], "bids", config);
        let keys = BTreeMap::from([(MARKER.into(), 1)]);
        let value = Twice(Flattened { first: keys.clone(), second: keys });
        map.insert(1, value).await.unwrap_err().to_string()
    })
    .await;
}

#[mosaik::replicated("panics.drafts", zone = "billing")]
struct Drafts {
    bids: Map<u8, Twice>,
}

#[mosaik::replicated("panics.drafts")]
struct OpenDrafts {
    bids: Map<u8, Twice>,
}

#[mosaik::network_test(sim)]
async fn transaction_shows_no_value_in_its_error_or_its_panic(nodes: [Network; 2]) {
    let keys = BTreeMap::from([(MARKER.to_owned(), 1)]);
    let value = Twice(Flattened { first: keys.clone(), second: keys });

    macro_rules! texts_of {
        ($drafts:ty) => {{
            let drafts = <$drafts>::writer(&nodes[1]);
            drafts.when().online().await;
            let not_encoded = drafts.transaction(|tx| {
                tx.bids().insert(1, value.clone());
                Ok(())
            });
            let error = not_encoded.await.unwrap_err();

            let panicking = drafts.transaction(|_| -> Result<(), _> { panic!("{value:?}") });
            let panic = AssertUnwindSafe(panicking).catch_unwind().await.unwrap_err();
            format!("{error:?}\n{:?}", panic.downcast_ref::<String>())
        }};
    }

    assert_withheld(&nodes, async |zone| match zone {
        Some(_) => texts_of!(Drafts),
        None => texts_of!(OpenDrafts),
    })
    .await;
}

#[mosaik::network_test(sim)]
async fn local_read_that_panics_shows_no_bid_to_a_public_function(nodes: [Network; 2]) {
    assert_withheld(&nodes, async |zone| {
        let member = join(&nodes[1], zone);
        member.when().online().await;
        member.place(MARKER.into()).await.unwrap();

        let handler = nodes[1].functions().handler().with_function_id("public");
        let _handler = handler.serve(move |is_query: bool, _| {
            let member = member.clone();
            async move {
                match is_query {
                    true => member
                        .query(BidsQuery::Best {}, Consistency::Weak)
                        .await
                        .map(|_| 0_u64)
                        .or(Err(())),
                    false => member.read(|bids| panic!("{:?}", bids.0)),
                }
            }
        });

        let caller = nodes[0].functions().caller::<bool, u64, ()>().with_function_id("public");
        let caller = caller.build();
        format!(
            "{:?}",
            [caller.call(true).await.unwrap_err(), caller.call(false).await.unwrap_err()]
        )
    })
    .await;
}

#[test]
fn http_response_to_an_error_of_a_function_does_not_log_it() {
    let log = NodeLog::listen_at(Level::DEBUG);
    let _ = secret("the program has a zone");

    let _ = CallError::Application(MARKER).into_response();
    assert_eq!([log.count("an HTTP request has failed"), log.count(MARKER)], [1, 0]);
}

/// A type with a hand-written encoding, whose error quotes the item.
struct RawBid;

impl Datum for RawBid {
    type EncodeError = std::fmt::Error;
    type DecodeError = std::io::Error;

    fn encode(&self) -> Result<Bytes, Self::EncodeError> {
        Ok(MARKER.into())
    }

    fn decode(bytes: &[u8]) -> Result<Self, Self::DecodeError> {
        Err(std::io::Error::other(String::from_utf8_lossy(bytes)))
    }
}

#[mosaik::network_test(sim)]
async fn item_that_cannot_be_decoded_is_not_shown(nodes: [Network; 2]) {
    assert_withheld(&nodes, async |zone| {
        let producer = in_zone!(nodes[0].streams().producer::<RawBid>(), zone).build().unwrap();
        let mut consumer = in_zone!(nodes[1].streams().consumer::<RawBid>(), zone).build();
        assert!(producer.send(RawBid).await.is_ok());
        assert!(timeout(secs(5), consumer.recv()).await.is_err());
        String::new()
    })
    .await;
}

/// Runs a pipeline with one stage for one item, and returns the text of the item's failure.
async fn failure_at_stage(
    nodes: &[Network],
    zone: Option<&'static str>,
    stage: fn(String) -> Result<(), String>,
) -> String {
    let handler = in_zone!(nodes[1].functions().handler().with_function_id("stage"), zone);
    let _handler = handler.serve(move |bid: String, _| async move { stage(bid) }).unwrap();
    let caller = nodes[0].functions().caller::<String, (), String>().with_function_id("stage");

    let pipeline = nodes[0].pipelines().builder("bids").with_retry_for(secs(5));
    let pipeline: Pipeline<String, ()> =
        pipeline.open(End::function(in_zone!(caller, zone).build()));
    pipeline.submit(MARKER.into()).await.unwrap().await.unwrap_err().to_string()
}

#[mosaik::network_test(sim)]
async fn stage_that_panics_shows_no_bid(nodes: [Network; 2]) {
    let scenario = async |zone| failure_at_stage(&nodes, zone, |bid| panic!("{bid}")).await;
    assert_withheld(&nodes, scenario).await;
}

#[mosaik::network_test(sim)]
async fn error_of_a_stage_reaches_only_its_own_receipt(nodes: [Network; 2]) {
    assert_withheld(&nodes, async |zone| {
        let receipt = failure_at_stage(&nodes, zone, Err).await;
        assert!(receipt.contains(MARKER), "{receipt}");
        String::new()
    })
    .await;
}

#[mosaik::network_test(sim)]
async fn sealed_value_stays_hidden_from_a_panic_outside_its_zone(nodes: [Network; 2]) {
    let log = NodeLog::listen();
    let handler = nodes[1].functions().handler().with_function_id("public");
    let _handler = handler.serve(async |end: usize, _| {
        let _ = secret(MARKER).map(|text| text[..end].len());
        Ok::<_, ()>(())
    });

    let caller = nodes[0].functions().caller::<usize, (), ()>().with_function_id("public").build();
    caller.call(100).await.unwrap_err();
    assert_eq!([log.count("a function panicked"), log.count(MARKER)], [1, 0]);
}

#[test]
fn program_with_a_zone_prints_only_the_place_of_a_panic() {
    for (flags, is_shown) in [(&["--zone"][..], false), (&[], true)] {
        let mut program = Command::new(env!("CARGO_BIN_EXE_newcomer"));
        let output = program.args(["panic", "--network", &unique_name()]).args(flags).output();
        let errors = String::from_utf8(output.unwrap().stderr).unwrap();

        assert!(errors.contains("panicked at") && errors.contains("newcomer.rs:"), "{errors}");
        assert_eq!(errors.contains("a bid of 4711"), is_shown, "{errors}");
    }
}
