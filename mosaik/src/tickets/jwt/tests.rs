//! Each way in which a token can be wrong, and each kind of key.

mod key_sets;

use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE, URL_SAFE_NO_PAD},
};
use iroh::SecretKey;
use jiff::{SignedDuration, Timestamp};
use jsonwebtoken::{DecodingKey, crypto::rust_crypto::DEFAULT_PROVIDER};
use serde_json::json;

use super::*;
use crate::{
    discovery::TicketRefusals,
    system::clock::Clock,
    tickets::{Ticket, check::check_peer},
};

const SECRET: Hs256 = Hs256::new([7; 32]);

fn peer(seed: u8) -> PeerEntry {
    PeerEntry::new("net", SecretKey::from_bytes(&[seed; 32]).public())
}

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + seconds).unwrap()
}

/// Issues tickets that are good for an hour.
fn issuer() -> JwtTicketBuilder {
    JwtTicketBuilder::new(SECRET).expires_at(at(3600).into()).issued_at(at(0))
}

/// Validates a ticket of the first peer, `seconds` later.
fn validate(jwt: &Jwt, ticket: &Ticket, seconds: i64) -> Result<Expiration, &'static str> {
    let _date = Clock::fixed(at(seconds)).set_for_thread();
    let result = jwt.validate(&ticket.data, &peer(1));
    result.map_err(|InvalidTicket| jwt.reason(&ticket.data, &peer(1)))
}

fn of_builder(jwt: &Jwt, issuer: &JwtTicketBuilder) -> Result<Expiration, &'static str> {
    validate(jwt, &issuer.build(peer(1).id()), 10)
}

/// A token with this header and these claims, signed by the secret of the office.
fn signed(header: &str, claims: &str) -> Ticket {
    signed_by(SECRET, header, claims)
}

fn signed_by(key: impl Into<SigningKey>, header: &str, claims: &str) -> Ticket {
    let encode = |part: &str| URL_SAFE_NO_PAD.encode(part);
    let message = format!("{}.{}", encode(header), encode(claims));
    let signature = URL_SAFE_NO_PAD.encode(key.into().sign(message.as_bytes()));
    Ticket::new(Jwt::CLASS, format!("{message}.{signature}").into())
}

#[test]
fn token_is_valid_for_its_peer_until_it_expires() {
    let jwt = Jwt::with_key(SECRET);
    let ticket = issuer().build(peer(1).id());
    assert_eq!(validate(&jwt, &ticket, 10), Ok(at(3600).into()));
    assert_eq!(validate(&jwt, &ticket, 3599), Ok(at(3600).into()));
    assert_eq!(validate(&jwt, &ticket, 3600), Err("expired"));
    let others = issuer().build(peer(2).id());
    assert_eq!(validate(&jwt, &others, 10), Err("issued_for_another_peer"));
}

