//! `#[replicated]`: every documented form.

use std::time::Duration;

use mosaik::{
    Network,
    collections::{CellCommand, MapCommand, QueueCommand},
    data,
    groups::ConsensusConfig,
    replicated,
};

#[data]
#[derive(Clone, Debug, PartialEq)]
pub struct Player {
    name: String,
}

type Shelf = mosaik::collections::Set<String>;

/// All kinds, under their bare names, and other types.
#[replicated("ui.world", quorum = elastic, consensus = ConsensusConfig::fast(), max_voters = 3)]
#[derive(Debug, PartialEq)]
pub struct World {
    /// Who is there.
    pub players: Map<u64, Player>,
    pub events: Vec<u8>,
    pub banned: Set<u64>,
    pub motd: Cell<String>,
    pub genesis: Once<u64>,
    pub jobs: PriorityQueue<u64, u64, Player>,
    /// A collection by another name.
    pub shelf: Shelf,
    /// Any other type is a cell, also what std calls by the name of a collection.
    pub log: std::vec::Vec<u8>,
    pub r#type: Option<Player>,
}

macro_rules! shared {
    ($(#[$meta:meta])* $name:ident { $($field:ident: $ty:ty),* } = $intent:literal) => {
        $(#[$meta])*
        #[mosaik::replicated($intent)]
        struct $name { $($field: $ty),* }
    };
}

shared! {
    /// Types arrive in invisible groups.
    Written { names: mosaik::collections::Map<u64, String>, count: u64 } = "ui.written"
}

fn player(name: &str) -> Player {
    Player { name: name.into() }
}

#[mosaik::network_test(sim)]
async fn struct_is_written_and_read_by_commands(nodes: [Network; 2]) {
    let world = World::writer(&nodes[0]);
    let reader = World::reader(&nodes[1]);
    world.when().online().await;
    let version = world
        .execute_many(vec![
            WorldCommand::Players(MapCommand::Insert(1, player("ann"))),
            WorldCommand::Jobs(QueueCommand::Insert(1, 2, player("bob"))),
            WorldCommand::Type(CellCommand::Write(Some(player("eve")))),
            WorldCommand::Log(CellCommand::Write(vec![1, 2])),
        ])
        .await
        .unwrap();
    reader.when().reaches(version).await;
    assert_eq!(reader.players().get(&1), Some(player("ann")));
    assert_eq!(reader.r#type().read(), Some(Some(player("eve"))));
    assert_eq!(reader.read(|world: &World| world.clone()), world.read(Clone::clone));
    let moved = world.transaction(|tx| {
        let player = tx.players().take(&1);
        tx.shelf().insert_for("for a while".into(), Duration::from_secs(60));
        tx.genesis().set(7);
        Ok(player)
    });
    assert_eq!(moved.await.unwrap(), Some(player("ann")));
    assert_eq!((world.players().len(), world.genesis().read()), (0, Some(7)));
}

#[mosaik::network_test(sim)]
async fn a_struct_may_stand_in_a_function_or_come_from_a_macro(network: Network) {
    #[replicated]
    struct Local {
        names: Map<u64, String>,
    }
    let (local, written) = (Local::writer(&network), Written::writer(&network));
    local.when().online().await;
    written.when().online().await;
    local.names().insert(1, "here".into()).await.unwrap();
    written.execute(WrittenCommand::Count(CellCommand::Write(3))).await.unwrap();
    assert_eq!((local.names().len(), written.count().read()), (1, Some(3)));
    assert!(written.names().is_empty());
}
