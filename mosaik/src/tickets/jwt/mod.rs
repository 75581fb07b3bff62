//! JSON Web Tokens as tickets.

mod claims;
mod issue;
mod key_set;
mod key_types;
mod keys;
pub(super) mod policy;
mod refusal;
#[cfg(test)]
mod tests;
mod token;

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use self::{claims::Claims, refusal::JwtRefusal};
pub use self::{
    issue::JwtTicketBuilder,
    key_set::JwkSet,
    key_types::{
        EdDsa, EdDsaSigningKey, Es256, Es256SigningKey, Es384, Es384SigningKey, Hs256, Hs384, Hs512,
    },
    keys::{JwtAlgorithm, JwtKeyError, SigningKey, VerifyingKey},
};
use super::{Expiration, InvalidTicket, TicketClass, TicketValidator, cache::Cache};
use crate::{
    discovery::PeerEntry,
    id::UniqueId,
    system::clock::{self, after},
};

/// The time by which an issuer's clock may be ahead of this node's. Beyond it, a token is refused
/// as `not_yet_valid`.
const LEEWAY: SignedDuration = SignedDuration::from_secs(5);

/// The claims that [`Jwt::require_spec_claims`] requires.
const SPEC_CLAIMS: [&str; 5] = ["iss", "sub", "aud", "exp", "nbf"];

/// Passes peers that show a JSON Web Token (RFC 7519) which one of its keys has signed.
///
/// A token is valid for the peer named in its `sub` claim until its `exp` claim, so a copy is
/// useless to other peers. A token with an `aud` claim passes only for an [allowed](Self::allow_audience)
/// audience. Further checks are opt-in. A token over 8 KiB is refused.
///
/// | algorithm | key |
/// | --- | --- |
/// | HS256, HS384, HS512 | [`Hs256`], [`Hs384`] and [`Hs512`] each sign and verify tokens. |
/// | ES256, ES384, `EdDSA` (also named Ed25519) | [`Es256`], [`Es384`] and [`EdDsa`] verify tokens. The matching type, such as [`Es256SigningKey`], signs them. |
/// | RS256 to RS512, PS256 to PS512 | [`VerifyingKey::from_pem`] and [`SigningKey::from_pem`] load RSA keys of 2,048 to 8,192 bits. |
///
/// Each key works with only one algorithm, whatever a token's header says. Key files may be UTF-8,
/// or UTF-16 with a byte order mark.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> anyhow::Result<()> {
/// use mosaik::{Network, jiff::SignedDuration, tickets::{EdDsaSigningKey, Jwt, JwtTicketBuilder}};
///
/// # let (here, there) = (
/// #     Network::builder("jwt-docs").offline().build().await?,
/// #     Network::builder("jwt-docs").offline().build().await?,
/// # );
/// // The issuer holds the signing key; the nodes need only the verifying key.
/// let key = EdDsaSigningKey::random();
/// let members = Jwt::with_key(key.verifying_key()).allow_issuer("office");
/// let producer = here.streams().producer::<String>().require_ticket(members).build()?;
///
/// let office = JwtTicketBuilder::new(key).issuer("office").expires_in(SignedDuration::from_hours(8));
/// there.discovery().add_ticket(office.build(&there.local().id()))?;
/// let mut consumer = there.streams().consume::<String>();
/// producer.send("come in".into()).await?;
/// # assert_eq!(consumer.recv().await.as_deref(), Some("come in"));
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Jwt {
    keys: Vec<VerifyingKey>,
    key_sets: Vec<JwkSet>,
    subject: Option<String>,
    issuers: Vec<String>,
    audiences: Vec<String>,
    unnamed_audience: UnnamedAudience,
    claims: BTreeMap<String, Value>,
    is_expiry_optional: bool,
    are_spec_claims_required: bool,
    max_lifetime: Option<Duration>,
    max_age: Option<Duration>,
    /// The results of signature checks, shared by clones.
    cache: Arc<Cache<Result<Claims, JwtRefusal>>>,
}

/// The rule for a token that has an audience, at a validator that names none.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnnamedAudience {
    Refused,
    /// Like `Refused`, with a signature of its own.
    Strict,
    Allowed,
}

impl Jwt {
    /// The class of tickets that are JSON Web Tokens.
    pub const CLASS: TicketClass = UniqueId::hash_str("mosaik jwt");

    fn new() -> Self {
        Self {
            keys: Vec::new(),
            key_sets: Vec::new(),
            subject: None,
            issuers: Vec::new(),
            audiences: Vec::new(),
            unnamed_audience: UnnamedAudience::Refused,
            claims: BTreeMap::new(),
            is_expiry_optional: false,
            are_spec_claims_required: false,
            max_lifetime: None,
            max_age: None,
            cache: Arc::default(),
        }
    }

