//! A shop in two builds. Each order names the difference between them that it meets, if any.

use std::{
    panic::resume_unwind,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use futures::future::BoxFuture;
use mosaik::{
    Network,
    groups::{
        ApplyContext, ClientOf, CommandError, ConsensusConfig, GroupBuilder, GroupEvent, GroupKey,
        Offset, Outbox, OutboxHandle, Quorum, ResultsReport,
    },
    private::groups::GroupStateImplBlock,
};
use serde::{Deserialize, Serialize};
use tokio::{sync::broadcast, time::Duration};

use super::BuildPlan;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShopBuild {
    Old,
    New,
}

impl ShopBuild {
    pub const fn id(self) -> &'static str {
        match self {
            Self::Old => "old",
            Self::New => "new",
        }
    }

    pub fn join(self, node: &Network, plan: &BuildPlan) -> Arc<dyn ShopMember> {
        let group = builder(node, plan);
        match self {
            Self::Old => {
                Arc::new(old::Shop::open(group.with_state_machine(old::Shop::default()).join()))
            }
            Self::New => {
                Arc::new(new::Shop::open(group.with_state_machine(new::Shop::default()).join()))
            }
        }
    }
}

pub fn client(node: &Network, plan: &BuildPlan) -> Arc<dyn ShopLink> {
    Arc::new(old::Shop::__over(
        builder(node, plan).with_state_machine(old::Shop::default()).client(),
    ))
}

fn builder<'a>(node: &'a Network, plan: &BuildPlan) -> GroupBuilder<'a> {
    let consensus = ConsensusConfig::builder()
        .with_bootstrap_delay(Duration::from_millis(200))
        .with_stabilization(Duration::from_millis(500));
    (node.groups().with_key(GroupKey::from_secret("rollouts")))
        .with_quorum(Quorum::Strict(plan.members))
        .with_consensus_config(consensus.build().expect("the timing is valid"))
        .snapshot_every(plan.snapshot_every)
}

/// A difference between the builds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShopChange {
    /// The response, the item and the state differ.
    Price,
    /// Only the response differs.
    Response,
    /// Only the state differs.
    State,
    MendedPanic,
    NewPanic,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShopOrder {
    pub id: u64,
    pub change: Option<ShopChange>,
}

impl ShopOrder {
    /// Returns the build that panics at this order, and the one that applies it.
    pub const fn panics_in(self) -> Option<(ShopBuild, ShopBuild)> {
        match self.change {
            Some(ShopChange::MendedPanic) => Some((ShopBuild::Old, ShopBuild::New)),
            Some(ShopChange::NewPanic) => Some((ShopBuild::New, ShopBuild::Old)),
            _ => None,
        }
    }
}

/// The item of an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invoice {
    pub index: u64,
    pub order: ShopOrder,
    /// The number of earlier sales.
    pub number: usize,
    pub priced_by: Option<ShopBuild>,
}

/// An applied order, as a response or as a part of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sale {
    pub invoice: Invoice,
    /// Set by [`ShopChange::Response`] in a response, and by [`ShopChange::State`] in the state.
    pub noted_by: Option<ShopBuild>,
}

