//! All shards of a service as plain values, for unit tests.

use std::ops::{Deref, DerefMut};

use super::{
    Sharded, generated,
    mail::{BATCH_ITEMS, MailNumber, MailUpkeep, receiver_of},
};
use crate::groups::ApplyContext;

/// The most rounds of [`LocalShards::deliver_mail`].
const MAX_ROUNDS: usize = 10_000;

/// All shards of a service in one value, for a unit test without nodes. It dereferences to the list of shards.
///
/// A command that touches the data of another key shows its mistake here, as it would not in a single state.
/// The [guide](crate::guide::shards#testing) has an example.
#[derive(Clone, Debug)]
pub struct LocalShards<M>(Vec<M>);

impl<M: Sharded> Default for LocalShards<M> {
    fn default() -> Self {
        Self((0..M::SHARDS).map(|_| M::default()).collect())
    }
}

impl<M: Sharded> LocalShards<M> {
    /// Returns the shard of a key.
    ///
    /// # Panics
    /// If the key cannot be encoded.
    pub fn of(&mut self, key: &M::Key) -> &mut M {
        &mut self.0[receiver_of(key, M::SHARDS) as usize]
    }

    /// Applies all mail, and the mail that this sends. Handlers get [`ApplyContext::for_tests`].
    ///
    /// # Panics
    /// If a handler does, or if mail is still sent after 10,000 rounds.
    pub fn deliver_mail(&mut self) {
        let has_ended = (0..MAX_ROUNDS).any(|_| !self.deliver_round());
        assert!(has_ended, "the mail handlers keep sending mail");
    }

    /// Passes one batch for each pair of shards. Returns true if there was any.
    fn deliver_round(&mut self) -> bool {
        let ctx = ApplyContext::for_tests();
        let mut has_delivered = false;
        for sender in 0..M::SHARDS {
            let Some(mail) = self.0[sender as usize].__mail().cloned() else { return false };
            for (receiver, ..) in mail.mailbox().receivers() {
                let items = mail.mailbox().batch(receiver, MailNumber::default(), BATCH_ITEMS);
                let delivered = Vec::from_iter(items.last().map(|(last, _)| (receiver, *last)));

                generated::deliver(&mut self.0[receiver as usize], sender, items, &ctx);
                generated::upkeep(
                    &mut self.0[sender as usize],
                    MailUpkeep::Acknowledge(delivered),
                    &ctx,
                );
                has_delivered = true;
            }
        }
        has_delivered
    }
}

impl<M> Deref for LocalShards<M> {
    type Target = [M];

    fn deref(&self) -> &[M] {
        &self.0
    }
}

impl<M> DerefMut for LocalShards<M> {
    fn deref_mut(&mut self) -> &mut [M] {
        &mut self.0
    }
}
