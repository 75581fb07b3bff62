//! Mail as a value: what a shard has sent and not seen delivered, and how far it has received.

use std::{
    fmt,
    ops::{Deref, DerefMut},
};

use imbl::{OrdMap, Vector};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::state::{MailOf, ShardedMethods, ShardedStruct, shard_of};
use crate::{
    groups::{Index, MAX_COMMAND_BYTES, StateMachineMessage},
    schema,
};

/// The number of mails for one shard from which [`Mail::check_capacity`] refuses.
pub(super) const CAPACITY: usize = 10_000;
/// The largest encoded mail, in bytes. It leaves room for the rest of the command that carries it.
const MAX_MAIL_BYTES: usize = MAX_COMMAND_BYTES - 1024;
/// The most mails in one batch.
pub(super) const BATCH_ITEMS: usize = 4096;
/// The most bytes of mail in one batch. A larger mail goes alone.
const BATCH_BYTES: usize = 1024 * 1024;

/// The commands that a shard sends to other shards. Give the state one field of the type `Mail<Self>`.
///
/// It has a method for each `#[mail]` handler, with the same parameters. That sends the call to the shard of
/// its key, and never waits or fails. Mail commits with the command that sends it. It is applied once, and in
/// order for each pair of shards. See the [guide](crate::guide::shards#mail).
///
/// Never replace the field: it holds the mail under way, and the numbers by which none is applied twice.
/// Sending panics if the encoded mail is within 1 KiB of the 8 MiB that a command may have.
pub struct Mail<M: ShardedMethods>(M::Mailer);

/// Too much mail waits for one shard, which is slow or down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("too much mail waits for shard {shard}; try again later")]
#[non_exhaustive]
pub struct MailFull {
    /// The receiver.
    pub shard: u32,
}

impl<M: ShardedStruct> Mail<M> {
    /// Fails if 10,000 mails of this shard wait for the shard of `key`. Mail grows while its receiver is down,
    /// so let a command that sends some check this before it changes anything.
    ///
    /// # Errors
    /// [`MailFull`].
    pub fn check_capacity(&self, key: &M::Key) -> Result<(), MailFull> {
        let shard = receiver_of(key, M::SHARDS);
        if self.mailbox().waiting_for(shard) < CAPACITY { Ok(()) } else { Err(MailFull { shard }) }
    }
}

impl<M: ShardedMethods> Mail<M> {
    pub(super) fn mailbox(&self) -> &Mailbox<MailOf<M>> {
        self.0.mailbox()
    }

    pub(super) fn mailbox_mut(&mut self) -> &mut Mailbox<MailOf<M>> {
        self.0.mailbox_mut()
    }
}

impl<M: ShardedMethods> Deref for Mail<M> {
    type Target = M::Mailer;

    fn deref(&self) -> &M::Mailer {
        &self.0
    }
}

impl<M: ShardedMethods> DerefMut for Mail<M> {
    fn deref_mut(&mut self) -> &mut M::Mailer {
        &mut self.0
    }
}

impl<M: ShardedMethods> Default for Mail<M> {
    fn default() -> Self {
        Self(Mailer::new(Mailbox::default()))
    }
}

impl<M: ShardedMethods> Clone for Mail<M> {
    fn clone(&self) -> Self {
        Self(Mailer::new(self.mailbox().clone()))
    }
}

/// Compares the encodings, since the parameters of mail need not be comparable.
impl<M: ShardedMethods> PartialEq for Mail<M> {
    fn eq(&self, other: &Self) -> bool {
        schema::encode(self) == schema::encode(other)
    }
}

impl<M: ShardedMethods> Eq for Mail<M> {}

impl<M: ShardedMethods> fmt::Debug for Mail<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Mail({} waiting)", self.mailbox().waiting())
    }
}

impl<M: ShardedMethods> Serialize for Mail<M> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        self.mailbox().serialize(out)
    }
}

impl<'de, M: ShardedMethods> Deserialize<'de> for Mail<M> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        Mailbox::deserialize(input).map(Mailer::new).map(Self)
    }
}

/// A generated wrapper of a [`Mailbox`]. Only the user's crate can give a type the methods of its handlers.
pub trait Mailer: Send + Sync + 'static {
    /// One call of any handler.
    type Item: StateMachineMessage;

    /// Wraps a mailbox.
    fn new(mailbox: Mailbox<Self::Item>) -> Self;

    /// Borrows it.
    fn mailbox(&self) -> &Mailbox<Self::Item>;

    /// Borrows it mutably.
    fn mailbox_mut(&mut self) -> &mut Mailbox<Self::Item>;
}

/// Orders the mail of one sender. The group's time comes first: `recover` may lose commands whose mail has
/// been delivered, and a receiver would take new mail with their sequence numbers for repetitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MailNumber {
    time_us: u64,
    sequence: u64,
}

/// Consecutive mails of one pair of shards.
pub type MailItems<T> = Vec<(MailNumber, T)>;

