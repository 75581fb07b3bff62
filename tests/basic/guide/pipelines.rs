//! The examples of the chapter on pipelines.

use std::pin::pin;

use futures::StreamExt;
use mosaik::{
    Network,
    collections::Topic,
    groups::{Connect, Offset},
    testing::reconfigure,
};
use mosaik_tests::{eventually, secs};

#[mosaik::data]
#[derive(Clone)]
pub struct Tx {
    from: String,
    amount: u64,
}

#[mosaik::data]
#[derive(Debug, PartialEq)]
pub struct Invalid;

// A stage. The outer error is retried, and the inner one refuses the item.
#[mosaik::function("rollup.check", errors = "text")]
async fn check(tx: Tx) -> anyhow::Result<Result<Tx, Invalid>> {
    Ok(if tx.amount > 0 { Ok(tx) } else { Err(Invalid) })
}

#[mosaik::group_state("rollup.chain", quorum = 3)]
#[derive(Clone, Default)]
pub struct Chain(Vec<Tx>);

#[mosaik::group_state]
impl Chain {
    pub fn submit(&mut self, tx: Tx) -> usize {
        self.0.push(tx);
        self.0.len()
    }
}

#[mosaik::pipeline("rollup.admit", key = tx.from, through(check), into = Chain::submit)]
pub async fn admit(tx: Tx) -> Result<usize, Invalid>;

#[mosaik::network_test(sim)]
async fn item_is_applied(nodes: [Network; 3]) -> anyhow::Result<()> {
    let [network, others @ ..] = nodes;
    let _others = others.each_ref().map(Network::join::<Chain>);

    // On three nodes:
    let _member = network.join::<Chain>();

    // On any number of nodes:
    let _handler = check::serve(&network)?;

    // On each source, with a client or a member:
    let txs = admit::open(&network, &network.client::<Chain>());
    let receipt = txs.submit(Tx { from: "ada".into(), amount: 5 }).await?;
    assert_eq!(receipt.await?, Ok(1));
    Ok(())
}

#[mosaik::group_state("guide.totals", quorum = 1)]
#[derive(Clone, Default)]
struct Totals {
    last: Offset,
    sum: u64,
}

#[mosaik::group_state]
impl Totals {
    pub fn import(&mut self, batch: Batch) -> bool {
        if batch.after > self.last {
            return false;
        }
        for (offset, amount) in batch.items {
            if offset > self.last {
                self.last = offset;
                self.sum += amount;
            }
        }
        true
    }

    pub fn last(&self) -> Offset {
        self.last
    }
}

#[mosaik::data]
#[derive(Clone)]
pub struct Batch {
    after: Offset,
    items: Vec<(Offset, u64)>,
}

#[mosaik::pipeline(into = Totals::import)]
async fn import(batch: Batch) -> bool;

fn key() -> mosaik::groups::GroupKey {
    mosaik::groups::GroupKey::from_secret("totals")
}

async fn feed(network: &Network, topic: &Topic<u64>) -> anyhow::Result<()> {
    let totals = Totals::client(network, key());
    let imports = import::open(network, &totals);

    let history = totals.history().await?;
    let mut after = totals.last().await?;
    let mut batches = pin!(topic.after(after).ready_chunks(256).take_until(history.ended()));

    while let Some(deliveries) = batches.next().await {
        let mut batch = Batch { after, items: Vec::new() };
        for delivery in deliveries {
            let delivery = delivery?;
            after = delivery.offset();
            batch.items.push((after, *delivery));
        }
        if !imports.submit(batch).await?.await? {
            break;
        }
    }
    Ok(())
}

#[mosaik::network_test(sim)]
async fn two_feeders_that_restart_import_each_item_once(nodes: [Network; 3]) {
    let [topic, _others @ ..] = nodes.each_ref().map(|node| Topic::<u64>::new(node, "amounts"));
    let totals = Totals::join(&nodes[0], key());
    tokio::join!(topic.when().online(), totals.when().online());

    for round in 1..=3 {
        topic.push(5).await.unwrap();
        let feeders = futures::future::try_join(feed(&nodes[1], &topic), feed(&nodes[2], &topic));
        tokio::select! {
            ended = feeders => panic!("{ended:?}"),
            _ = eventually(secs(10), "the sum", || totals.read(|totals| totals.sum == round * 5)) => {}
        }
    }
}

#[mosaik::network_test(sim)]
async fn idle_feeder_ends_at_a_restore_and_the_next_imports_what_was_undone(
    mut nodes: [Network; 4],
) {
    let (members, others) = nodes.split_at_mut(1);
    let topics = Vec::from_iter(others.iter().map(|node| Topic::<u64>::new(node, "amounts")));
    let old = Totals::join(&members[0], key());
    tokio::join!(topics[0].when().online(), old.when().online());

    let restore = async {
        let mut backup = Vec::new();
        old.backup(&mut backup).await.unwrap();
        topics[0].push(5).await.unwrap();
        eventually(secs(10), "the sum", || old.read(|totals| totals.sum == 5)).await;

        reconfigure(members, 0, |builder| builder.await_restore("guide.totals")).await;
        members[0].discovery().dial(others[0].local().addr()).await;
        let new = Totals::join(&members[0], key());
        new.when().online().await;
        new.restore(&backup[..]).await.unwrap();
        new
    };
    let (fed, new) = tokio::join!(feed(&others[0], &topics[0]), restore);
    fed.unwrap();

    // A batch that follows the undone one would pass over it.
    let after = old.read(|totals| totals.last);
    assert!(!new.import(Batch { after, items: Vec::new() }).await.unwrap());

    tokio::select! {
        ended = feed(&others[0], &topics[0]) => panic!("{ended:?}"),
        _ = eventually(secs(10), "the sum", || new.read(|totals| totals.sum == 5)) => {}
    }
}
