//! Issues and renews the attested ticket of this node.

use std::{sync::Arc, time::Duration};

use chrono::{DateTime, Utc};
use tokio::time::{sleep, timeout};

use super::Network;
use crate::{
    discovery::{
        self, Discovery,
        credential::{Expiration, Ticket},
    },
    system::{clock::to_delta, tasks::Tasks},
    tickets::tee::{
        self, Endorsements, EvidenceError, EvidenceSource, MeasurementListing, Platform,
    },
    util::{backoff::Backoff, sync::Mutex},
};

/// The default lifetime of a ticket.
const LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// The longest wait for evidence. After it, the request fails with `EvidenceError::TimedOut`.
const EVIDENCE_TIMEOUT: Duration = Duration::from_secs(90);
/// The longest pause between two checks of whether a renewal is due. One long sleep would miss new
/// endorsements and a clock that was set.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The longest pause between failed renewals.
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(300);

/// A failure to issue or install an attested ticket. An earlier ticket stays installed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TeeError {
    /// The machine made no evidence.
    #[error(transparent)]
    Evidence(#[from] EvidenceError),
    /// The ticket does not fit beside the node's other tickets: remove some.
    #[error("the ticket cannot be shown: {0}")]
    Announcement(#[from] discovery::Error),
    /// The lifetime is zero.
    #[error("the ticket would have expired already: give it a longer lifetime")]
    Expired,
    /// The node is shutting down.
    #[error("the node is shutting down")]
    NetworkGone,
}

/// Issues the attested tickets of a node; returned by [`Network::tee`].
///
/// ```no_run
/// # async fn example(network: mosaik::Network) -> Result<(), mosaik::tee::TeeError> {
/// if network.tee().available() {
///     network.tee().install_own_ticket().await?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, derive_more::Debug)]
pub struct Tee {
    #[debug(skip)]
    inputs: Arc<Mutex<TicketInputs>>,
    #[debug(skip)]
    discovery: Discovery,
    #[debug(skip)]
    tasks: Tasks,
    lifetime: Duration,
}

/// The sources of a node's tickets, shared by all its handles.
#[derive(Default)]
struct TicketInputs {
    /// Detected at first use, unless it was set.
    source: Option<Arc<dyn EvidenceSource>>,
    endorsements: Endorsements,
    /// Counts the calls of `set_endorsements`.
    replacements: u64,
}

/// A ticket, and the conditions under which it was issued.
pub(super) struct OwnTicket {
    pub(super) ticket: Ticket,
    issued_at: DateTime<Utc>,
    endorsements_version: (u64, u64),
}

impl Network {
    /// Returns the handle that issues this node's attested tickets, in a confidential virtual machine.
    #[must_use]
    pub fn tee(&self) -> Tee {
        self.tee.clone()
    }
}

impl Tee {
    pub(super) fn new(discovery: Discovery, tasks: Tasks) -> Self {
        Self { inputs: Arc::default(), discovery, tasks, lifetime: LIFETIME }
    }

    /// Sets the lifetime of the tickets that this handle issues. Default: 24 hours.
    #[must_use]
    pub const fn with_lifetime(mut self, lifetime: Duration) -> Self {
        self.lifetime = lifetime;
        self
    }

    /// Sets the node's source of evidence. Default: the kernel's [`ConfigFs`](crate::tee::ConfigFs).
    pub fn set_evidence_source(&self, source: impl EvidenceSource) {
        self.inputs.lock().source = Some(Arc::new(source));
    }

    /// Sets the node's endorsements. Its tickets carry those about its processor, so that peers need none of
    /// their own. Default: none.
    pub fn set_endorsements(&self, endorsements: Endorsements) {
        let mut inputs = self.inputs.lock();
        inputs.endorsements = endorsements;
        inputs.replacements += 1;
    }

    /// Returns true if this machine can make evidence. If not, [`ticket`](Self::ticket) fails with the reason.
    #[must_use]
    pub fn available(&self) -> bool {
        self.platform().is_some()
    }

    /// Returns the platform of this machine; `None` if it cannot make evidence.
    #[must_use]
    pub fn platform(&self) -> Option<Platform> {
        self.source().platform().ok()
    }

    /// Returns the measurements of this machine. Cancel safe.
    ///
    /// # Errors
    /// [`TeeError::Evidence`] if it makes no evidence within 90 s.
    pub async fn measurements(&self) -> Result<MeasurementListing, TeeError> {
        self.on_thread(|tee| {
            Ok(MeasurementListing::of_evidence(&tee.source().evidence(&[0; 64])?)?)
        })
        .await
    }

    /// Issues a ticket that is valid for this node in this network. Takes up to some seconds. Cancel safe.
    ///
    /// # Errors
    /// [`TeeError::Evidence`] if the machine makes no evidence within 90 s.
    pub async fn ticket(&self) -> Result<Ticket, TeeError> {
        Ok(self.on_thread(Self::issue).await?.ticket)
    }

    /// Issues a ticket and shows it to peers. The node renews it after two thirds of its lifetime and when the
    /// endorsements change, until the program removes or replaces it. Cancel safe.
    ///
    /// # Errors
    /// [`TeeError::Evidence`] if the machine makes no evidence within 90 s; [`TeeError::Announcement`] if the
    /// node's tickets would be too large.
    pub async fn install_own_ticket(&self) -> Result<(), TeeError> {
        self.install(self.on_thread(Self::issue).await?)
    }

    pub(super) fn source(&self) -> Arc<dyn EvidenceSource> {
        self.inputs.lock().source.get_or_insert_with(tee::local_source).clone()
    }

    fn endorsements_version(&self) -> (u64, u64) {
        let inputs = self.inputs.lock();
        (inputs.replacements, inputs.endorsements.changes())
    }

    async fn on_thread<T: Send + 'static>(
        &self,
        work: fn(&Self) -> Result<T, TeeError>,
    ) -> Result<T, TeeError> {
        let tee = self.clone();
        let work = self.tasks.blocking("tee.evidence", move || work(&tee));
        let result = self.tasks.entered(async { timeout(EVIDENCE_TIMEOUT, work).await }).await;
        result.map_err(|_| EvidenceError::TimedOut)?.ok_or(TeeError::NetworkGone)?
    }

    /// Issues a ticket for the handle's lifetime, and blocks meanwhile.
    pub(super) fn issue(&self) -> Result<OwnTicket, TeeError> {
        let until = self.discovery.date().checked_add_signed(to_delta(self.lifetime));
        self.issue_until(until.map_or(Expiration::Never, Expiration::At))
    }

    pub(super) fn issue_until(&self, until: Expiration) -> Result<OwnTicket, TeeError> {
        let issued_at = self.discovery.date();
        if until.is_expired_at(issued_at) {
            return Err(TeeError::Expired);
        }

        let endorsements_version = self.endorsements_version();
        let endorsements = self.inputs.lock().endorsements.clone();
        let ticket =
            tee::issue(&self.discovery.me(), &*self.source(), &endorsements, (issued_at, until))?;
        Ok(OwnTicket { ticket, issued_at, endorsements_version })
    }

    pub(super) fn install(&self, own: OwnTicket) -> Result<(), TeeError> {
        self.discovery.replace_ticket(own.ticket.clone())?;
        self.tasks.spawn("tee.renewal", self.clone().renew(own));
        Ok(())
    }

    /// Replaces a ticket once, when that is due; the new one has a task of its own.
    async fn renew(self, own: OwnTicket) {
        let is_shown =
            || self.discovery.me().tickets_of(own.ticket.class).any(|shown| *shown == own.ticket);
        let interval = (self.lifetime / 30).clamp(MIN_CHECK_INTERVAL, CHECK_INTERVAL);
        let mut backoff = Backoff::new(interval, MAX_RETRY_PAUSE);
        let mut pause = backoff.pause();

        while is_shown() {
            sleep(pause).await;
            if !self.is_due(&own) {
                continue;
            }

            let next = self.on_thread(Self::issue).await;
            if !is_shown() {
                return;
            }
            let Err(error) = next.and_then(|next| self.install(next)) else { return };
            pause = backoff.pause();
            tracing::warn!(
                "the node's attested ticket was not renewed: {error}; next attempt in {pause:.0?}"
            );
        }
    }

    fn is_due(&self, own: &OwnTicket) -> bool {
        // A clock that was set back makes the age negative; peers refuse a ticket from the future.
        let age = (self.discovery.date() - own.issued_at).to_std().unwrap_or(Duration::MAX);
        age >= self.lifetime / 3 * 2 || own.endorsements_version != self.endorsements_version()
    }
}
