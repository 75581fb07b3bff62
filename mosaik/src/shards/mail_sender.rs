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
    mail::{BATCH_ITEMS, CAPACITY, MailHold, MailItems, MailNumber, MailUpkeep, Mailbox},
    protocol::{MailRequest, MailStatus},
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

/// The time between two acknowledgements, each of which is a command of the sender. It is skipped once a
/// receiver's mail takes a quarter of its capacity, so that delivered mail does not make `check_capacity` refuse.
const ACKNOWLEDGE_PAUSE: Duration = Duration::from_secs(2);
/// The first and the longest pause after a failure. Each attempt with a handler that panics delays the receiver.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(60)];
/// The pause after each upkeep, and while the leader cannot read its own state or the service is not founded.
const SHORT_PAUSE: Duration = Duration::from_millis(50);
/// The time without a delivery after which a report names the pair.
const STUCK_AFTER: Duration = Duration::from_secs(10);
/// The time after its last renewal at which a leader ends a hold.
pub(super) const HOLD_LEASE: Duration = Duration::from_secs(20);

/// The mail of a shard of any type.
pub(super) trait ShardMail: Send + Sync {
    /// Returns `None` while the member cannot read its state.
    fn status(&self) -> Option<MailStatus>;

    /// Returns the status after a request, or `None` if that has failed.
    fn serve(self: Arc<Self>, request: MailRequest) -> BoxFuture<'static, Option<MailStatus>>;
}

impl<M: Sharded> ShardMail for TypedMember<M> {
    fn status(&self) -> Option<MailStatus> {
        if M::__MAIL.is_none() {
            return Some(MailStatus::default());
        }
        let mailbox = committed_mail(self)?;
        let held_since = mailbox.hold.map(|hold| hold.since);
        Some(MailStatus {
            held_since,
            waiting: mailbox.waiting() as u64,
            last_sent: mailbox.last_sent,
        })
    }

    fn serve(self: Arc<Self>, request: MailRequest) -> BoxFuture<'static, Option<MailStatus>> {
        if request == MailRequest::Status {
            *self.core().service::<LastStatusRequest>().0.lock() = Some(Instant::now());
        }

        Box::pin(async move {
            let (methods, upkeep) = match (M::__MAIL, request) {
                (None, _) | (_, MailRequest::Status) => return self.status(),
                (Some(methods), MailRequest::Hold) => (methods, MailUpkeep::Hold),
                (Some(methods), MailRequest::Release) => (methods, MailUpkeep::Release),
            };

            // A member reads its own writes, so the status is no older than the request.
            let sender = CommandSender::<M>::new(self.core().caller(), None);
            sender.execute((methods.upkeep)(upkeep), CommandMode::Plain).await.ok()?;
            self.status().filter(|mail| mail.held_since.is_some() || request != MailRequest::Hold)
        })
    }
}

/// While an operator asks, acknowledgements do not pause. A final backup needs a moment at which no shard has
/// mail, and timers may send some all the time.
#[derive(Default)]
struct LastStatusRequest(Mutex<Option<Instant>>);

/// A member that is not confirmed may have computed other mail than its group.
fn committed_mail<M: Sharded>(member: &TypedMember<M>) -> Option<Mailbox<MailOf<M>>> {
    let is_confirmed = || member.core().serves(Access::OwnState);
    if !is_confirmed() {
        return None;
    }

    let read = |state: &M, _| state.__mail().map(|mail| mail.mailbox().clone());
    member.published().try_read(read).ok()?.filter(|_| is_confirmed())
}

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
    let left_over = Arc::new(Mutex::new(None));
    run_on_leader(group.core(), "shards.mail", move || MailSender {
        applied: member.core().applied_watch().subscribe(),
        member: member.clone(),
        shard,
        router: router.clone(),
        sent: left_over.lock().take().unwrap_or_else(SentCommands::none),
        left_over: left_over.clone(),
        acknowledge_at: Instant::now(),
        hold: None,
    });
}

/// The mail of one shard, as one leader sends it.
struct MailSender<M: Sharded> {
    member: Arc<TypedMember<M>>,
    shard: u32,
    router: Arc<ShardRouter<M>>,
    applied: watch::Receiver<LogEndTracker>,
    sent: SentCommands<M>,
    /// Keeps `sent` until this member leads again. A command cannot be withdrawn, so each new beginning would
    /// queue one more copy of a batch whose receiver is down.
    left_over: Arc<Mutex<Option<SentCommands<M>>>>,
    acknowledge_at: Instant,
    /// The shard's hold, and the time at which this leader has first seen it so.
    hold: Option<(MailHold, Instant)>,
}

struct SentCommands<M: Sharded> {
    routes: BTreeMap<u32, MailRoute>,
    is_in_upkeep: bool,
    under_way: FuturesUnordered<BoxFuture<'static, SendOutcome<M>>>,
}

impl<M: Sharded> SentCommands<M> {
    fn none() -> Self {
        Self { routes: BTreeMap::new(), is_in_upkeep: false, under_way: FuturesUnordered::new() }
    }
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
    Upkeep,
}