#[test]
fn malformed_tokens_are_refused() {
    let jwt = Jwt::with_key(SECRET);
    let ticket = issuer().build(peer(1).id());
    let refused = |data: Vec<u8>| validate(&jwt, &Ticket::new(Jwt::CLASS, data.into()), 10);
    let text = String::from_utf8(ticket.data.to_vec()).unwrap();
    assert_eq!(refused(vec![b'x'; 8193]), Err("oversized"));
    assert_eq!(refused([&ticket.data[..], &[0xff]].concat()), Err("not_text"));
    for cut in 0..text.len() {
        let reason = refused(text.as_bytes()[..cut].to_vec()).unwrap_err();
        assert_eq!(reason, if cut < 3 { "malformed" } else { "truncated" }, "{cut}");
    }

    let claims = json!({ "sub": peer(1).id().to_string(), "exp": 1_900_000_000 }).to_string();
    for (header, reason) in [
        (r#"{"alg":"none"}"#, "unsigned"),
        (r#"{"alg":"NonE"}"#, "unsigned"),
        (r#"{"alg":"HS384"}"#, "algorithm"),
        (r#"{"alg":"RS256"}"#, "algorithm"),
        (r#"{"typ":"JWT"}"#, "malformed"),
        (r#"{"alg":"HS256","crit":["b64"],"b64":false}"#, "critical_extension"),
    ] {
        assert_eq!(validate(&jwt, &signed(header, &claims), 10), Err(reason), "{header}");
    }
    assert!(validate(&jwt, &signed(r#"{"alg":"HS256"}"#, &claims), 10).is_ok());

    let twice = r#"{"exp":1,"sub":"a","exp":1900000000}"#;
    assert_eq!(validate(&jwt, &signed(r#"{"alg":"HS256"}"#, twice), 10), Err("duplicate_claim"));
    let dated = r#"{"sub":"SUB","exp":"soon"}"#.replace("SUB", &peer(1).id().to_string());
    assert_eq!(validate(&jwt, &signed(r#"{"alg":"HS256"}"#, &dated), 10), Err("malformed_date"));
}

#[test]
fn each_refusal_is_counted_under_its_reason() {
    let _date = Clock::fixed(at(10)).set_for_thread();
    let jwt: Arc<dyn TicketValidator> = Arc::new(Jwt::with_key(SECRET).allow_issuer("office"));
    let issuer = issuer().issuer("office");
    let of_other_key = JwtTicketBuilder::new(Hs256::new([8; 32])).issuer("office");
    let tickets = [
        ("oversized", Ticket::new(Jwt::CLASS, vec![b'x'; 9000].into())),
        ("signature", of_other_key.expires_at(at(99).into()).build(peer(1).id())),
        ("expired", issuer.clone().expires_at(at(9).into()).build(peer(1).id())),
        ("not_yet_valid", issuer.clone().not_before(at(60)).build(peer(1).id())),
        ("issued_for_another_peer", issuer.build(peer(2).id())),
        ("issuer", issuer.clone().issuer("bureau").build(peer(1).id())),
    ];
    for (reason, ticket) in tickets {
        let refusals = TicketRefusals::default();
        let result =
            check_peer(std::slice::from_ref(&jwt), &peer(1).add_ticket(ticket), at(10), &refusals);
        assert!(result.renew(None, at(10)).is_err(), "{reason}");
        assert_eq!(refusals.reasons(), [reason]);
    }
}

#[test]
fn changed_token_does_not_pass() {
    let jwt = Jwt::with_key(SECRET);
    let ticket = issuer().build(peer(1).id());
    for index in 0..ticket.data.len() {
        let mut forged = ticket.data.to_vec();
        forged[index] ^= 1;
        let forged = Ticket::new(Jwt::CLASS, forged.into());
        assert!(validate(&jwt, &forged, 10).is_err(), "{index}");
    }
}

#[test]
fn claims_are_checked_only_if_required() {
    let jwt = || Jwt::with_key(SECRET).allow_any_audience();
    let with_claims = issuer().issuer("office").audience("net").audience("other").claim("level", 3);
    assert!(of_builder(&jwt(), &with_claims).is_ok(), "nobody has asked");
    for (jwt, expected) in [
        (jwt().allow_issuer("office").allow_issuer("bureau"), Ok(())),
        (jwt().allow_issuer("bureau"), Err("issuer")),
        (jwt().allow_audience("other"), Ok(())),
        (jwt().allow_audience("third"), Err("audience")),
        (jwt().require_claim("level", 3), Ok(())),
        (jwt().require_claim("level", "3"), Err("claim")),
        (jwt().require_claim("rank", 3), Err("claim")),
        (jwt().require_subject("somebody"), Err("subject")),
        (jwt().require_spec_claims(), Err("missing_claim")),
    ] {
        assert_eq!(of_builder(&jwt, &with_claims).map(|_| ()), expected, "{jwt:?}");
    }

    assert_eq!(of_builder(&jwt().allow_issuer("office"), &issuer()), Err("issuer"));
    let several = issuer().claim("iss", json!(["another", "office"]));
    assert_eq!(of_builder(&jwt().allow_issuer("office"), &several), Err("issuer"));

    let team = issuer().subject("team");
    assert!(of_builder(&jwt().require_subject("team"), &team).is_ok());
    assert_eq!(of_builder(&jwt(), &team), Err("subject"));
    let complete = with_claims.not_before(at(0));
    assert!(of_builder(&jwt().require_spec_claims(), &complete).is_ok());
}

#[test]
fn dates_are_checked_against_the_validating_node_clock() {
    let jwt = || Jwt::with_key(SECRET);
    let hour = Duration::from_secs(3600);
    let endless = JwtTicketBuilder::new(SECRET).issued_at(at(0));
    assert_eq!(of_builder(&jwt(), &endless), Err("no_expiry"));
    assert_eq!(of_builder(&jwt().allow_non_expiring(), &endless), Ok(Expiration::Never));
    let short = jwt().allow_non_expiring().max_lifetime(hour);
    assert_eq!(of_builder(&short, &endless), Err("lifetime"));
    assert!(of_builder(&jwt().max_lifetime(hour), &issuer()).is_ok());
    assert_eq!(of_builder(&jwt().max_lifetime(hour / 2), &issuer()), Err("lifetime"));

    // Clocks may differ by five seconds.
    assert!(of_builder(&jwt(), &issuer().not_before(at(15))).is_ok());
    assert_eq!(of_builder(&jwt(), &issuer().not_before(at(16))), Err("not_yet_valid"));
    assert_eq!(of_builder(&jwt(), &issuer().issued_at(at(16))), Err("not_yet_valid"));

    let young = jwt().max_age(Duration::from_secs(60));
    let ticket = issuer().build(peer(1).id());
    assert_eq!(validate(&young, &ticket, 59), Ok(at(60).into()), "then it is too old");
    assert_eq!(validate(&young, &ticket, 60), Err("too_old"));

    let _date = Clock::fixed(at(0)).set_for_thread();
    let lasting = JwtTicketBuilder::new(SECRET).expires_in(SignedDuration::from_hours(2));
    assert_eq!(validate(&jwt(), &lasting.build(peer(1).id()), 0), Ok(at(7200).into()));
}

/// A pair of keys of each algorithm that has no files.
fn pairs() -> Vec<(SigningKey, VerifyingKey)> {
    let p256 = Es256SigningKey::random();
    let p384 = Es384SigningKey::random();
    let ed = EdDsaSigningKey::from_bytes([9; 32]);
    vec![
        (SECRET.into(), SECRET.into()),
        (Hs384::new([1; 48]).into(), Hs384::new([1; 48]).into()),
        (Hs512::new([1; 64]).into(), Hs512::new([1; 64]).into()),
        (p256.clone().into(), p256.verifying_key().into()),
        (p384.clone().into(), p384.verifying_key().into()),
        (ed.clone().into(), ed.verifying_key().into()),
    ]
}

#[test]
fn key_verifies_only_tokens_of_its_signing_key() {
    for (index, (signing, _)) in pairs().into_iter().enumerate() {
        let ticket = JwtTicketBuilder::new(signing).expires_at(at(60).into()).build(peer(1).id());
        for (other, (_, verifying)) in pairs().into_iter().enumerate() {
            // Those of elliptic curves are new each time.
            let is_its_own = index == other && !(3..5).contains(&index);
            let result = validate(&Jwt::with_key(verifying), &ticket, 10);
            assert_eq!(result.is_ok(), is_its_own, "{index} {other}: {result:?}");
        }
    }

    let key = Es256SigningKey::from_bytes([3; 32]);
    let ticket = JwtTicketBuilder::new(key.clone()).expires_at(at(60).into()).build(peer(1).id());
    assert!(validate(&Jwt::with_key(key.verifying_key()), &ticket, 10).is_ok());
}

#[test]
fn public_key_is_not_accepted_as_hmac_secret() {
    // An attacker uses the public key as an HMAC secret.
    let key = EdDsaSigningKey::from_bytes([9; 32]).verifying_key();
    let bytes = *SecretKey::from_bytes(&[9; 32]).public().as_bytes();
    let forged = JwtTicketBuilder::new(Hs256::new(bytes)).expires_at(at(60).into());
    assert_eq!(of_builder(&Jwt::with_key(key), &forged), Err("algorithm"));
}

#[test]
fn keys_are_selected_by_kid() {
    let named = |secret: u8, kid: &str| VerifyingKey::from(Hs256::new([secret; 32])).with_kid(kid);
    let jwt = Jwt::with_key(named(1, "one")).add_key(named(2, "two"));
    let issued = |secret: u8, kid: Option<&str>| {
        let key = SigningKey::from(Hs256::new([secret; 32]));
        let key = if let Some(kid) = kid { key.with_kid(kid) } else { key };
        of_builder(&jwt, &JwtTicketBuilder::new(key).expires_at(at(60).into())).map(|_| ())
    };
    assert_eq!(issued(2, Some("two")), Ok(()));
    assert_eq!(issued(2, None), Ok(()));
    assert_eq!(issued(2, Some("one")), Err("signature"));
    assert_eq!(issued(2, Some("three")), Err("unknown_key"));
}

#[test]
fn equivalent_validators_have_equal_signatures() {
    let jwt = |secret: u8| Jwt::with_key(Hs256::new([secret; 32]));
    assert_eq!(jwt(1).signature(), jwt(1).signature());
    let all = [
        jwt(1),
        jwt(2),
        jwt(1).add_key(SECRET),
        jwt(1).allow_issuer("a"),
        jwt(1).allow_audience("a"),
        jwt(1).strict_audience(),
        jwt(1).require_subject("a"),
        jwt(1).require_claim("a", 1),
        jwt(1).require_claim("a", 2),
        jwt(1).allow_non_expiring(),
        jwt(1).require_spec_claims(),
        jwt(1).max_age(Duration::from_secs(1)),
        jwt(1).max_lifetime(Duration::from_secs(1)),
    ];
    let signatures: std::collections::BTreeSet<_> = all.iter().map(Jwt::signature).collect();
    assert_eq!(signatures.len(), all.len());

    let shown = format!("{:?}", jwt(1));
    assert!(shown.contains("HS256") && !shown.contains("1, 1"), "{shown}");
}

#[test]
#[should_panic(expected = "another length")]
fn hexadecimal_keys_have_their_length() {
    let _ = EdDsa::hex("abcd");
}
