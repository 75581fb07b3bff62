//! The examples of the chapter on pipelines.

use futures::StreamExt;
use mosaik::{Network, collections::Topic, groups::Offset};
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
    use mosaik::groups::{Connect, GroupKey};

    let key = GroupKey::from_secret("open sesame");
    let [network, others @ ..] = nodes;
    let _others = others.each_ref().map(|node| Chain::join(node, key));

    // On three nodes:
    let _member = Chain::join(&network, key);

    // On any number of nodes:
    let _handler = check::serve(&network)?;

    // On each source, with a client or a member:
    let txs = admit::open(&network, &Chain::client(&network, key));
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
    pub fn import(&mut self, batch: Vec<(Offset, u64)>) {
        for (offset, amount) in batch {
            if offset > self.last {
                self.last = offset;
                self.sum += amount;
            }
        }
    }

    pub fn last(&self) -> Offset {
        self.last
    }
}

#[mosaik::pipeline(into = Totals::import)]
async fn import(batch: Vec<(Offset, u64)>);

async fn feed(network: &Network, topic: &Topic<u64>, totals: &TotalsHandle) -> anyhow::Result<()> {
    let imports = import::open(network, totals);

    let mut batches = topic.after(totals.last().await?).ready_chunks(256);
    while let Some(deliveries) = batches.next().await {
        let mut batch = Vec::new();
        for delivery in deliveries {
            let delivery = delivery?;
            batch.push((delivery.offset(), *delivery));
        }
        imports.submit(batch).await?.await?;
    }
    Ok(())
}

#[mosaik::network_test(sim)]
async fn two_feeders_that_restart_import_each_item_once(nodes: [Network; 3]) {
    let [topic, _others @ ..] = nodes.each_ref().map(|node| Topic::<u64>::new(node, "amounts"));
    let totals = Totals::join(&nodes[0], mosaik::GroupKey::from_secret("totals"));
    tokio::join!(topic.when().online(), totals.when().online());

    for round in 1..=3 {
        topic.push(5).await.unwrap();
        let feeders = futures::future::try_join(
            feed(&nodes[0], &topic, &totals),
            feed(&nodes[0], &topic, &totals),
        );
        tokio::select! {
            ended = feeders => panic!("{ended:?}"),
            _ = eventually(secs(10), "the sum", || totals.read(|totals| totals.sum == round * 5)) => {}
        }
    }
}
