//! Issues and renews the attested ticket of this node.

use std::{sync::Arc, time::Duration};

use jiff::Timestamp;
use tokio::time::{Instant, sleep, timeout};

use super::{Network, policies::Policies};
use crate::{
    discovery::{
        self, Discovery,
        credential::{Expiration, Ticket},
    },
    inspect::{AttestationReport, is_soon},
    system::tasks::Tasks,
    tickets::tee::{
        self, Endorsements, EvidenceError, EvidenceSource, MeasurementListing, NodeEndorsements,
        Platform,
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
/// The time for which the previous ticket is shown beside a new one. A peer whose clock is behind refuses the
/// new one at first, for up to the 50 s of drift that records allow, and may remember that for a minute.
const OVERLAP: Duration = Duration::from_secs(120);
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
    /// The node's key was supplied or is stored, and the node is not confidential. See
    /// [`Tee::attest_stored_key`].
    #[error(
        "this node's key was supplied or is stored, and whoever has it could show the ticket on any machine: \
         give #[mosaik::main] a `storage_key`, run without --secret-key-file and --data-dir, or call \
         `attest_stored_key` if you trust the host"
    )]
    StoredKey,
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
///
/// # What the processor signs
/// The evidence includes a 64-byte BLAKE3 hash, with the key-derivation context
/// `mosaik 2026-12 tee report data v1`. The hash covers the platform, a hash identifying the network, the
/// peer's id, the ticket's issue and expiry dates, and a digest of the node's start time.
#[derive(Clone, derive_more::Debug)]
#[debug("Tee {{ lifetime: {lifetime:?}, .. }}")]
pub struct Tee {
    inputs: Arc<Mutex<TicketInputs>>,
    pub(super) endorsements: NodeEndorsements,
    pub(super) policies: Arc<Policies>,
    pub(super) report: Arc<Mutex<AttestationReport>>,
    pub(super) discovery: Discovery,
    pub(super) tasks: Tasks,
    lifetime: Duration,
}

/// The dependencies of a [`Tee`].
pub(super) struct TeeParts {
    pub(super) discovery: Discovery,
    pub(super) tasks: Tasks,
    pub(super) endorsements: NodeEndorsements,
    pub(super) policies: Policies,
    pub(super) report: Arc<Mutex<AttestationReport>>,
    /// True if the host may know the node's key.
    pub(super) is_key_exposed: bool,
}

/// The sources of a node's tickets, shared by all its handles.
struct TicketInputs {
    /// Detected at first use, unless it was set.
    source: Option<Arc<dyn EvidenceSource>>,
    /// True if the host may know the node's key, and the program has not accepted that.
    refuses_key: bool,
}

/// A ticket, and the conditions under which it was issued.
pub(super) struct OwnTicket {
    pub(super) ticket: Ticket,
    issued_at: Timestamp,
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
    pub(super) fn new(parts: TeeParts) -> Self {
        let TeeParts { discovery, tasks, endorsements, policies, report, is_key_exposed } = parts;
        Self {
            inputs: Arc::new(Mutex::new(TicketInputs {
                source: None,
                refuses_key: is_key_exposed,
            })),
            endorsements,
            policies: Arc::new(policies),
            report,
            discovery,
            tasks,
            lifetime: LIFETIME,
        }
    }

    /// Sets the lifetime of the tickets that this handle issues. Default: 24 hours.
    #[must_use]
    pub const fn with_lifetime(mut self, lifetime: Duration) -> Self {
        self.lifetime = lifetime;
        self
    }