    /// Passes tokens that this key verifies.
    #[must_use]
    pub fn with_key(key: impl Into<VerifyingKey>) -> Self {
        Self::new().add_key(key)
    }

    /// Passes tokens that a key of this set verifies.
    #[must_use]
    pub fn with_key_set(keys: JwkSet) -> Self {
        Self::new().add_key_set(keys)
    }

    /// Passes tokens that this key verifies as well.
    #[must_use]
    pub fn add_key(mut self, key: impl Into<VerifyingKey>) -> Self {
        self.keys.push(key.into());
        self.cache = Arc::default();
        self
    }

    /// Passes tokens that a key of this set verifies as well.
    #[must_use]
    pub fn add_key_set(mut self, keys: JwkSet) -> Self {
        self.key_sets.push(keys);
        self.cache = Arc::default();
        self
    }

    /// Requires this `sub` claim instead of the presenting peer's id. Any peer that copies such a
    /// token can then use it.
    #[must_use]
    pub fn require_subject(mut self, subject: impl Into<String>) -> Self {
        self.subject = Some(subject.into());
        self
    }

    /// A claim must have exactly this value.
    #[must_use]
    pub fn require_claim(mut self, name: impl Into<String>, value: impl Into<Value>) -> Self {
        self.claims.insert(name.into(), value.into());
        self
    }

    /// Tokens without `exp` pass as well, for ever.
    #[must_use]
    pub const fn allow_non_expiring(mut self) -> Self {
        self.is_expiry_optional = true;
        self
    }

    /// The claims `iss`, `sub`, `aud`, `exp` and `nbf` must all be present. So [allow](Self::allow_audience)
    /// an audience too.
    #[must_use]
    pub const fn require_spec_claims(mut self) -> Self {
        self.are_spec_claims_required = true;
        self
    }

    /// Adds an accepted value of the `iss` claim. If none is added, the claim is not checked.
    #[must_use]
    pub fn allow_issuer(mut self, issuer: impl Into<String>) -> Self {
        self.issuers.push(issuer.into());
        self
    }

    /// Adds an accepted audience; the `aud` claim must contain one. If none is added, a token that has this
    /// claim is refused, as RFC 7519, section 4.1.3, requires: it was issued for another service.
    #[must_use]
    pub fn allow_audience(mut self, audience: impl Into<String>) -> Self {
        self.audiences.push(audience.into());
        self
    }

    /// Passes tokens that were issued for any service, unless [`Jwt::allow_audience`] names one. It does not
    /// change the signature.
    #[must_use]
    pub const fn allow_any_audience(mut self) -> Self {
        self.unnamed_audience = UnnamedAudience::Allowed;
        self
    }

    /// Refuses tokens for other services, as the default does. It is part of the signature, so a program that
    /// calls it must go on doing so to keep the ids of its functions and zones.
    #[must_use]
    pub const fn strict_audience(mut self) -> Self {
        self.unnamed_audience = UnnamedAudience::Strict;
        self
    }

    /// Refuses tokens whose remaining lifetime exceeds `span`.
    #[must_use]
    pub const fn max_lifetime(mut self, span: Duration) -> Self {
        self.max_lifetime = Some(span);
        self
    }

    /// Tokens that were issued longer ago than this do not pass; `iat` is then required.
    #[must_use]
    pub const fn max_age(mut self, age: Duration) -> Self {
        self.max_age = Some(age);
        self
    }

    fn current_keys(&self) -> Vec<VerifyingKey> {
        let sets = self.key_sets.iter().flat_map(|set| set.keys().to_vec());
        self.keys.iter().cloned().chain(sets).collect()
    }

    fn check(&self, token: &[u8], peer: &PeerEntry) -> Result<Expiration, JwtRefusal> {
        let changes = self.key_sets.iter().map(JwkSet::changes).sum();
        let read = || token::read(token, &self.current_keys());
        let read = self.cache.read(token, changes, |_| true, read);
        let claims = (*read).as_ref().map_err(|refusal| *refusal)?;

        self.check_claims(claims, peer)?;
        self.check_dates(claims, clock::now())
    }

    fn refuses_every_audience(&self) -> bool {
        !self.names_audience() && self.unnamed_audience != UnnamedAudience::Allowed
    }

    fn names_audience(&self) -> bool {
        !self.audiences.is_empty() || self.claims.contains_key("aud")
    }