impl Sale {
    /// Returns the build that has computed it, if that shows.
    pub fn build(self) -> Option<ShopBuild> {
        let applied_by = self.invoice.order.panics_in().map(|(_, other)| other);
        self.noted_by.or(self.invoice.priced_by).or(applied_by)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OrderResult {
    Sold(Sale),
    Panicked {
        index: u64,
    },
    /// An error that a stop or a crash may cause.
    Unknown,
    /// Any other error.
    Failed(String),
}

/// A copy of one member's state.
#[derive(Debug, PartialEq, Eq)]
pub struct ShopState {
    pub sales: Vec<Sale>,
    pub items: Vec<(Offset, Invoice)>,
    pub is_corrupt: bool,
}

/// A member or a client, of either build.
pub trait ShopLink: Send + Sync {
    /// Submits an order, and waits beyond its timeouts. Its key is its id.
    fn submit(&self, order: ShopOrder, has_key: bool) -> BoxFuture<'_, OrderResult>;
    /// Returns the last sales by a strong query, newest first.
    fn last_sales(&self) -> BoxFuture<'_, Option<Vec<Sale>>>;
    fn outbox(&self) -> OutboxHandle<Invoice>;
}

/// A member of either build.
pub trait ShopMember: ShopLink {
    fn leads(&self) -> bool;
    fn report(&self) -> ResultsReport;
    fn group_events(&self) -> broadcast::Receiver<GroupEvent>;
    fn state(&self) -> ShopState;
    /// Accepts the results of a closed group, and returns true if it has opened.
    fn reopen(&self) -> BoxFuture<'_, bool>;
    /// Makes the next order corrupt this member's state.
    fn corrupt(&self);
}

macro_rules! shop {
    ($module:ident, $build:expr) => {
        mod $module {
            use super::*;

            #[mosaik::group_state("tests.rollouts.shop", quorum = 3)]
            #[derive(Clone, Default)]
            pub struct Shop {
                sales: Vec<Sale>,
                #[outbox(keep = "64 MiB")]
                invoices: Outbox<Invoice>,
                is_corrupt: bool,
                #[serde(skip)]
                corrupts: Arc<AtomicBool>,
            }

            #[mosaik::group_state]
            impl Shop {
                pub fn order(&mut self, order: ShopOrder, ctx: &ApplyContext) -> Sale {
                    let mark = |change| (order.change == Some(change)).then_some($build);
                    let invoice = Invoice {
                        index: ctx.index().into(),
                        order,
                        number: self.sales.len(),
                        priced_by: mark(ShopChange::Price),
                    };
                    self.sales.push(Sale { invoice, noted_by: mark(ShopChange::State) });
                    self.invoices.push(invoice);
                    self.is_corrupt |= self.corrupts.swap(false, Relaxed);
                    if order.panics_in().is_some_and(|(build, _)| build == $build) {
                        // This skips the panic hook, which makes a finding of each panic.
                        resume_unwind(Box::new("on purpose"));
                    }
                    Sale { invoice, noted_by: mark(ShopChange::Response) }
                }

                pub fn recent(&self) -> Vec<Sale> {
                    self.sales.iter().rev().take(8).copied().collect()
                }
            }

            impl ShopMember for ShopHandle {
                fn leads(&self) -> bool {
                    self.is_leader()
                }

                fn report(&self) -> ResultsReport {
                    self.results_report()
                }

                fn group_events(&self) -> broadcast::Receiver<GroupEvent> {
                    self.events()
                }

                fn state(&self) -> ShopState {
                    self.read(|shop| ShopState {
                        sales: shop.sales.clone(),
                        items: shop.invoices.iter().map(|(offset, item)| (offset, *item)).collect(),
                        is_corrupt: shop.is_corrupt,
                    })
                }

                fn reopen(&self) -> BoxFuture<'_, bool> {
                    Box::pin(async { self.accept_results().await.is_ok() })
                }

                fn corrupt(&self) {
                    self.read(|shop| shop.corrupts.store(true, Relaxed));
                }
            }
        }
    };
}

shop!(old, ShopBuild::Old);
shop!(new, ShopBuild::New);

macro_rules! link {
    ($module:ident, $handle:ty) => {
        impl ShopLink for $handle {
            fn submit(&self, order: ShopOrder, has_key: bool) -> BoxFuture<'_, OrderResult> {
                use CommandError::{GroupTerminated, Lagging, Offline, Panicked, Timeout};
                Box::pin(async move {
                    let mut result = match has_key {
                        true => self.once(order.id).order(order).await,
                        false => self.order(order).await,
                    };
                    while let Err(Timeout(pending)) = result {
                        result = pending.retry().await.map(|done| match done.responses[0] {
                            $module::ShopReply::Order(sale) => sale,
                        });
                    }
                    match result {
                        Ok(sale) => OrderResult::Sold(sale),
                        Err(Panicked { index, .. }) => {
                            OrderResult::Panicked { index: index.into() }
                        }
                        Err(Offline(..) | Lagging { .. } | GroupTerminated) => OrderResult::Unknown,
                        Err(error) => OrderResult::Failed(error.to_string()),
                    }
                })
            }

            fn last_sales(&self) -> BoxFuture<'_, Option<Vec<Sale>>> {
                Box::pin(async { self.recent().await.ok() })
            }

            fn outbox(&self) -> OutboxHandle<Invoice> {
                self.invoices()
            }
        }
    };
}

link!(old, old::ShopHandle);
link!(new, new::ShopHandle);
link!(old, ClientOf<old::Shop>);