/// A command of a shard's leader about the shard's own mail.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum MailUpkeep {
    /// Drops the mail up to a number for each receiver.
    Acknowledge(Vec<(u32, MailNumber)>),
    /// Begins a hold, or renews it.
    Hold,
    /// Ends the hold.
    Release,
}

/// While a shard has this, it passes on no new mail, and drops none. So backups of all shards that are made
/// during their holds fit together: mail that a receiver's backup has applied is from before the sender's hold,
/// and so its cause is in the sender's backup. Mail that it lacks was not dropped there.
///
/// Only a command ends a hold, so an unchanged `since` proves that it has lasted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MailHold {
    /// The time and the index of the command that has begun it.
    pub(super) since: MailNumber,
    renewals: u64,
}

/// The content of a [`Mail`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(bound(serialize = "T: Serialize", deserialize = "T: Deserialize<'de>"))]
pub struct Mailbox<T: Clone> {
    /// The mail for each receiver, oldest first. No list is empty.
    waiting: OrdMap<u32, Vector<(MailNumber, T)>>,
    pub(super) last_sent: MailNumber,
    /// The last number that was applied here, for each sender.
    received: OrdMap<u32, MailNumber>,
    pub(super) hold: Option<MailHold>,
    /// The time of the command that is being applied; otherwise 0.
    #[serde(skip)]
    pub(super) now_us: u64,
}

impl<T: Clone> Default for Mailbox<T> {
    fn default() -> Self {
        Self {
            waiting: OrdMap::new(),
            last_sent: MailNumber::default(),
            received: OrdMap::new(),
            hold: None,
            now_us: 0,
        }
    }
}

/// Like [`shard_of`], inside a command, which a panic undoes.
pub(super) fn receiver_of(key: &impl Serialize, shards: u32) -> u32 {
    shard_of(key, shards).unwrap_or_else(|error| panic!("a key cannot be encoded: {error}"))
}

impl<T: StateMachineMessage> Mailbox<T> {
    /// Queues a mail.
    ///
    /// # Panics
    /// If no command could carry it. It would block all later mail for its receiver.
    pub fn send(&mut self, receiver: u32, item: T) {
        match schema::encode(&item) {
            Ok(bytes) if bytes.len() <= MAX_MAIL_BYTES => {}
            Ok(bytes) => panic!(
                "a mail of {} bytes is over the limit of {MAX_MAIL_BYTES}; send it in parts",
                bytes.len()
            ),
            Err(error) => panic!("a mail cannot be encoded: {error}"),
        }

        self.last_sent = MailNumber {
            time_us: self.last_sent.time_us.max(self.now_us),
            sequence: self.last_sent.sequence + 1,
        };
        self.waiting.entry(receiver).or_default().push_back((self.last_sent, item));
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.values().map(Vector::len).sum()
    }

    pub(super) fn waiting_for(&self, receiver: u32) -> usize {
        self.waiting.get(&receiver).map_or(0, Vector::len)
    }

    pub(super) fn apply(&mut self, upkeep: MailUpkeep, index: Index) {
        match (upkeep, &mut self.hold) {
            (MailUpkeep::Acknowledge(delivered), None) => {
                for (receiver, until) in delivered {
                    self.acknowledge(receiver, until);
                }
            }
            // The receiver may have applied that mail after its backup.
            (MailUpkeep::Acknowledge(_), Some(_)) => {}
            (MailUpkeep::Hold, Some(hold)) => hold.renewals += 1,
            (MailUpkeep::Hold, None) => {
                let since = MailNumber { time_us: self.now_us, sequence: index.0 };
                self.hold = Some(MailHold { since, renewals: 0 });
            }
            (MailUpkeep::Release, _) => self.hold = None,
        }
    }

    /// Returns each receiver for which mail waits, with the numbers of its oldest and its newest mail.
    pub(super) fn receivers(&self) -> impl Iterator<Item = (u32, MailNumber, MailNumber)> {
        let ends = |(receiver, items): (&u32, &Vector<(MailNumber, T)>)| {
            Some((*receiver, items.front()?.0, items.back()?.0))
        };
        self.waiting.iter().filter_map(ends)
    }

    /// Returns up to `limit` of the oldest mails after a number.
    pub(super) fn batch(&self, receiver: u32, after: MailNumber, limit: usize) -> MailItems<T> {
        let Some(items) = self.waiting.get(&receiver) else { return Vec::new() };

        let mut bytes = 0;
        let fits = |mail: &&(MailNumber, T)| {
            let is_first = bytes == 0;
            bytes += schema::encode(mail).map_or(1, |encoded| encoded.len());
            is_first || bytes <= BATCH_BYTES
        };
        let later = (count_until(items, after)..items.len()).map(|position| &items[position]);
        later.take(limit).take_while(fits).cloned().collect()
    }