    fn check_claims(&self, claims: &Claims, peer: &PeerEntry) -> Result<(), JwtRefusal> {
        if self.are_spec_claims_required && !SPEC_CLAIMS.iter().all(|name| claims.has(name)) {
            return Err(JwtRefusal::MissingClaim);
        }

        let subject = claims.text("sub");
        match &self.subject {
            Some(expected) if subject != Some(expected) => return Err(JwtRefusal::Subject),
            None if subject != Some(&peer.id().to_string()) => {
                let is_peer = subject.is_some_and(|subject| subject.len() == 64);
                return Err(if is_peer { JwtRefusal::OtherPeer } else { JwtRefusal::Subject });
            }
            _ => {}
        }

        let allows = |allowed: &[String], value: &str| allowed.iter().any(|one| one == value);
        // One issuer has signed it; audiences may be several.
        let issuer = claims.text("iss");
        if !self.issuers.is_empty() && !issuer.is_some_and(|issuer| allows(&self.issuers, issuer)) {
            return Err(JwtRefusal::Issuer);
        }
        if !self.audiences.is_empty()
            && !claims.texts("aud").any(|audience| allows(&self.audiences, audience))
        {
            return Err(JwtRefusal::Audience);
        }
        if claims.has("aud") && self.refuses_every_audience() {
            return Err(JwtRefusal::Audience);
        }

        let equals = |(name, value): (&String, &Value)| claims.get(name) == Some(value);
        if self.claims.iter().all(equals) { Ok(()) } else { Err(JwtRefusal::Claim) }
    }

    fn check_dates(&self, claims: &Claims, now: Timestamp) -> Result<Expiration, JwtRefusal> {
        let mut until = match claims.date("exp")? {
            Some(date) if date <= now => return Err(JwtRefusal::Expired),
            Some(date) => Expiration::At(date),
            None if self.is_expiry_optional => Expiration::Never,
            None => return Err(JwtRefusal::NoExpiry),
        };

        let issued = claims.date("iat")?;
        let is_ahead = |date: Option<Timestamp>| date.is_some_and(|date| date > now + LEEWAY);
        if is_ahead(claims.date("nbf")?) || is_ahead(issued) {
            return Err(JwtRefusal::NotYetValid);
        }

        if self.max_lifetime.is_some_and(|span| until > Expiration::At(after(now, span))) {
            return Err(JwtRefusal::Lifetime);
        }
        if let Some(age) = self.max_age {
            let too_old = after(issued.ok_or(JwtRefusal::MissingClaim)?, age);
            if too_old <= now {
                return Err(JwtRefusal::TooOld);
            }
            until = until.min(Expiration::At(too_old));
        }
        Ok(until)
    }
}

impl TicketValidator for Jwt {
    fn class(&self) -> TicketClass {
        Self::CLASS
    }

    /// Follows from all keys and options. Keys in a file do not count: they may change.
    fn signature(&self) -> UniqueId {
        // The order of configuration must not affect the signature.
        fn sorted<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
            let mut items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
            items.sort_unstable();
            items.dedup();
            items.iter().map(|item| format!("{}:{item}", item.len())).collect()
        }

        let keys = self.keys.iter().map(VerifyingKey::id);
        let claims = self.claims.iter().map(|(name, value)| format!("{name}={value}"));
        let millis = |span: Option<Duration>| sorted(span.map(|span| span.as_millis()));
        let options = [
            sorted(keys.chain(self.key_sets.iter().map(JwkSet::id))),
            sorted(&self.issuers),
            sorted(&self.audiences),
            sorted(claims),
            sorted(&self.subject),
            sorted([self.is_expiry_optional]),
            sorted([self.are_spec_claims_required]),
            millis(self.max_lifetime),
            millis(self.max_age),
        ];

        let mut options = options.join("\n");
        // Only where it has an effect, so that other signatures stay.
        if self.unnamed_audience == UnnamedAudience::Strict && !self.names_audience() {
            options.push_str("\nstrict audience");
        }
        Self::CLASS.derive(options)
    }

    fn validate(&self, ticket: &[u8], peer: &PeerEntry) -> Result<Expiration, InvalidTicket> {
        self.check(ticket, peer).map_err(|_| InvalidTicket)
    }

    fn reason(&self, ticket: &[u8], peer: &PeerEntry) -> &'static str {
        self.check(ticket, peer).err().map_or("expired", JwtRefusal::name)
    }

    fn fault(&self) -> Option<&'static str> {
        if self.are_spec_claims_required && self.refuses_every_audience() {
            return Some("it requires an audience, and allows none: call `allow_audience`");
        }

        let faults: Option<Vec<_>> = self.current_keys().iter().map(VerifyingKey::fault).collect();
        Some(faults?.first().copied().unwrap_or("its JWK set has no usable key: add one"))
    }
}

/// Omits the key material.
impl fmt::Debug for Jwt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Jwt")
            .field("keys", &self.current_keys())
            .field("subject", &self.subject)
            .field("issuers", &self.issuers)
            .field("audiences", &self.audiences)
            .field("claims", &self.claims)
            .finish_non_exhaustive()
    }
}
