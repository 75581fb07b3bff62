//! Types of `#[mosaik::data]` as parameters.

use futures::StreamExt;
use mosaik::{Network, primitives::datum::Identity};

use super::{key, soon};

#[mosaik::data("tests.types.transfer")]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Transfer(u8);

#[mosaik::data("tests.types.batch")]
pub struct Batch<T>(Vec<T>);

#[mosaik::stream("tests.types.signed")]
pub struct Signed<T>(T);

#[mosaik::group_state("tests.types.latest", quorum = 1)]
#[derive(Clone, Default)]
pub struct Latest<T: Clone + Default + Sync>(T);

#[mosaik::group_state]
impl<T: Clone + Default + Sync> Latest<T> {
    pub fn replace(&mut self, value: T) -> T {
        std::mem::replace(&mut self.0, value)
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn named_data_is_a_parameter_of_a_stream_and_a_state(nodes: [Network; 2]) {
    assert_ne!(Signed::<Batch<Transfer>>::TYPE_ID, Signed::<Batch<u8>>::TYPE_ID);

    let producer = Signed::<Transfer>::producer(&nodes[0]);
    let mut consumer = Signed::<Transfer>::consumer(&nodes[1]);
    assert!(soon(producer.send(Signed(Transfer(7)))).await.is_ok());
    let Signed(transfer) = soon(consumer.next()).await.unwrap();

    let latest = Latest::<Transfer>::join(&nodes[1], key());
    soon(latest.when().online()).await;
    latest.replace(transfer).await.unwrap();
    assert_eq!(latest.replace(Transfer(0)).await.unwrap(), Transfer(7));
}
