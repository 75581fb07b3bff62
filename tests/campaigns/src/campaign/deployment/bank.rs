//! The bank, in two versions of its types. Clients keep the first.

use std::{collections::BTreeMap, time::Duration};

use futures::future::BoxFuture;
use mosaik::groups::{GroupKey, Offset, When};

pub(super) const NAME: &str = "campaign.bank";
pub(super) const TICK: Duration = Duration::from_secs(5);

pub(super) fn key() -> GroupKey {
    GroupKey::from_secret("the bank's first key")
}

/// The part of the bank's state that is checked.
#[mosaik::data]
#[derive(Clone, Debug, Default)]
pub(super) struct Books {
    /// The number of times that each payment was applied.
    pub(super) payments: BTreeMap<u64, u32>,
    /// The sum of the deposits that the feeder has imported.
    pub(super) deposits: u64,
    pub(super) ticks: u32,
}

#[mosaik::data]
#[derive(Clone)]
pub struct Batch {
    pub(super) after: Offset,
    pub(super) items: Vec<(Offset, u64)>,
}

/// A member or a reader of either version.
pub(super) trait BankCopy: Send + Sync {
    /// Returns `None` while a reader shows no state.
    fn books(&self) -> Option<Books>;

    fn staleness(&self) -> Duration;

    fn when(&self) -> &When;

    /// Returns true if a strong read succeeds.
    fn serves(&self) -> BoxFuture<'_, bool>;
}

macro_rules! version {
    ($module:ident { $($field:tt)* }) => {
        pub(super) mod $module {
            use std::{sync::Arc, time::Duration};

            use futures::future::BoxFuture;
            use mosaik::{
                Bytes, Network,
                groups::{Configure, GroupReaderOf, Offset, Outbox, When},
            };
            use mosaik_extended_tests::ledger::staff;

            use super::{super::confidential::zone_of, BankCopy, Batch, Books, key};

            #[mosaik::group_state(
                "campaign.bank",
                quorum = 3,
                snapshot_every = 100,
                require_ticket = staff()
            )]
            #[derive(Clone, Default)]
            pub struct Bank {
                books: Books,
                imported: Offset,
                #[outbox(until_done = "mailer")]
                mail: Outbox<u64>,
                $($field)*
            }

            #[mosaik::group_state]
            impl Bank {
                /// The ballast only fills the log.
                pub fn pay(&mut self, id: u64, ballast: Bytes) -> usize {
                    *self.books.payments.entry(id).or_default() += 1;
                    self.mail.push(id);
                    ballast.len()
                }

                pub fn place(&mut self, id: u64) {
                    self.pay(id, Bytes::new());
                }

                /// The guide's recipe for exactly once.
                pub fn import(&mut self, batch: Batch) -> bool {
                    if batch.after > self.imported {
                        return false;
                    }
                    for (offset, amount) in batch.items {
                        if offset > self.imported {
                            self.imported = offset;
                            self.books.deposits += amount;
                        }
                    }
                    true
                }

                pub fn imported(&self) -> Offset {
                    self.imported
                }

                #[timer(every = "5s")]
                fn tick(&mut self) {
                    self.books.ticks += 1;
                }
            }

            pub(in super::super) fn open(node: &Network, is_reader: bool) -> Arc<dyn BankCopy> {
                match is_reader {
                    true => {
                        let reader = Bank::reader_as(node, key(), zone_of(node));
                        reader.set_max_staleness(Duration::from_secs(10));
                        Arc::new(reader)
                    }
                    false => Arc::new(Bank::join_as(node, key(), zone_of(node))),
                }
            }

            impl BankCopy for BankHandle {
                fn books(&self) -> Option<Books> {
                    Some(self.read(|bank| bank.books.clone()))
                }

                fn staleness(&self) -> Duration {
                    mosaik::Group::staleness(self)
                }

                fn when(&self) -> &When {
                    mosaik::Group::when(self)
                }

                fn serves(&self) -> BoxFuture<'_, bool> {
                    Box::pin(async { self.imported().await.is_ok() })
                }
            }

            impl BankCopy for GroupReaderOf<Bank> {
                fn books(&self) -> Option<Books> {
                    self.read(|bank| bank.books.clone()).ok()
                }

                fn staleness(&self) -> Duration {
                    mosaik::groups::GroupReader::staleness(self)
                }

                fn when(&self) -> &When {
                    mosaik::groups::GroupReader::when(self)
                }

                fn serves(&self) -> BoxFuture<'_, bool> {
                    Box::pin(async { self.imported().await.is_ok() })
                }
            }
        }
    };
}

version!(first {});
version!(second { note: Option<String> });
