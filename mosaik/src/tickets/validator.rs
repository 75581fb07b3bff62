//! The trait for ticket validators.

use std::{borrow::Cow, fmt, sync::Arc};

use crate::{
    discovery::{
        PeerEntry,
        credential::{Expiration, TicketClass},
    },
    id::UniqueId,
    util::fmt::ShortFmtExt,
};

/// The ticket does not pass. Nothing changed; the peer may show another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[error("the ticket is not valid")]
pub struct InvalidTicket;

/// Validates tickets of one class.
///
/// A peer passes if any of its tickets of that class does, until the latest of their expirations.
/// Implementations must be fast and must not block: they are called whenever a peer's record
/// changes, when their result expires, and once a minute.
///
/// ```
/// use mosaik::{
///     UniqueId,
///     discovery::PeerEntry,
///     tickets::{Expiration, InvalidTicket, TicketClass, TicketValidator},
///     unique_id,
/// };
///
/// /// Admits a peer that presents a hash of a random key and its own id. Every peer can read a
/// /// ticket, so it must hold no secret, and must be useless to any other peer.
/// struct DoorKey(UniqueId);
///
/// impl TicketValidator for DoorKey {
///     fn class(&self) -> TicketClass {
///         unique_id!("example.door")
///     }
///
///     fn signature(&self) -> UniqueId {
///         self.class().derive(self.0)
///     }
///
///     fn validate(&self, ticket: &[u8], peer: &PeerEntry) -> Result<Expiration, InvalidTicket> {
///         // An id dereferences to a `blake3::Hash`, which compares in constant time.
///         let expected = *self.0.derive(peer.id().as_bytes());
///         if expected == *ticket { Ok(Expiration::Never) } else { Err(InvalidTicket) }
///     }
/// }
///
/// assert_eq!(DoorKey(UniqueId::random()).named("doorkeeper").name(), "doorkeeper");
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a `TicketValidator`",
    label = "expected something that judges tickets",
    note = "implement `mosaik::tickets::TicketValidator` for it"
)]
pub trait TicketValidator: Send + Sync + 'static {
    /// The class of the tickets that this validator understands.
    fn class(&self) -> TicketClass;

    /// Identifies the validator's type and configuration. Equivalent validators have the same
    /// signature on every node. Peers can see it.
    fn signature(&self) -> UniqueId;

    /// Validates one ticket of this class, presented by `peer`, and returns its expiration.
    ///
    /// Any peer can copy a ticket. So the ticket must name its holder, and this method must compare
    /// that name with `peer.id()`.
    ///
    /// During the call, [`Expiration`] uses the validating node's clock. Prefer its `is_expired` to
    /// the system clock, since it also follows the clock of a simulation. A panic counts as a refusal.
    ///
    /// # Errors
    /// [`InvalidTicket`] if it does not pass. For an expired ticket, returning its past expiration
    /// has the same effect.
    fn validate(&self, ticket: &[u8], peer: &PeerEntry) -> Result<Expiration, InvalidTicket>;

    /// Returns a one-word reason for logs and metrics. It is called right after a ticket is
    /// refused. Default: `invalid`.
    fn reason(&self, _ticket: &[u8], _peer: &PeerEntry) -> &'static str {
        "invalid"
    }

    /// Returns the mistake for which the validator refuses every peer, and its remedy. It is logged as an
    /// error when something is built with the validator. Default: `None`.
    fn fault(&self) -> Option<&'static str> {
        None
    }

    /// The validators one of which must pass in place of this one.
    #[doc(hidden)]
    fn alternatives(&self) -> Option<&[Arc<dyn TicketValidator>]> {
        None
    }

    /// A further class of tickets that one of the `alternatives` reads, and so waits for.
    #[doc(hidden)]
    fn __second_class(&self) -> Option<TicketClass> {
        None
    }

    /// The store of endorsements by which it verifies evidence.
    #[cfg(feature = "tee")]
    #[doc(hidden)]
    fn __endorsements(&self) -> Option<&super::tee::Endorsements> {
        None
    }

    /// Returns true within a `DryRun`.
    #[doc(hidden)]
    fn __is_dry_run(&self) -> bool {
        false
    }

    /// Returns the validator's name in logs. Default: the first digits of its signature.
    fn name(&self) -> Cow<'_, str> {
        self.signature().short().to_string().into()
    }

    /// Wraps the validator so that its signature derives from `name`. Validators with the same name
    /// count as equivalent, so keys can be rotated one node at a time.
    ///
    /// ```no_run
    /// # fn example(network: mosaik::Network) -> anyhow::Result<()> {
    /// use mosaik::tickets::{SharedKey, TicketValidator, TrustZone};
    ///
    /// let key = SharedKey::from_file("/etc/billing/key")?.named("prod");
    /// network.zones().define(TrustZone::new("billing").require(key));
    /// # Ok(()) }
    /// ```
    fn named(self, name: impl Into<String>) -> Named<Self>
    where
        Self: Sized,
    {
        Named { name: name.into(), validator: self }
    }
}

