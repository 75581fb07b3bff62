//! Collections that `collection!` declares.

use mosaik::{Network, UniqueId, collection, collections::Map, unique_id};
use mosaik_tests::{secs, within};

use super::{done, reach};

const ID: UniqueId = unique_id!("tests.declared");

collection!(
    /// Points by player.
    pub Points = Map<String, u64>, "tests.points"
);
collection!(pub(crate) reader Shown = mosaik::collections::Vec<u64>, ID);
collection!(writer Written<T: mosaik::collections::Value> = mosaik::collections::Cell<T>, unique_id!("x"),);

#[mosaik::network_test(sim, seed = 1)]
async fn declaration_opens_the_named_collection(nodes: [Network; 2]) {
    let writer: Map<String, u64> = Points::writer(&nodes[0]);
    let version = done(writer.insert("a".into(), 1)).await;
    let reader: Map<String, u64, false> =
        within(secs(20), "a reader", Points::online_reader(&nodes[1])).await;
    reach(reader.when(), version).await;
    assert_eq!(reader.get(&"a".into()), Some(1));
    let writer = within(secs(20), "a writer", Points::online_writer(&nodes[1])).await;
    done(writer.remove(&"a".into())).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn reader_and_writer_visibility_can_differ(nodes: [Network; 2]) {
    // This crate has both sides.
    let shown = Shown::writer(&nodes[0]);
    let version = done(shown.push_back(7)).await;
    let reader = Shown::reader(&nodes[1]);
    reach(reader.when(), version).await;
    assert_eq!(reader.front(), Some(7));
    let cell = Written::<u8>::writer(&nodes[0]);
    let version = done(cell.write(3)).await;
    let reader = Written::<u8>::reader(&nodes[1]);
    reach(reader.when(), version).await;
    assert_eq!(reader.read(), Some(3));
}
