//! Awaitable conditions on the number of peers that pass a filter.

use std::{
    fmt,
    future::{Future, poll_fn},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use super::{
    requirements::guarded,
    roster::{Roster, RosterSnapshot},
};
use crate::{
    discovery::PeerEntry,
    id::Tag,
    lifecycle::{Ended, warn_of_endless_wait},
    util::many::IntoIterOrSingle,
};

/// A condition on the number of connected peers: a future that resolves when it is met.
///
/// The first `await` resolves at once if the condition is met, or was met at any time since the
/// condition was made. After that it can be awaited again, and resolves at the next change from
/// unmet to met, also if that was undone before it was polled. A clone starts afresh. Dropping
/// it, or the future that awaits it, loses nothing.
///
/// ```no_run
/// # async fn example(producer: mosaik::streams::Producer<String>) {
/// let mut crowded = producer.when().subscribed().minimum_of(3).with_tags("reader");
/// (&mut crowded).await; // there are three
/// (&mut crowded).await; // there were fewer, and there are three again
/// assert!(crowded == true);
/// # }
/// ```
pub struct Conditions {
    roster: Roster,
    rule: Rule,
    /// The last state that was evaluated; at first the one at which the condition was made.
    last: Arc<RosterSnapshot>,
    /// The result for `last`; `None` until the first poll.
    met: Option<bool>,
    /// The key of the registered waker.
    key: Option<u64>,
}

type Filter = Arc<dyn Fn(&PeerEntry) -> bool + Send + Sync>;

#[derive(Clone)]
struct Rule {
    name: Arc<str>,
    minimum: usize,
    filters: Vec<Filter>,
    unmet: bool,
    /// Not met after the owner has ended.
    while_open: bool,
    /// Inverts the final result.
    negated: bool,
}

impl Rule {
    fn holds(&self, peers: &[PeerEntry], open: bool) -> bool {
        let passing = peers.iter().filter(|peer| self.passes(peer)).take(self.minimum).count();
        let met = (passing >= self.minimum) != self.unmet;
        (met && (open || !self.while_open)) != self.negated
    }

    fn passes(&self, peer: &PeerEntry) -> bool {
        self.filters.iter().all(|filter| guarded(&self.name, || filter(peer)))
    }
}

impl Conditions {
    /// Returns the condition "at least one peer".
    fn new(roster: &Roster) -> Self {
        let rule = Rule {
            name: roster.name.clone(),
            minimum: 1,
            filters: Vec::new(),
            unmet: false,
            while_open: false,
            negated: false,
        };
        Self::of_rule(roster.clone(), rule)
    }

    fn of_rule(roster: Roster, rule: Rule) -> Self {
        let last = roster.current();
        Self { roster, rule, last, met: None, key: None }
    }

    /// Met when at least this many peers pass all filters. Default 1.
    #[must_use]
    pub const fn minimum_of(mut self, peers: usize) -> Self {
        self.rule.minimum = peers;
        self
    }

    /// Counts only peers that have all of these tags.
    #[must_use]
    pub fn with_tags<V>(self, tags: impl IntoIterOrSingle<Tag, V>) -> Self {
        let tags: Vec<Tag> = tags.into_many().collect();
        self.with_predicate(move |peer| tags.iter().all(|tag| peer.tags().contains(tag)))
    }

    /// Counts only peers for which the predicate holds. One that panics does not hold; that is
    /// logged.
    #[must_use]
    pub fn with_predicate<F>(mut self, predicate: F) -> Self
    where
        F: Fn(&PeerEntry) -> bool + Send + Sync + 'static,
    {
        self.rule.filters.push(Arc::new(predicate));
        self
    }

    /// Met when the condition as described is *not* met. Calling it twice changes nothing.
    #[must_use]
    pub const fn unmet(mut self) -> Self {
        self.rule.unmet = true;
        self
    }

    /// Returns true if the condition is met right now.
    #[must_use]
    pub fn is_condition_met(&self) -> bool {
        let now = self.roster.current();
        self.rule.holds(&now.peers, now.open)
    }

    /// Waits for the condition, or for the end of its producer, consumer or caller, after which the
    /// condition itself stays pending. Cancel safe.
    ///
    /// # Errors
    /// [`Ended`] if the handle has ended and the condition is not met.
    pub async fn or_ended(mut self) -> Result<(), Ended> {
        poll_fn(|cx| self.poll_met(cx)).await
    }

    fn poll_met(&mut self, cx: &Context<'_>) -> Poll<Result<(), Ended>> {
        loop {
            // Filters are the user's code: they run without the lock.
            if self.catch_up() {
                return Poll::Ready(Ok(()));
            }
            if !self.last.open {
                return Poll::Ready(Err(Ended));
            }
            if self.roster.register(&self.last, &mut self.key, cx.waker()) {
                return Poll::Pending;
            }
        }
    }

    /// Evaluates all new states. Returns true if the future should resolve.
    fn catch_up(&mut self) -> bool {
        let first = self.met.is_none();
        let mut met = self.met.unwrap_or_else(|| self.rule.holds(&self.last.peers, self.last.open));

        let mut fired = false;
        while let Some(next) = self.last.next.get().cloned() {
            let now = self.rule.holds(&next.peers, next.open);
            fired |= now && !met;
            met = now;
            self.last = next;
        }

        self.met = Some(met);
        fired || (first && met)
    }
}

impl Future for Conditions {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let is_first = self.met.is_none();
        if ready!(self.poll_met(cx)).is_ok() {
            return Poll::Ready(());
        }

        if is_first {
            warn_of_endless_wait();
        }
        Poll::Pending
    }
}