    /// Drops a receiver's mail up to a number.
    fn acknowledge(&mut self, receiver: u32, until: MailNumber) {
        let Some(items) = self.waiting.get_mut(&receiver) else { return };
        *items = items.skip(count_until(items, until));
        if items.is_empty() {
            self.waiting.remove(&receiver);
        }
    }

    /// Returns the part of a batch that is new, and marks it as applied.
    ///
    /// A batch begins no later than the sender's oldest mail that this shard lacks: a sender drops or passes
    /// only mail whose delivery has been confirmed. So no mail is skipped, even if two leaders send at once.
    pub(super) fn receive(&mut self, sender: u32, mut items: MailItems<T>) -> MailItems<T> {
        let applied = self.received.get(&sender).copied().unwrap_or_default();
        items.retain(|(number, _)| *number > applied);
        if let Some((last, _)) = items.last() {
            self.received.insert(sender, *last);
        }
        items
    }
}

fn count_until<T: Clone>(items: &Vector<(MailNumber, T)>, until: MailNumber) -> usize {
    match items.binary_search_by(|(number, _)| number.cmp(&until)) {
        Ok(position) => position + 1,
        Err(position) => position,
    }
}

/// The mailer of a type without handlers.
impl Mailer for Mailbox<()> {
    type Item = ();

    fn new(mailbox: Self) -> Self {
        mailbox
    }

    fn mailbox(&self) -> &Self {
        self
    }

    fn mailbox_mut(&mut self) -> &mut Self {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: MailNumber = MailNumber { time_us: 0, sequence: 0 };

    fn values<T>(items: MailItems<T>) -> Vec<T> {
        items.into_iter().map(|(_, item)| item).collect()
    }

    #[test]
    fn overlapping_batches_apply_each_mail_once_and_in_order() {
        let mut sender = Mailbox::default();
        (0..6_u32).for_each(|value| sender.send(value % 2, value));
        let [short, whole] = [2, 10].map(|limit| sender.batch(1, START, limit));

        let mut receiver = Mailbox::default();
        assert_eq!(values(receiver.receive(0, short.clone())), [1, 3]);
        assert_eq!(values(receiver.receive(0, whole.clone())), [5]);
        assert_eq!(values(receiver.receive(0, short.clone())), [0_u32; 0]);
        assert_eq!(values(receiver.receive(7, whole)), [1, 3, 5], "senders count apart");

        assert_eq!(values(sender.batch(1, short[1].0, 10)), [5]);
        sender.acknowledge(1, short[0].0);
        assert_eq!(values(sender.batch(1, START, 10)), [3, 5]);
        sender.acknowledge(1, sender.last_sent);
        assert_eq!(Vec::from_iter(sender.receivers().map(|(receiver, ..)| receiver)), [0]);
    }

    #[test]
    fn mail_after_lost_commands_is_not_taken_for_a_repetition() {
        let mut recovered = Mailbox::default();
        let mut lost = Mailbox { now_us: 10, ..recovered.clone() };
        lost.send(0, 'a');
        lost.send(0, 'b');
        let mut receiver = Mailbox::default();
        receiver.receive(0, lost.batch(0, START, 10));

        recovered.now_us = 20;
        recovered.send(0, 'c');
        recovered.acknowledge(0, lost.last_sent);
        assert_eq!(values(receiver.receive(0, recovered.batch(0, START, 10))), ['c']);
    }

    #[test]
    fn hold_keeps_delivered_mail_and_shows_a_break() {
        let mut sender = Mailbox::default();
        sender.send(0, 'a');
        let delivered = MailUpkeep::Acknowledge(vec![(0, sender.last_sent)]);
        let mut apply = |upkeep, index| {
            sender.apply(upkeep, Index(index));
            (sender.hold.map(|hold| hold.since.sequence), sender.waiting())
        };

        assert_eq!(apply(MailUpkeep::Hold, 1), (Some(1), 1));
        assert_eq!(apply(delivered.clone(), 2), (Some(1), 1));
        assert_eq!(apply(MailUpkeep::Hold, 3), (Some(1), 1));
        assert_eq!(apply(MailUpkeep::Release, 4), (None, 1));
        assert_eq!(apply(delivered, 5), (None, 0));
        assert_eq!(apply(MailUpkeep::Hold, 6), (Some(6), 0));
    }

    #[test]
    fn batch_is_limited_by_bytes_and_a_large_mail_goes_alone() {
        let mut sender = Mailbox::default();
        for bytes in [2 * BATCH_BYTES, BATCH_BYTES / 3, BATCH_BYTES / 3, BATCH_BYTES / 2] {
            sender.send(0, "x".repeat(bytes));
        }

        let first = sender.batch(0, START, BATCH_ITEMS);
        assert_eq!(first.len(), 1);
        assert_eq!(sender.batch(0, first[0].0, BATCH_ITEMS).len(), 2);
    }

    #[test]
    #[should_panic = "is over the limit"]
    fn mail_that_no_command_can_carry_panics_in_its_sender() {
        Mailbox::default().send(0, "x".repeat(MAX_MAIL_BYTES));
    }
}
