//! A node of the service that is no member: a client of the group and of the map, and a reader that
//! tails the map. Like `node.rs`, it is also compiled against the newest release.

use std::{process::ExitCode, sync::Arc};

use anyhow::Result;
use mosaik::{
    Network, SecretKey,
    collections::{CollectionClient, Map},
    discovery::{Discovery, PeerEntry},
    futures::future::BoxFuture,
    groups::Client,
};
use tokio::{runtime::Handle, task::block_in_place};

use super::node::{
    Journal, JournalAnswer, JournalCommand, JournalQuery, MAP, NodeEvent, Order, RolloutNodeArgs,
    ServiceObject, group_builder, report, report_panics, serve_clients, text_of,
};

/// The number of members from which on a reader tails one of them.
const ENOUGH_MEMBERS: u8 = 16;

/// Runs the program.
pub fn serve_guest() -> ExitCode {
    report_panics();
    main()
}

#[mosaik::main("rollout", offline = true)]
async fn main(network: Network, args: RolloutNodeArgs) -> Result<()> {
    simulate_members(&network).await?;
    let group = group_builder(&network, &args).with_state_machine(Journal::default()).client();
    let map = TailedMap {
        client: Map::<u64, Order>::client_with_config(&network, MAP, args.map_config()),
        reader: Map::<u64, Order>::reader_with_config(&network, MAP, args.map_config()),
        discovery: network.discovery().clone(),
    };
    serve_clients(&network, [Arc::new(group), Arc::new(map)], args.process).await
}

/// Fills this node's catalog with members that have no address, so that its reader tails a real one.
async fn simulate_members(network: &Network) -> Result<()> {
    let mut catalog = network.discovery().catalog_watch();
    let groups = loop {
        if let Some(member) = catalog.borrow().peers().find(|peer| peer.groups().len() == 2) {
            break Vec::from_iter(member.groups().iter().copied());
        }
        catalog.changed().await?;
    };
    for number in 0..ENOUGH_MEMBERS {
        let id = SecretKey::from_bytes(&[u8::MAX - number; 32]).public();
        let record = PeerEntry::new(*network.network_id(), id).add_groups(groups.clone());
        network.discovery().insert(record);
    }
    Ok(())
}

impl ServiceObject for Client<Journal> {
    fn write(&self, key: u64) -> BoxFuture<'_, bool> {
        let record = JournalCommand::Record { key, text: text_of(key) };
        Box::pin(async { self.execute(record).await.is_ok() })
    }

    fn keys(&self) -> Vec<u64> {
        let query = self.query(JournalQuery::IntactKeys {});
        match block_in_place(|| Handle::current().block_on(query)) {
            Ok(JournalAnswer::IntactKeys(keys)) => keys,
            Err(_) => Vec::new(),
        }
    }
}

struct TailedMap {
    client: CollectionClient<Map<u64, Order>>,
    reader: Map<u64, Order, false>,
    discovery: Discovery,
}

impl ServiceObject for TailedMap {
    fn write(&self, key: u64) -> BoxFuture<'_, bool> {
        Box::pin(async move { self.client.insert(key, Order { text: text_of(key) }).await.is_ok() })
    }

    fn keys(&self) -> Vec<u64> {
        if !self.discovery.me().groups().is_empty() {
            report(NodeEvent::Violation("the reader has become an observer".into()));
        }
        let orders = self.reader.iter();
        orders.filter_map(|(key, order)| (order.text == text_of(key)).then_some(key)).collect()
    }
}