impl Drop for Conditions {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.roster.unregister(key);
        }
    }
}

impl Clone for Conditions {
    fn clone(&self) -> Self {
        Self::of_rule(self.roster.clone(), self.rule.clone())
    }
}

impl fmt::Debug for Conditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Conditions")
            .field("minimum_of", &self.rule.minimum)
            .field("filters", &self.rule.filters.len())
            .field("unmet", &self.rule.unmet)
            .field("is_condition_met", &self.is_condition_met())
            .finish_non_exhaustive()
    }
}

impl PartialEq<bool> for Conditions {
    fn eq(&self, other: &bool) -> bool {
        self.is_condition_met() == *other
    }
}

impl PartialEq<Conditions> for bool {
    fn eq(&self, other: &Conditions) -> bool {
        other == self
    }
}

/// Awaitable conditions of a producer or consumer. Cheap to clone.
#[derive(Clone)]
pub struct When {
    roster: Roster,
    /// A rule, because a [`Conditions`] would keep all later states alive.
    online: Rule,
}

impl When {
    /// `online_when` builds the condition for being online from "at least one peer".
    pub(crate) fn new(roster: Roster, online_when: impl FnOnce(Conditions) -> Conditions) -> Self {
        let online = online_when(Conditions::new(&roster));
        let online = Rule { while_open: true, ..online.rule.clone() };
        Self { roster, online }
    }

    /// Resolves when this end is online: when the condition given to `online_when` is met. At once
    /// if it is so already. Cancel safe.
    #[must_use]
    pub fn online(&self) -> Conditions {
        Conditions::of_rule(self.roster.clone(), self.online.clone())
    }

    /// Resolves when this end is not online; at once if it is so already. Cancel safe.
    pub fn offline(&self) -> impl Future<Output = ()> + Send + Sync + 'static + use<> {
        let rule = Rule { negated: !self.online.negated, ..self.online.clone() };
        Conditions::of_rule(self.roster.clone(), rule)
    }

    /// Returns true if this end is online right now.
    #[must_use]
    pub fn is_online(&self) -> bool {
        let now = self.roster.current();
        self.online.holds(&now.peers, now.open)
    }

    /// Returns true if this end would be online with `peers`, which are not published yet.
    pub(crate) fn would_be_online(&self, peers: &[PeerEntry]) -> bool {
        self.online.holds(peers, self.roster.current().open)
    }

    /// A condition on the connected peers: at least one unless
    /// [`minimum_of`](Conditions::minimum_of) says otherwise.
    #[must_use]
    pub fn subscribed(&self) -> Conditions {
        Conditions::new(&self.roster)
    }

    /// The opposite of [`When::subscribed`].
    #[must_use]
    pub fn unsubscribed(&self) -> Conditions {
        self.subscribed().unmet()
    }
}

impl fmt::Debug for When {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("When").field("is_online", &self.is_online()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