/// Prepares a validator for what is built with it, and logs an error if it can admit no peer.
pub(crate) fn required(validator: impl TicketValidator) -> Arc<dyn TicketValidator> {
    if let Some(fault) = validator.fault() {
        tracing::error!(validator = %validator.name(), "the validator lets nobody in: {fault}");
    }
    Arc::new(validator)
}

/// A validator under another name, see [`TicketValidator::named`].
#[derive(Clone, derive_more::Debug)]
pub struct Named<V> {
    name: String,
    #[debug(skip)]
    validator: V,
}

impl<V: TicketValidator> TicketValidator for Named<V> {
    fn class(&self) -> TicketClass {
        self.validator.class()
    }

    fn signature(&self) -> UniqueId {
        self.class().derive("named").derive(&self.name)
    }

    fn validate(&self, ticket: &[u8], peer: &PeerEntry) -> Result<Expiration, InvalidTicket> {
        self.validator.validate(ticket, peer)
    }

    fn reason(&self, ticket: &[u8], peer: &PeerEntry) -> &'static str {
        self.validator.reason(ticket, peer)
    }

    fn fault(&self) -> Option<&'static str> {
        self.validator.fault()
    }

    fn alternatives(&self) -> Option<&[Arc<dyn TicketValidator>]> {
        self.validator.alternatives()
    }

    #[cfg(feature = "tee")]
    fn __endorsements(&self) -> Option<&super::tee::Endorsements> {
        self.validator.__endorsements()
    }

    fn __is_dry_run(&self) -> bool {
        self.validator.__is_dry_run()
    }

    fn name(&self) -> Cow<'_, str> {
        self.name.as_str().into()
    }
}

impl<V: TicketValidator + ?Sized> TicketValidator for Box<V> {
    fn class(&self) -> TicketClass {
        (**self).class()
    }

    fn signature(&self) -> UniqueId {
        (**self).signature()
    }

    fn validate(&self, ticket: &[u8], peer: &PeerEntry) -> Result<Expiration, InvalidTicket> {
        (**self).validate(ticket, peer)
    }

    fn reason(&self, ticket: &[u8], peer: &PeerEntry) -> &'static str {
        (**self).reason(ticket, peer)
    }

    fn fault(&self) -> Option<&'static str> {
        (**self).fault()
    }

    fn alternatives(&self) -> Option<&[Arc<dyn TicketValidator>]> {
        (**self).alternatives()
    }

    #[cfg(feature = "tee")]
    fn __endorsements(&self) -> Option<&super::tee::Endorsements> {
        (**self).__endorsements()
    }

    fn __is_dry_run(&self) -> bool {
        (**self).__is_dry_run()
    }

    fn name(&self) -> Cow<'_, str> {
        (**self).name()
    }
}

impl<V: TicketValidator + ?Sized> TicketValidator for Arc<V> {
    fn class(&self) -> TicketClass {
        (**self).class()
    }

    fn signature(&self) -> UniqueId {
        (**self).signature()
    }

    fn validate(&self, ticket: &[u8], peer: &PeerEntry) -> Result<Expiration, InvalidTicket> {
        (**self).validate(ticket, peer)
    }

    fn reason(&self, ticket: &[u8], peer: &PeerEntry) -> &'static str {
        (**self).reason(ticket, peer)
    }

    fn fault(&self) -> Option<&'static str> {
        (**self).fault()
    }

    fn alternatives(&self) -> Option<&[Arc<dyn TicketValidator>]> {
        (**self).alternatives()
    }

    #[cfg(feature = "tee")]
    fn __endorsements(&self) -> Option<&super::tee::Endorsements> {
        (**self).__endorsements()
    }

    fn __is_dry_run(&self) -> bool {
        (**self).__is_dry_run()
    }

    fn name(&self) -> Cow<'_, str> {
        (**self).name()
    }
}

/// Prints only the name: a validator may hold secrets.
impl fmt::Debug for dyn TicketValidator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TicketValidator({})", self.name())
    }
}
