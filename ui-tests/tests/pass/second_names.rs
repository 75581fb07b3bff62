//! Streams and functions that are declared over existing types: their ids, sides and parameters.

use std::{any::type_name, marker::PhantomData, time::Duration};

use futures::{FutureExt, StreamExt};
use mosaik::{functions::CallError, streams::backoff::ConstantBuilder, *};
use serde::{Serialize, de::DeserializeOwned};

const NUMBERS: StreamId = unique_id!("declared.numbers");

/// By the item's own id.
#[stream(datum = String, id = String::derived_stream_id())]
pub struct Texts;

#[stream(datum = u64, id = NUMBERS)]
pub(crate) struct Numbers;

#[stream(
    "declared.listed",
    datum = Vec<Option<u8>>,
    require = |peer| peer.network_id().len() == 32,
    producer(require = |_| true, online_when = |c| c.minimum_of(1)),
    consumer(require = |peer| !peer.tags().contains(&tag!("banned")), online_when = |c| c.minimum_of(0)),
    buffer = 16,
    on_lag = "drop-oldest",
    backoff = ConstantBuilder::default().with_delay(Duration::from_secs(7)),
    max_consumers = 8
)]
#[derive(Debug, Clone)]
struct Listed;

#[stream(datum = u64, id = NUMBERS, only = "producer", online_when = |c| c.minimum_of(1))]
struct NumbersOut;

#[stream(datum = u64, id = NUMBERS, only = "consumer")]
struct NumbersIn;

#[stream(datum = u64, id = StreamId::from("declared.called"))]
struct Called;

#[stream("declared.generic", datum = T)]
struct Generic<T: Datum>(PhantomData<T>);

const ROOT: UniqueId = unique_id!("declared.root");

#[function(id = ROOT, only = "handler")]
async fn root(square: u32) -> u32 {
    if square == 0 {
        std::future::pending::<()>().await;
    }
    square.isqrt()
}

#[function(id = ROOT, only = "caller", timeout = Duration::from_secs(10), online_when = |c| c.minimum_of(2))]
async fn remote_root(square: u32) -> u32;

#[function(id = type_name::<repeat<T, N>>())]
async fn repeat<T, const N: usize>(value: T) -> Vec<T>
where
    T: Clone + Serialize + DeserializeOwned + Send + 'static,
{
    vec![value; N]
}

#[mosaik::network_test(sim)]
async fn both_ends_meet(nodes: [Network; 2]) {
    let mut inp = Listed::consumer(&nodes[1]);
    let out = Listed::online_producer(&nodes[0]).await;
    assert_eq!(out.config().buffer_size, 16);
    assert_eq!(out.config().on_lag, mosaik::streams::producer::OnLag::DropOldest);
    assert_eq!(inp.config().backoff.as_ref().unwrap()().next(), Some(Duration::from_secs(7)));
    out.send(vec![None, Some(1)]).await.unwrap();
    assert_eq!(inp.next().await, Some(vec![None, Some(1)]));
}

#[mosaik::network_test(sim)]
async fn sides_are_declared_apart(nodes: [Network; 2]) {
    let mut inp = NumbersIn::consumer(&nodes[1]);
    let out = NumbersOut::online_producer(&nodes[0]).await;
    out.send(7).await.unwrap();
    assert_eq!(inp.next().await, Some(7));
    assert_eq!(Numbers::producer(&nodes[0]).stream_id(), &NUMBERS);
}

#[mosaik::network_test(sim)]
async fn ids_come_from_wherever_it_says(network: Network) {
    assert_eq!(Texts::consumer(&network).stream_id(), &String::derived_stream_id());
    assert_eq!(Called::consumer(&network).stream_id(), &StreamId::from("declared.called"));
    let generic = Generic::<String>::consumer(&network);
    assert_eq!(generic.stream_id(), &StreamId::from("declared.generic"));
}

#[mosaik::network_test(sim)]
async fn function_takes_its_id_and_options_from_expressions(nodes: [Network; 3]) {
    let _first = root::serve(&nodes[0]).unwrap();
    let caller = remote_root::caller(&nodes[2]);
    assert_eq!((caller.function_id(), caller.call(9).await.unwrap()), (&ROOT, 3));
    std::assert_matches!(caller.call(0).await, Err(CallError::Timeout));

    assert_eq!(caller.when().online().now_or_never(), None);
    let _second = root::serve(&nodes[1]).unwrap();
    caller.when().online().await;
}

#[mosaik::network_test(sim)]
async fn instances_of_a_generic_function_are_served_apart(server: Network, user: Network) {
    let _numbers = repeat::<u8, 2>::serve(&server).unwrap();
    let _texts = repeat::<String, 1>::serve(&server).unwrap();
    assert_eq!(repeat::<u8, 2>::online_caller(&user).await.call(7).await.unwrap(), [7, 7]);
    assert_eq!(repeat::<String, 1>::caller(&user).call("a".into()).await.unwrap(), ["a"]);
}
