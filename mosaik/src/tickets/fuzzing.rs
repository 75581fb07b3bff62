//! The decoders of the built-in ticket types and of JWK sets.

use iroh::SecretKey;
use jiff::Timestamp;

use super::{
    EdDsaSigningKey, Expiration, JwkSet, Jwt, JwtTicketBuilder, PolicyDocument, SharedKey,
    TicketValidator,
};
use crate::{discovery::PeerEntry, test_hooks::decoder::Decoder};

/// One key of each kind that a set can have, and one that is passed over.
const KEYS: &str = r#"{"keys":[
{"kty":"oct","alg":"HS256","kid":"a","k":"BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc"},
{"kty":"EC","crv":"P-256","x":"axfR8uEsQkf4vOblY6RA8ncDfYEt6zOg9KE5RdiYwpY","y":"T-NC4v4af5uO5-tKfA-eFivOM1drMV7Oy7ZAaDe_UfU"},
{"kty":"OKP","crv":"Ed25519","x":"O2onvM62pC1io6jQKm8Nc2UyFXcd4kOmOsBIoYtZ2ik"},
{"kty":"oct","alg":"A128KW","k":"AAAA"}]}"#;

fn peer() -> PeerEntry {
    PeerEntry::new("fuzzing", SecretKey::from_bytes(&[1; 32]).public())
}

fn key() -> EdDsaSigningKey {
    EdDsaSigningKey::from_bytes([2; 32])
}

fn shared() -> SharedKey {
    SharedKey::new("fuzzing")
}

pub(crate) fn decoders() -> Vec<Decoder> {
    let token = JwtTicketBuilder::new(key())
        .issued_at(Timestamp::UNIX_EPOCH)
        .issuer("fuzzing")
        .audience("one")
        .audience("two")
        .build(peer().id());
    let tokens = Decoder::new("tickets/jwt", |bytes| {
        let jwt = Jwt::with_key(key().verifying_key()).allow_non_expiring().allow_issuer("fuzzing");
        let jwt = jwt.allow_audience("two");
        let _ = jwt.reason(bytes, &peer());
        jwt.validate(bytes, &peer()).is_ok()
    })
    .sample(token.data.to_vec());

    let sets = Decoder::new("tickets/jwk-set", |bytes| {
        std::str::from_utf8(bytes).is_ok_and(|text| JwkSet::from_json(text).is_ok())
    })
    .sample(KEYS);

    let keyed =
        Decoder::new("tickets/shared-key", |bytes| shared().validate(bytes, &peer()).is_ok())
            .sample(shared().issue(peer().id(), Expiration::Never).data.to_vec());

    let image = "ab".repeat(48);
    let rules = format!(
        r#"{{"policy":"images","epoch":2,"tdx":{{"images":[{{"mrtd":"{image}"}}],"statuses":["OutOfDate"]}},
        "snp":{{"images":["{image}"],"min_tcb":{{"snp":8}}}}}}"#
    );
    let documents = Decoder::new("tickets/policy-document", |bytes| {
        std::str::from_utf8(bytes).is_ok_and(|text| text.parse::<PolicyDocument>().is_ok())
    })
    .sample(
        PolicyDocument::sign(&rules, key())
            .map(|document| document.to_string())
            .unwrap_or_default(),
    );

    vec![tokens, sets, keyed, documents]
}
