//! Nodes on loopback emit every metric of the table.

use std::any::Any;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::*;
use crate::{
    collections::{self, CollectionConfig, Map, Once, PriorityQueue, Set, WorkQueue},
    functions::Caller,
    network::NetworkBuilder,
    pipelines::{End, Pipeline},
    tickets::SharedKey,
};

/// Handles whose series would end with them.
type Handles = Box<dyn Any>;

const LIMIT: Duration = Duration::from_secs(60);

fn builder(network: NetworkId) -> NetworkBuilder {
    let discovery = discovery::Config::builder().with_local(false).with_mdns(false);
    let builder = Network::builder(network).offline().bind(([127, 0, 0, 1], 0).into());
    builder.with_discovery(discovery)
}

async fn node(network: NetworkId) -> Network {
    builder(network).build().await.unwrap()
}

/// A connection from another network, and a QUIC stream of an unknown kind.
async fn refuse_in_transport(a: &Network, b: &Network) -> Handles {
    let foreign = node(NetworkId::random()).await;
    // Only the refusal at `a` matters.
    let _ = foreign.discovery().sync_with(a.local().addr()).await;
    let stream = b.local().link(&a.local().id()).unwrap().open_unknown().await;
    Box::new((foreign, stream))
}

/// A number that can be sent, and read only if it is zero.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
struct Zero(u8);

impl TryFrom<u8> for Zero {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, Self::Error> {
        (number == 0).then_some(Self(0)).ok_or("not zero")
    }
}

impl From<Zero> for u8 {
    fn from(Zero(number): Zero) -> Self {
        number
    }
}

/// A subscription that lacks a ticket, one that ends for its items, and an item without a consumer.
async fn use_streams(a: &Network, b: &Network) -> Handles {
    let closed = a.streams().producer::<u8>().with_stream_id("closed");
    let closed = closed.require_ticket(SharedKey::new("a secret")).build().unwrap();
    let outside = b.streams().consumer::<u8>().with_stream_id("closed").build();
    let producer = a.streams().producer::<Zero>().with_stream_id("zeros").build().unwrap();
    let mut consumer = b.streams().consumer::<Zero>().with_stream_id("zeros").build();
    // A consumer decodes only while it is read.
    tokio::spawn(async move { while consumer.recv().await.is_some() {} });
    for _ in 0..20 {
        // It fails once the subscription has ended.
        let _ = producer.send(Zero(1)).await;
    }

    let unread = a.streams().producer::<u8>().with_stream_id("unread");
    let unread = unread.online_when(|consumers| consumers.minimum_of(0)).build().unwrap();
    unread.send(1).await.unwrap();
    Box::new((closed, outside, producer, unread))
}

/// A call that is refused for its types.
async fn use_functions(a: &Network, b: &Network) -> Handles {
    let handler = a.functions().handler().with_function_id("echo");
    let handler = handler.serve(|number: u8, _| async move { Ok::<_, ()>(number) }).unwrap();
    let caller: Caller<String, u8> = b.functions().caller().with_function_id("echo").build();
    caller.call(String::new()).await.unwrap_err();
    Box::new((handler, caller))
}

/// An item that fails.
async fn use_pipelines(a: &Network, b: &Network) -> Handles {
    let handler = a.functions().handler().with_function_id("broken");
    let handler = handler.serve(|_: u8, _| async { Err::<u8, ()>(()) }).unwrap();
    let caller: Caller<u8, u8> = b.functions().caller().with_function_id("broken").build();
    let builder = b.pipelines().builder("numbers").with_retry_for(Duration::ZERO);
    let pipeline: Pipeline<u8, u8> = builder.open(End::function(caller));
    pipeline.submit(1).await.unwrap().await.unwrap_err();
    Box::new((handler, pipeline))
}

/// A collection of each kind, one that fails, and a change of membership.
async fn use_collections(a: &Network, b: &Network) -> Handles {
    let map = Map::<u8, u8>::new(a, "map");
    map.when().online().await;
    Box::new((
        map,
        Map::<u8, u8>::reader(b, "map"),
        Map::<u8, u8>::client(b, "no members"),
        collections::Vec::<u8>::new(a, "vec"),
        Set::<u8>::new(a, "set"),
        Set::<u8>::new_with_config(a, "no voters", CollectionConfig::default().with_max_voters(0)),
        collections::Cell::<u8>::new(a, "cell"),
        Once::<u8>::new(a, "once"),
        PriorityQueue::<u8, u8, u8>::new(a, "queue"),
        WorkQueue::<u8>::new(a, "jobs"),
        collections::Topic::<u8>::new(a, "topic"),
        collections::Locks::<u8>::new(a, "locks"),
    ))
}

#[crate::group_state("counts", quorum = 1, shards = 2, key = u8, crate = crate)]
#[derive(Clone, Default)]
struct Counts;

#[crate::group_state(crate = crate)]
impl Counts {
    #[key(_key)]
    pub fn touch(&mut self, _key: u8) {}
}

/// A host, which needs a data directory.
async fn use_shards(network: NetworkId) -> Handles {
    let directory = tempfile::tempdir().unwrap();
    let node = builder(network).data_dir(directory.path()).build().await.unwrap();
    Box::new((node.host::<Counts>(), node, directory))
}

/// The runtime has one thread, so all samplers publish to the recorder of this one.
#[tokio::test]
async fn every_metric_of_the_table_is_emitted() {
    let kept = Kept::default();
    let _installed = set_default_local_recorder(&kept);
    let network = NetworkId::random();
    let (a, b) = (node(network).await, node(network).await);
    let work = async {
        b.discovery().sync_with(a.local().addr()).await.unwrap();
        tokio::join!(
            refuse_in_transport(&a, &b),
            use_streams(&a, &b),
            use_functions(&a, &b),
            use_pipelines(&a, &b),
            use_collections(&a, &b),
            use_shards(network),
        )
    };
    let _handles = timeout(LIMIT, work).await.expect("the nodes work together");
    let deadline = Instant::now() + LIMIT;
    loop {
        let series: Vec<_> = kept.0.lock().unwrap().keys().cloned().collect();
        let emitted: BTreeSet<_> =
            series.iter().filter_map(|line| line.split(' ').next()).collect();
        let names = ALL.iter().map(|metric| metric.name);
        let missing: Vec<_> = names.filter(|name| !emitted.contains(name)).collect();
        if missing.is_empty() {
            return;
        }
        assert!(Instant::now() < deadline, "nothing in this test makes a node emit {missing:?}");
        sleep(POLL_INTERVAL).await;
    }
}
