//! Access control: tickets that peers present, and validators that check them.
//!
//! A node presents [`Ticket`]s alongside its record. A producer, a consumer or a whole node built
//! with `require_ticket(validator)` admits only peers with a ticket that passes; with several
//! validators, a peer must pass all. The [guide](crate::guide::tickets) explains when tickets are
//! checked, and how to write a [`TicketValidator`].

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

/// Spans of time as [`Expiration`] takes them: chrono's, which can be negative.
pub use chrono::Duration as ChronoDuration;
#[doc(hidden)]
pub use chrono::Duration;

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
