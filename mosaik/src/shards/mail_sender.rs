//! The task by which a shard's leader passes its mail on.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{
    Sharded,
    client::ShardRouter,
    mail::{BATCH_ITEMS, MailItems, MailNumber, Mailbox},
    state::{MailMethods, MailOf},
};
use crate::{
    groups::{
        Access, CommandError, Group, LogEndTracker, MemberState,
        handles::{group::CommandSender, link::CommandMode},
        member::typed::TypedMember,
        services::timers::{Schedule, run_on_leader},
    },
    util::{backoff::Backoff, sync::Mutex},
};

/// The shortest time between two acknowledgements, each of which is a command of the sender.
const ACKNOWLEDGE_PAUSE: Duration = Duration::from_millis(250);
/// The first and the longest pause after a failure. Each attempt with a handler that panics delays the receiver.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(60)];
/// The pause while the leader cannot read its own state, or the service is not founded yet.
const UNREADABLE_PAUSE: Duration = Duration::from_millis(50);
/// The time without a delivery after which a report names the pair.
const STUCK_AFTER: Duration = Duration::from_secs(10);

/// The receivers for which a leader has mail under way: since when, and why the last attempt has failed.
#[derive(Default)]
pub(super) struct UndeliveredMail(Mutex<BTreeMap<u32, (Instant, &'static str)>>);

impl UndeliveredMail {
    /// Returns the receivers that have taken no mail for a while, each with the cause.
    pub(super) fn stuck(core: &MemberState) -> Vec<(u32, &'static str)> {
        let all = core.service::<Self>().0.lock();
        let stuck = all.iter().filter(|(_, (since, _))| since.elapsed() >= STUCK_AFTER);
        stuck.map(|(receiver, (_, cause))| (*receiver, *cause)).collect()
    }
}

/// Sends a shard's mail whenever this member leads.
pub(super) fn start<M: Sharded>(group: &Group<M>, shard: u32, router: Arc<ShardRouter<M>>) {
    if M::__MAIL.is_none() {
        return;
    }

    let member = group.shared().clone();
    run_on_leader(group.core(), "shards.mail", move || MailSender {
        applied: member.core().applied_watch().subscribe(),
        member: member.clone(),
        shard,
        router: router.clone(),
        routes: BTreeMap::new(),
        is_acknowledging: false,
        under_way: FuturesUnordered::new(),
    });
}

/// The mail of one shard, as one leader sends it.
struct MailSender<M: Sharded> {
    member: Arc<TypedMember<M>>,
    shard: u32,
    router: Arc<ShardRouter<M>>,
    applied: watch::Receiver<LogEndTracker>,
    routes: BTreeMap<u32, MailRoute>,
    is_acknowledging: bool,
    under_way: FuturesUnordered<BoxFuture<'static, SendOutcome<M>>>,
}

/// The progress of the mail for one receiver.
struct MailRoute {
    /// The receiver has applied all mail up to this one.
    delivered: MailNumber,
    /// One batch at a time: a later one could be applied although the earlier has failed.
    is_sending: bool,
    /// Halves after a panic, so that the mail before the one that panics gets through.
    batch_limit: usize,
    /// Set while attempts fail.
    retries: Option<Backoff>,
}

enum SendOutcome<M: Sharded> {
    Batch { receiver: u32, count: usize, result: Result<MailNumber, CommandError<M>> },
    Acknowledged,
}

impl<M: Sharded> MailSender<M> {
    fn undelivered(&self) -> &UndeliveredMail {
        self.member.core().service()
    }

    /// Returns the committed mail. A member that is not confirmed may have computed other mail than its group.
    fn read(&self) -> Option<Mailbox<MailOf<M>>> {
        let is_confirmed = || self.member.core().serves(Access::OwnState);
        if !is_confirmed() {
            return None;
        }

        let read = |state: &M, _| state.__mail().map(|mail| mail.mailbox().clone());
        self.member.published().try_read(read).ok()?.filter(|_| is_confirmed())
    }

    fn send_all(&mut self, methods: &MailMethods<M>) -> Option<()> {
        let mailbox = self.read()?;
        let mut delivered = Vec::new();
        for (receiver, oldest, newest) in mailbox.receivers() {
            let route = self.routes.entry(receiver).or_insert(MailRoute {
                delivered: MailNumber::default(),
                is_sending: false,
                batch_limit: BATCH_ITEMS,
                retries: None,
            });
            if oldest <= route.delivered {
                delivered.push((receiver, route.delivered));
            }
            if !route.is_sending && newest > route.delivered {
                let items = mailbox.batch(receiver, route.delivered, route.batch_limit);
                self.send_batch(methods, receiver, items)?;
            }
        }

        if !delivered.is_empty() && !std::mem::replace(&mut self.is_acknowledging, true) {
            let sender = CommandSender::<M>::new(self.member.core().caller(), None);
            let sent = sender.execute((methods.acknowledge)(delivered), CommandMode::Repeated);
            // After a failure the mail is still there, and so is acknowledged again.
            let paused = sent.then(|_| sleep(ACKNOWLEDGE_PAUSE));
            self.under_way.push(paused.map(|()| SendOutcome::Acknowledged).boxed());
        }
        Some(())
    }

    fn send_batch(
        &mut self,
        methods: &MailMethods<M>,
        receiver: u32,
        items: MailItems<MailOf<M>>,
    ) -> Option<()> {
        let sender = self.router.client(receiver)?.sender();
        let (last, count) = (items.last()?.0, items.len());
        let command = (methods.deliver)(self.shard, items);

        let route = self.routes.get_mut(&receiver)?;
        route.is_sending = true;
        let pause = route.retries.as_mut().map(Backoff::pause);
        let first = (Instant::now(), "it does not respond");
        self.undelivered().0.lock().entry(receiver).or_insert(first);

        self.under_way.push(Box::pin(async move {
            if let Some(pause) = pause {
                sleep(pause).await;
            }
            // Without a deadline, repetitions do not pile up in the client while the receiver is down.
            let result = sender.execute(command, CommandMode::Repeated).await.map(|_| last);
            SendOutcome::Batch { receiver, count, result }
        }));
        Some(())
    }

    fn on_outcome(&mut self, outcome: SendOutcome<M>) {
        let SendOutcome::Batch { receiver, count, result } = outcome else {
            self.is_acknowledging = false;
            return;
        };
        let Some(route) = self.routes.get_mut(&receiver) else { return };
        route.is_sending = false;

        match result {
            Ok(last) => {
                route.delivered = last;
                route.batch_limit = BATCH_ITEMS.min(route.batch_limit * 2);
                route.retries = None;
                self.undelivered().0.lock().remove(&receiver);
            }
            Err(error) => {
                if let CommandError::Panicked { .. } = error {
                    route.batch_limit = count.div_ceil(2);
                }
                let [first, longest] = RETRY_PAUSES;
                route.retries.get_or_insert(Backoff::new(first, longest));
                self.on_failure(receiver, &error);
            }
        }
    }

    /// Records the cause for reports, which any peer may read, and logs the whole error once.
    fn on_failure(&self, receiver: u32, error: &CommandError<M>) {
        let cause = match error {
            CommandError::Panicked { .. } => "its handler panics; deploy a build that fixes it",
            CommandError::NotYet(..) | CommandError::Outdated(..) => {
                "it has other types; finish the rollout"
            }
            _ => "it refuses the mail; the log of the sender's leader says why",
        };

        let mut all = self.undelivered().0.lock();
        let Some((_, known)) = all.get_mut(&receiver) else { return };
        if std::mem::replace(known, cause) != cause && !self.router.service.is_stopping() {
            let name = &self.member.core().config().title.name;
            let receiver = self.router.service.group_name(receiver);
            tracing::warn!(%error, "{name} keeps its mail for {receiver}, and sends it again: {cause}");
        }
    }
}

impl<M: Sharded> Schedule for MailSender<M> {
    async fn run_due(&mut self) -> Option<Duration> {
        self.applied.mark_unchanged();
        // Many batches that end together need only one look at the state.
        while let Some(Some(outcome)) = self.under_way.next().now_or_never() {
            self.on_outcome(outcome);
        }
        self.send_all(&M::__MAIL?).is_none().then_some(UNREADABLE_PAUSE)
    }

    async fn changed(&mut self) {
        tokio::select! {
            Some(outcome) = self.under_way.next() => self.on_outcome(outcome),
            // The member holds the sender.
            _ = self.applied.changed() => {}
        }
    }
}

impl<M: Sharded> Drop for MailSender<M> {
    fn drop(&mut self) {
        self.undelivered().0.lock().clear();
    }
}
