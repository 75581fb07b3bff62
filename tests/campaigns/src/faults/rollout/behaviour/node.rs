//! A member or a client of the shop. Each orders, queries and subscribes.

use std::{collections::BTreeSet, panic, process::ExitCode, sync::Arc, time::Duration};

use anyhow::{Result, bail};
use clap::Parser;
use futures::{StreamExt, stream};
use mosaik::{
    Bytes, Group, Network,
    groups::{
        CommandError, Connect, GroupEvent, GroupKey, GroupLink, Offset, OutboxError, Quorum,
        ResultsReport, Subscription, WithKey,
    },
};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    sync::{broadcast::Receiver, watch},
    time::{sleep, timeout},
};

use super::shop::{
    BUILD, OrderKind, PANIC, Sale, SaleReceipt, Shop, ShopBuild, ShopHandle, ShopReply, StoredSale,
};
use crate::faults::{
    options::InjectedBug,
    rollout::node::{
        ClientTarget, NodeEvent, NodeRequest, RETRY_PAUSE, now, report, report_panics,
    },
};

const CHUNK_BYTES: u64 = 250_000;
/// A process sends each kind that panics once in this many orders, since a panic rebuilds the state.
const PANIC_PERIOD: u64 = 32;
const REPORT_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Parser)]
struct ShopArgs {
    /// The number of this process among all that the run has started
    process: u64,
    /// Be a member with this quorum, instead of a client
    #[arg(long)]
    quorum: Option<usize>,
    #[arg(long)]
    kind: Vec<OrderKind>,
    #[arg(long)]
    inject: Option<InjectedBug>,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum ShopEvent {
    Response(SaleReceipt),
    Panicked {
        key: u64,
        kind: OrderKind,
        index: u64,
    },
    /// The result of a strong query for the order at this index.
    Queried {
        key: u64,
        index: u64,
        stored: Option<StoredSale>,
    },
    Item(Offset, Sale),
    Results(ResultsReport),
    Recomputed(u64, u64),
    /// An event that only recomputed commands can explain.
    Alarm(String),
    Contents(ShopContents),
}

/// A member's local state.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShopContents {
    pub sales: Vec<StoredSale>,
    pub items: Vec<(Offset, Sale)>,
    pub ballast_bytes: u64,
}

impl ShopContents {
    fn of(shop: &Shop) -> Self {
        Self {
            sales: shop.sales.values().copied().collect(),
            items: shop.sold.iter().map(|(offset, sale)| (offset, *sale)).collect(),
            ballast_bytes: shop.ballast.values().map(|chunk| chunk.len() as u64).sum(),
        }
    }
}

/// Runs a program of `--change behaviour`.
pub fn serve_shop(build: ShopBuild) -> ExitCode {
    BUILD.get_or_init(|| build);
    report_panics();
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        if panic.payload_as_str() != Some(PANIC) {
            report(panic);
        }
    }));
    main()
}

#[mosaik::main("rollout", offline = true)]
async fn main(network: Network, args: ShopArgs) -> Result<()> {
    args.inject.into_iter().for_each(|bug| bug.fault().begin_in_process());
    let key = GroupKey::from_secret("rollout");
    let Some(quorum) = args.quorum else {
        let shop = Shop::client(&network, key);
        tokio::spawn(report_items(shop.sold().subscribe("billing")));
        return Customer { shop, once: |shop, key| shop.once(key), args }.serve(None).await;
    };
    let builder = network.groups().with_key(key).with_quorum(Quorum::Strict(quorum));
    let group = builder.with_state_machine(Shop::default()).join();
    tokio::spawn(report_results(group.clone(), group.events()));
    let shop = ShopHandle::from(group.clone());
    tokio::spawn(report_items(shop.sold().after(Offset::START)));
    Customer { shop, once: |shop, key| shop.once(key), args }.serve(Some(group)).await
}

async fn report_items(mut items: Subscription<Sale>) {
    while let Some(item) = items.next().await {
        let done = async {
            let item = item?;
            report(ShopEvent::Item(item.offset(), *item));
            item.done().await
        };
        match done.await {
            Ok(_) | Err(OutboxError::GroupTerminated) => {}
            Err(error) => report(ShopEvent::Alarm(error.to_string())),
        }
    }
}

async fn report_results(group: Group<Shop>, mut events: Receiver<GroupEvent>) {
    let mut reported = ResultsReport::default();
    while !events.is_closed() {
        match timeout(REPORT_INTERVAL, events.recv()).await {
            Ok(Ok(GroupEvent::Recomputed { first, last, .. })) => {
                report(ShopEvent::Recomputed(first.0, last.0));
            }
            Ok(Ok(GroupEvent::Diverged { index, .. })) => {
                report(ShopEvent::Alarm(format!("equal builds have diverged at {index}")));
            }
            _ => {}
        }
        let results = group.results_report();
        if results != reported {
            report(ShopEvent::Results(results.clone()));
            reported = results;
        }
    }
}

type KeyedShop = ShopHandle<Shop, WithKey<Shop>>;

