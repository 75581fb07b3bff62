//! Collections that are declared: definitions, and `collection!`.

use mosaik::{
    Network, collection,
    collections::{
        CollectionDef, CollectionReader, CollectionWriter, Map, ReaderDef, ReaderOf, StoreId,
        WriterDef, WriterOf,
    },
    unique_id,
};
use mosaik_tests::{secs, within};

use super::{config, done, reach};

const ID: StoreId = unique_id!("tests.declared");
const SCORES: CollectionDef<Map<String, u64>> = CollectionDef::new(ID).with_config(config);
const READ: ReaderDef<Map<String, u64>> = SCORES.as_reader();
const WRITE: WriterDef<Map<String, u64>> = SCORES.as_writer();

#[mosaik::network_test(sim, seed = 1)]
async fn definitions_open_writers_and_readers(nodes: [Network; 4]) {
    let writer = SCORES.writer(&nodes[0]);
    let version = done(writer.insert("a".into(), 1)).await;
    let readers = [
        SCORES.reader(&nodes[1]),
        READ.open(&nodes[2]),
        CollectionDef::from_writer(&WRITE).reader(&nodes[3]),
    ];
    for reader in &readers {
        reach(reader.when(), version).await;
        assert_eq!((reader.len(), reader.group_id()), (1, writer.group_id()));
    }
    assert_eq!(WRITE.open(&nodes[0]).len(), 1);
    assert_eq!((CollectionDef::from_reader(&READ).store_id, WRITE.store_id), (ID, ID));
}

collection!(
    /// Points by player.
    pub Points = Map<String, u64>, "tests.points"
);
collection!(pub(crate) reader Shown = mosaik::collections::Vec<u64>, ID);
collection!(writer Written<T: mosaik::collections::Value> = mosaik::collections::Cell<T>, unique_id!("x"),);

#[mosaik::network_test(sim, seed = 1)]
async fn declaration_opens_the_named_collection(nodes: [Network; 2]) {
    let writer: WriterOf<Points> = Points::writer(&nodes[0]);
    let version = done(writer.insert("a".into(), 1)).await;
    let reader: ReaderOf<Points> =
        within(secs(20), "a reader", Points::online_reader(&nodes[1])).await;
    reach(reader.when(), version).await;
    assert_eq!(reader.get(&"a".into()), Some(1));
    let writer = within(secs(20), "a writer", Points::online_writer(&nodes[1])).await;
    done(writer.remove(&"a".into())).await;
}

#[mosaik::network_test(sim, seed = 1)]
async fn reader_and_writer_visibility_can_differ(nodes: [Network; 2]) {
    // The inherent functions of the crate, and the trait's.
    let shown = Shown::writer(&nodes[0]);
    let version = done(shown.push_back(7)).await;
    let reader = <Shown as CollectionReader>::reader(&nodes[1]);
    reach(reader.when(), version).await;
    assert_eq!(reader.front(), Some(7));
    let cell = <Written<u8> as CollectionWriter>::writer(&nodes[0]);
    let version = done(cell.write(3)).await;
    let reader = Written::<u8>::reader(&nodes[1]);
    reach(reader.when(), version).await;
    assert_eq!(reader.read(), Some(3));
}