impl<M: Sharded> MailSender<M> {
    fn undelivered(&self) -> &UndeliveredMail {
        self.member.core().service()
    }

    /// Returns the time until the lease of a hold ends, and releases it then.
    fn follow_hold(&mut self, methods: &MailMethods<M>, hold: MailHold) -> Duration {
        self.hold.take_if(|(known, _)| *known != hold);
        let (_, renewed_at) = self.hold.get_or_insert((hold, Instant::now()));

        let left = HOLD_LEASE.checked_sub(renewed_at.elapsed()).filter(|left| !left.is_zero());
        if left.is_none() && !self.sent.is_in_upkeep && self.member.core().serves(Access::Write) {
            let name = &self.member.core().config().title.name;
            tracing::warn!(
                "{name} sends its mail again, since a backup has broken off; repeat that"
            );
            self.send_upkeep(methods, MailUpkeep::Release);
        }
        left.unwrap_or(HOLD_LEASE)
    }

    /// After a failure the state is unchanged, and so the command is sent again.
    fn send_upkeep(&mut self, methods: &MailMethods<M>, upkeep: MailUpkeep) {
        self.sent.is_in_upkeep = true;
        let sender = CommandSender::<M>::new(self.member.core().caller(), None);
        let sent = sender.execute((methods.upkeep)(upkeep), CommandMode::Repeated);
        let paused = sent.then(|_| sleep(SHORT_PAUSE));
        self.sent.under_way.push(paused.map(|()| SendOutcome::Upkeep).boxed());
    }

    /// Returns the time until it must run again, if there is one.
    fn send_all(
        &mut self,
        methods: &MailMethods<M>,
        mailbox: &Mailbox<MailOf<M>>,
    ) -> Option<Duration> {
        // Another leader may have delivered the mail at which this one has failed.
        self.sent
            .routes
            .retain(|receiver, route| route.is_sending || mailbox.waiting_for(*receiver) > 0);
        self.undelivered().0.lock().retain(|receiver, _| mailbox.waiting_for(*receiver) > 0);

        let mut delivered = Vec::new();
        for (receiver, oldest, newest) in mailbox.receivers() {
            let route = self.sent.routes.entry(receiver).or_insert(MailRoute {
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
                if self.send_batch(methods, receiver, items).is_none() {
                    return Some(SHORT_PAUSE);
                }
            }
        }

        if delivered.is_empty() || self.sent.is_in_upkeep {
            return None;
        }
        let left = self.acknowledge_at.saturating_duration_since(Instant::now());
        let is_filling =
            delivered.iter().any(|(receiver, _)| mailbox.waiting_for(*receiver) >= CAPACITY / 4);
        let asked_at = *self.member.core().service::<LastStatusRequest>().0.lock();
        let is_awaited = asked_at.is_some_and(|at| at.elapsed() < ACKNOWLEDGE_PAUSE);
        if !left.is_zero() && !is_filling && !is_awaited {
            return Some(left);
        }

        self.acknowledge_at = Instant::now() + ACKNOWLEDGE_PAUSE;
        self.send_upkeep(methods, MailUpkeep::Acknowledge(delivered));
        None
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

        let route = self.sent.routes.get_mut(&receiver)?;
        route.is_sending = true;
        #[cfg(any(test, feature = "faults"))]
        if crate::test_hooks::faults::is_present(crate::test_hooks::faults::Fault::OvertakesBatches)
        {
            (route.is_sending, route.delivered) = (false, last);
        }
        let pause = route.retries.as_mut().map(Backoff::pause);
        let first = (Instant::now(), "it does not respond");
        self.undelivered().0.lock().entry(receiver).or_insert(first);

        self.sent.under_way.push(Box::pin(async move {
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
            self.sent.is_in_upkeep = false;
            return;
        };
        let Some(route) = self.sent.routes.get_mut(&receiver) else { return };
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
        while let Some(Some(outcome)) = self.sent.under_way.next().now_or_never() {
            self.on_outcome(outcome);
        }

        let methods = M::__MAIL?;
        let Some(mailbox) = committed_mail(&self.member) else { return Some(SHORT_PAUSE) };
        match mailbox.hold {
            // A restored state has the hold of its backup, which the restore releases at its end.
            Some(_) if self.router.service.founding().is_none() => Some(HOLD_LEASE),
            Some(hold) => Some(self.follow_hold(&methods, hold)),
            None => self.send_all(&methods, &mailbox),
        }
    }

    async fn changed(&mut self) {
        tokio::select! {
            Some(outcome) = self.sent.under_way.next() => self.on_outcome(outcome),
            // The member holds the sender.
            _ = self.applied.changed() => {}
        }
    }
}

impl<M: Sharded> Drop for MailSender<M> {
    fn drop(&mut self) {
        *self.left_over.lock() = Some(std::mem::replace(&mut self.sent, SentCommands::none()));
    }
}
