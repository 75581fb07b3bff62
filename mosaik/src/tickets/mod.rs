//! Access control: tickets that peers present, and validators that check them.
//!
//! A node presents [`Ticket`]s alongside its record. A producer, a consumer or a whole node built
//! with `require_ticket(validator)` admits only peers with a ticket that passes; with several
//! validators, a peer must pass all. The [guide](crate::guide::tickets) explains when tickets are
//! checked. To check your own kind of credential, implement [`TicketValidator`].
//!
//! # How tickets spread
//!
//! A node's record lists only the hashes of its tickets, and peers receive the tickets separately. A
//! node's tickets may total at most 64 KiB, including 64 bytes of overhead per ticket.
//!
//! A node may learn that a peer has a new ticket before the ticket itself arrives:
//!
//! - A consumer whose ticket is still in transit is refused with `TicketsPending`. It reconnects once
//!   the ticket arrives.
//! - While a renewed ticket is in transit, the old ticket grants access for one more minute, unless
//!   it expires sooner.
//! - A predicate such as `require(|peer| peer.has_valid_ticket(..))` runs again whenever a ticket
//!   arrives. A peer that has passed the predicate stays admitted for up to 10 s while its renewed
//!   ticket is in transit.
//!
//! # A second handle
//!
//! The handles of one stream, group or collection share the node's producer or member. Opening a
//! second one [fails](crate::guide::tickets#declarations-and-builders) if the first lacks one of its
//! requirements.
//!
//! - A constructor that returns no `Result` logs that error, and its handle's sends or writes fail.
//! - Predicates are compared by their place in the code, not by the values that they capture.
//! - A second handle without `clients` shares a member that admits them.

#[cfg(feature = "jwt")]
mod cache;
mod check;
mod dry_run;
mod epochs;
#[cfg(all(feature = "jwt", any(test, feature = "fuzzing")))]
pub(crate) mod fuzzing;
#[cfg(feature = "jwt")]
mod jwt;
mod shared_key;
#[cfg(feature = "tee")]
pub(crate) mod tee;
#[cfg(test)]
mod tests;
mod validator;
mod zone;

#[cfg(feature = "tee")]
pub(crate) use self::jwt::policy::is_symmetric;
#[cfg(feature = "jwt")]
pub use self::jwt::{
    EdDsa, EdDsaSigningKey, Es256, Es256SigningKey, Es384, Es384SigningKey, Hs256, Hs384, Hs512,
    JwkSet, Jwt, JwtAlgorithm, JwtKeyError, JwtTicketBuilder, SigningKey, VerifyingKey,
    policy::{PolicyDocument, PolicyError},
};
#[cfg(feature = "cca")]
pub use self::tee::cca::Cca;
#[cfg(feature = "snp")]
pub use self::tee::snp::Snp;
#[cfg(feature = "tdx")]
pub use self::tee::tdx::Tdx;
pub(crate) use self::{
    check::{are_lacking, check_peer, pins_measurements, refusal_of, verdict_at},
    epochs::{EpochsByName, PolicyEpochs},
    validator::required,
    zone::{other_policy, policy_tags},
};
pub use self::{
    dry_run::DryRun,
    shared_key::SharedKey,
    validator::{InvalidTicket, Named, TicketValidator},
    zone::{TrustZone, ZoneRef, Zones},
};
pub use crate::{
    discovery::credential::{Expiration, Ticket, TicketClass},
    schema::sealed::Sealed,
};