    /// Lets the node attest a key that was supplied, or that its data directory holds, although it is not
    /// [confidential](crate::network::NetworkBuilder::confidential). It holds for all handles of the node.
    ///
    /// **Whoever has that key, such as the host, can then show the node's ticket on any machine.**
    ///
    /// ```no_run
    /// # async fn example(network: mosaik::Network) -> Result<(), mosaik::tee::TeeError> {
    /// network.tee().attest_stored_key().install_own_ticket().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn attest_stored_key(self) -> Self {
        self.inputs.lock().refuses_key = false;
        self
    }

    /// Sets the node's source of evidence. Default: the kernel's [`ConfigFs`](crate::tee::ConfigFs).
    pub fn set_evidence_source(&self, source: impl EvidenceSource) {
        self.inputs.lock().source = Some(Arc::new(source));
    }

    /// Sets the node's endorsements. Its tickets carry those about its processor, so that peers need none of
    /// their own. Default: none.
    pub fn set_endorsements(&self, endorsements: Endorsements) {
        self.endorsements.replace(endorsements);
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
    /// [`TeeError::StoredKey`] if the host may know the node's key; [`TeeError::Evidence`] if the machine makes
    /// no evidence within 90 s.
    pub async fn ticket(&self) -> Result<Ticket, TeeError> {
        Ok(self.on_thread(Self::issue).await?.ticket)
    }

    /// Issues a ticket and shows it to peers. The node renews it after two thirds of its lifetime and when the
    /// endorsements change, until the program removes or replaces it. For peers whose clocks are behind, the
    /// previous ticket stays for two minutes after each renewal, or for a third of the lifetime if that is
    /// shorter. Cancel safe.
    ///
    /// # Errors
    /// Those of [`ticket`](Self::ticket); [`TeeError::Announcement`] if the node's tickets would be too large.
    pub async fn install_own_ticket(&self) -> Result<(), TeeError> {
        self.install(self.on_thread(Self::issue).await?)
    }

    fn source(&self) -> Arc<dyn EvidenceSource> {
        self.inputs.lock().source.get_or_insert_with(tee::local_source).clone()
    }

    fn endorsements_version(&self) -> (u64, u64) {
        let (replacements, endorsements) = self.endorsements.get();
        (replacements, endorsements.changes())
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
    fn issue(&self) -> Result<OwnTicket, TeeError> {
        if self.inputs.lock().refuses_key {
            return Err(TeeError::StoredKey);
        }

        let issued_at = self.discovery.date();
        let until = issued_at.checked_add(self.lifetime).map_or(Expiration::Never, Expiration::At);
        if until.is_expired_at(issued_at) {
            return Err(TeeError::Expired);
        }

        let endorsements_version = self.endorsements_version();
        let (_, endorsements) = self.endorsements.get();
        let ticket =
            tee::issue(&self.discovery.me(), &*self.source(), &endorsements, (issued_at, until))?;

        Ok(OwnTicket { ticket, issued_at, endorsements_version })
    }

    fn install(&self, own: OwnTicket) -> Result<(), TeeError> {
        self.discovery.replace_ticket(own.ticket.clone())?;
        self.update_report(&own);
        self.tasks.spawn("tee.renewal", self.clone().keep_renewing(own));
        Ok(())
    }

    /// Reports a new ticket, and warns if the collateral is about to expire.
    fn update_report(&self, own: &OwnTicket) {
        let listing = MeasurementListing::of_ticket(&own.ticket.data);
        self.report.lock().measurements =
            listing.map(|listing| listing.digits()).unwrap_or_default();

        let expires = self.endorsements.first_expiry(self.discovery.ticket_refusals());
        if let Some(date) = expires.filter(|date| is_soon(*date, self.discovery.date())) {
            tracing::warn!(
                "this node's collateral expires at {date}, and attestation fails from then on; add newer \
                 endorsements, or check why `refresh` fails"
            );
        }
    }

    /// Replaces the ticket whenever that is due, until the program removes or replaces it.
    async fn keep_renewing(self, mut own: OwnTicket) {
        let is_shown = |ticket: &Ticket| self.discovery.me().tickets().contains_key(&ticket.id());
        let interval = (self.lifetime / 30).clamp(MIN_CHECK_INTERVAL, CHECK_INTERVAL);
        let mut backoff = Backoff::new(interval, MAX_RETRY_PAUSE);
        let mut pause = backoff.pause();
        // The last ticket that peers have had time to accept, and the end of its overlap.
        let mut previous = None::<(Ticket, Instant)>;

        while is_shown(&own.ticket) {
            sleep(pause).await;
            if let Some((ticket, _)) = previous.take_if(|(_, end)| *end <= Instant::now()) {
                self.discovery.remove_ticket(ticket.id());
            }
            if !self.is_due(&own) {
                continue;
            }

            let next = self.on_thread(Self::issue).await;
            if !is_shown(&own.ticket) {
                break;
            }
            let kept = previous.as_ref().map_or(&own.ticket, |(ticket, _)| ticket).clone();
            match next.and_then(|next| self.show_beside(next, &kept)) {
                Ok(next) => {
                    previous.get_or_insert((kept, Instant::now() + OVERLAP.min(self.lifetime / 3)));
                    own = next;
                    backoff = Backoff::new(interval, MAX_RETRY_PAUSE);
                    pause = backoff.pause();
                }
                Err(error) => {
                    pause = backoff.pause();
                    tracing::warn!(
                        "the node's attested ticket was not renewed: {error}; next attempt in {pause:.0?}; \
                         fix the cause before the ticket expires"
                    );
                }
            }
        }

        if let Some((ticket, _)) = previous {
            self.discovery.remove_ticket(ticket.id());
        }
    }

    /// Shows a new ticket beside `kept`, or alone if both do not fit.
    fn show_beside(&self, next: OwnTicket, kept: &Ticket) -> Result<OwnTicket, TeeError> {
        let both = self.discovery.replace_tickets([kept.clone(), next.ticket.clone()]);
        both.or_else(|_| self.discovery.replace_ticket(next.ticket.clone()))?;
        self.update_report(&next);
        Ok(next)
    }

    fn is_due(&self, own: &OwnTicket) -> bool {
        // A clock that was set back makes the age negative; peers refuse a ticket from the future.
        let age = self.discovery.date().duration_since(own.issued_at);
        let age = Duration::try_from(age).unwrap_or(Duration::MAX);
        age > self.lifetime / 3 * 2 || own.endorsements_version != self.endorsements_version()
    }
}
