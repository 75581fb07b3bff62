//! Issuing tokens.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Value, json};

use super::{Jwt, keys::SigningKey};
use crate::{
    discovery::credential::{Expiration, Ticket},
    id::PeerId,
    system::clock,
};

/// Issues tickets for a [`Jwt`] validator. One builder can serve any number of peers.
///
/// By default a ticket has the claims `sub` (the peer's id) and `iat`. Set an expiration: without
/// one, only validators with [`Jwt::allow_non_expiring`] accept it. [`Jwt`] has an example.
#[derive(Clone, Debug)]
pub struct JwtTicketBuilder {
    key: SigningKey,
    claims: Map<String, Value>,
    /// Measured from the time at which each ticket is built.
    lifetime: Option<SignedDuration>,
}

impl JwtTicketBuilder {
    /// Signs tickets with this key.
    #[must_use]
    pub fn new(key: impl Into<SigningKey>) -> Self {
        Self { key: key.into(), claims: Map::new(), lifetime: None }
    }

    /// Sets the issuer, `iss`.
    #[must_use]
    pub fn issuer(self, issuer: impl Into<String>) -> Self {
        self.claim("iss", issuer.into())
    }

    /// Sets the subject, `sub`, replacing the peer's id. Validators must
    /// [require](Jwt::require_subject) it.
    #[must_use]
    pub fn subject(self, subject: impl Into<String>) -> Self {
        self.claim("sub", subject.into())
    }

    /// Adds an audience to `aud`. May be called repeatedly.
    #[must_use]
    pub fn audience(mut self, audience: impl Into<String>) -> Self {
        let audience = Value::from(audience.into());
        let all = match self.claims.remove("aud") {
            None => audience,
            Some(Value::Array(mut all)) => {
                all.push(audience);
                Value::Array(all)
            }
            Some(one) => Value::Array(vec![one, audience]),
        };
        self.claim("aud", all)
    }

    /// Sets the token's id, `jti`.
    #[must_use]
    pub fn token_id(self, id: impl Into<String>) -> Self {
        self.claim("jti", id.into())
    }

    /// Sets the expiration, `exp`, in whole seconds.
    #[must_use]
    pub fn expires_at(mut self, until: Expiration) -> Self {
        self.lifetime = None;
        match until {
            Expiration::At(date) => self.dated("exp", date),
            Expiration::Never => {
                self.claims.remove("exp");
                self
            }
        }
    }

    /// Sets the lifetime, measured from the time at which each ticket is built.
    #[must_use]
    pub fn expires_in(mut self, span: SignedDuration) -> Self {
        self.claims.remove("exp");
        self.lifetime = Some(span);
        self
    }

    /// Sets the time of issue, `iat`.
    #[must_use]
    pub fn issued_at(self, date: Timestamp) -> Self {
        self.dated("iat", date)
    }

    /// Sets the start of validity, `nbf`.
    #[must_use]
    pub fn not_before(self, date: Timestamp) -> Self {
        self.dated("nbf", date)
    }

    /// Sets an arbitrary claim.
    #[must_use]
    pub fn claim(mut self, name: impl Into<String>, value: impl Into<Value>) -> Self {
        self.claims.insert(name.into(), value.into());
        self
    }

    fn dated(self, name: &str, date: Timestamp) -> Self {
        self.claim(name, date.as_second())
    }

    /// Signs a ticket for `peer`.
    #[must_use]
    pub fn build(&self, peer: &PeerId) -> Ticket {
        let now = clock::now();
        let mut claims = self.claims.clone();
        if let Some(lifetime) = self.lifetime {
            let until = clock::after(now, lifetime);
            claims.insert("exp".into(), until.as_second().into());
        }
        claims.entry("iat").or_insert_with(|| now.as_second().into());
        claims.entry("sub").or_insert_with(|| peer.to_string().into());
        Ticket::new(Jwt::CLASS, sign(&self.key, &Value::Object(claims)).into())
    }
}

/// Returns a token with these claims.
pub(super) fn sign(key: &SigningKey, claims: &Value) -> String {
    let mut header = json!({ "alg": key.algorithm().name(), "typ": "JWT" });
    if let Some(kid) = key.kid() {
        header["kid"] = kid.into();
    }

    let encoded = |part: &Value| URL_SAFE_NO_PAD.encode(part.to_string());
    let message = format!("{}.{}", encoded(&header), encoded(claims));
    let signature = URL_SAFE_NO_PAD.encode(key.sign(message.as_bytes()));
    format!("{message}.{signature}")
}