struct Customer<L: GroupLink<Machine = Shop>> {
    shop: ShopHandle<Shop, L>,
    once: fn(&L, u64) -> KeyedShop,
    args: ShopArgs,
}

impl<L: GroupLink<Machine = Shop>> Customer<L> {
    async fn serve(self, member: Option<Group<Shop>>) -> Result<()> {
        let customer = Arc::new(self);
        let stop = watch::Sender::new(false);
        let mut requests = BufReader::new(tokio::io::stdin()).lines();
        while let Some(request) = requests.next_line().await? {
            match (serde_json::from_str(&request)?, &member) {
                (NodeRequest::Fill { bytes, .. }, _) => customer.fill(bytes).await,
                // The task outlives `main`, so it goes on ordering while the node leaves.
                (NodeRequest::StartClients { pause }, _) => {
                    tokio::spawn(customer.clone().run(pause, stop.subscribe()));
                }
                (NodeRequest::StopClients, _) => _ = stop.send_replace(true),
                (NodeRequest::ReportState, Some(group)) => {
                    report(ShopEvent::Contents(group.read(ShopContents::of)));
                }
                // The driver repeats it on each member until the group is open.
                (NodeRequest::Upgrade, Some(group)) => _ = group.accept_results().await,
                (request, None) => bail!("a client cannot handle {request:?}"),
            }
        }
        Ok(())
    }

    async fn fill(&self, bytes: u64) {
        let chunk = &Bytes::from(vec![1; CHUNK_BYTES as usize]);
        let write = |key| async move {
            while self.shop.fill(key, chunk.clone()).await.is_err() {
                sleep(RETRY_PAUSE).await;
            }
        };
        stream::iter(0..bytes / CHUNK_BYTES).for_each_concurrent(4, write).await;
        report(NodeEvent::ClientsStopped);
    }

    /// Orders until it is stopped, and then repeats each order that has a `once` key.
    async fn run(self: Arc<Self>, pause: Duration, stop: watch::Receiver<bool>) {
        let mut once_keys = BTreeSet::new();
        for number in (0..).take_while(|_| !*stop.borrow()) {
            let own = self.args.process << 32 | number;
            report(NodeEvent::Began(ClientTarget::Group, own));
            if number % 4 == 3 {
                // Keys follow the clock, so each process repeats those of others, up to 3 s later.
                let tenths = now().as_millis() / 100 - u128::from(number / 4 % 4 * 10);
                let key = u64::from(tenths as u32);
                once_keys.insert(key);
                self.order_once(key).await;
            } else {
                let mut panics = self.args.kind.iter().filter(|kind| kind.panics_in().is_some());
                let kind = panics.nth((number % PANIC_PERIOD) as usize).copied();
                let kind = kind.unwrap_or(self.ordinary_kind(number));
                if let Some(index) = order(&self.shop, own, kind).await
                    && (kind == OrderKind::State || kind.panics_in().is_some())
                    && let Ok(stored) = self.shop.find(own).await
                {
                    report(ShopEvent::Queried { key: own, index, stored });
                }
            }
            report(NodeEvent::Acknowledged(ClientTarget::Group, own));
            sleep(pause).await;
        }
        stream::iter(once_keys).for_each_concurrent(16, |key| self.order_once(key)).await;
        report(NodeEvent::ClientsStopped);
    }

    /// These orders never panic, since that would leave the key to a second command.
    async fn order_once(&self, key: u64) {
        order(&(self.once)(&self.shop, key), key, self.ordinary_kind(key)).await;
    }

    /// Returns the kinds that do not panic, in turn.
    fn ordinary_kind(&self, number: u64) -> OrderKind {
        let kinds = Vec::from_iter(self.args.kind.iter().filter(|it| it.panics_in().is_none()));
        (number as usize).checked_rem(kinds.len()).map_or(OrderKind::Unchanged, |it| *kinds[it])
    }
}

/// Submits an order at most once, reports its result, and returns its index if that is known.
async fn order<L: GroupLink<Machine = Shop>>(
    shop: &ShopHandle<Shop, L>,
    key: u64,
    kind: OrderKind,
) -> Option<u64> {
    let mut result = shop.order(key, kind).await;
    loop {
        result = match result {
            Ok(receipt) => {
                report(ShopEvent::Response(receipt));
                return Some(receipt.sale.index);
            }
            Err(CommandError::Panicked { index, .. }) => {
                report(ShopEvent::Panicked { key, kind, index: index.0 });
                return Some(index.0);
            }
            Err(CommandError::Offline(..)) => {
                sleep(RETRY_PAUSE).await;
                shop.order(key, kind).await
            }
            Err(CommandError::Timeout(pending)) => pending.retry().await.map(|it| match it[0] {
                ShopReply::Order(receipt) => receipt,
                ShopReply::Fill(()) => panic!("order {key} has the response of another command"),
            }),
            Err(error) => {
                report(NodeEvent::CallFailed(format!("order {key}: {error}")));
                return None;
            }
        };
    }
}
