//! JWK sets and key files: their changes, their signatures and the keys that they refuse.

use super::*;

fn set_of(secrets: &[u8]) -> String {
    let key = |secret: &u8| {
        let k = URL_SAFE_NO_PAD.encode([*secret; 32]);
        json!({ "kty": "oct", "alg": "HS256", "kid": format!("key {secret}"), "k": k })
    };
    json!({ "keys": secrets.iter().map(key).collect::<Vec<_>>() }).to_string()
}

#[test]
fn keys_of_a_file_can_be_changed() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), set_of(&[1])).unwrap();
    let set = JwkSet::from_file(file.path()).unwrap();
    let jwt = Jwt::with_key_set(set.clone());
    let signature = jwt.signature();
    let passes = |secret: u8| {
        let key = SigningKey::from(Hs256::new([secret; 32])).with_kid(format!("key {secret}"));
        of_builder(&jwt, &JwtTicketBuilder::new(key).expires_at(at(60).into())).is_ok()
    };
    assert_eq!([passes(1), passes(2)], [true, false]);

    std::fs::write(file.path(), format!("\u{feff}{}\r\n", set_of(&[1, 2]))).unwrap();
    set.reload().unwrap();
    assert_eq!([passes(1), passes(2)], [true, true]);

    std::fs::write(file.path(), "{").unwrap();
    std::assert_matches!(set.reload(), Err(JwtKeyError::NoSet(_)));
    assert_eq!([passes(1), passes(2)], [true, true], "they stay as they were");

    std::fs::write(file.path(), set_of(&[2])).unwrap();
    set.reload().unwrap();
    assert_eq!([passes(1), passes(2)], [false, true]);
    assert_eq!(jwt.signature(), signature, "so that nodes agree while the file changes");
}

#[test]
fn sets_without_a_signature_key_are_refused() {
    for set in [r#"{"keys":[]}"#, r#"{"keys":[{"kty":"oct","alg":"A128KW","k":"AAAA"}]}"#] {
        std::assert_matches!(JwkSet::from_json(set), Err(JwtKeyError::Empty), "{set}");
    }
    let damaged = r#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"AAAA"}]}"#;
    std::assert_matches!(JwkSet::from_json(damaged), Err(JwtKeyError::Unusable { .. }));
    std::assert_matches!(JwkSet::from_json("nonsense"), Err(JwtKeyError::NoSet(_)));
    std::assert_matches!(JwkSet::from_file("/nowhere"), Err(JwtKeyError::File { .. }));
}

const RSA: &str = include_str!("../../../../../tests/jwt/rsa.pem");
const RSA_PUBLIC: &str = include_str!("../../../../../tests/jwt/rsa.pub.pem");
const SHORT_RSA: &str = include_str!("../../../../../tests/jwt/rsa1024.pem");
const SHORT_RSA_PUBLIC: &str = include_str!("../../../../../tests/jwt/rsa1024.pub.pem");

fn hmac_jwk(secret: u8) -> Value {
    json!({ "kty": "oct", "alg": "HS256", "k": URL_SAFE_NO_PAD.encode([secret; 32]) })
}

fn ed25519_jwk(alg: &str, x: &[u8]) -> Value {
    json!({ "kty": "OKP", "crv": "Ed25519", "alg": alg, "x": URL_SAFE_NO_PAD.encode(x) })
}

fn rsa_jwk(n: &[u8], e: &[u8]) -> Value {
    json!({ "kty": "RSA", "n": URL_SAFE_NO_PAD.encode(n), "e": URL_SAFE_NO_PAD.encode(e) })
}

/// Returns the modulus of a public key.
fn modulus(pem: &str) -> Vec<u8> {
    let key = DecodingKey::from_rsa_pem(pem.as_bytes()).unwrap();
    let components = DEFAULT_PROVIDER.key_utils.rsa_pub_components_from_public_key;
    components(key.try_get_as_bytes().unwrap()).unwrap().0
}

fn with_member(mut jwk: Value, name: &str, value: impl Into<Value>) -> Value {
    jwk[name] = value.into();
    jwk
}

fn json_of(keys: &[Value]) -> String {
    json!({ "keys": keys }).to_string()
}

fn validator_of(keys: &[Value]) -> Result<Jwt, JwtKeyError> {
    JwkSet::from_json(&json_of(keys)).map(Jwt::with_key_set)
}

fn check_signer(jwt: &Jwt, key: impl Into<SigningKey>) -> Result<(), &'static str> {
    of_builder(jwt, &JwtTicketBuilder::new(key).expires_at(at(60).into())).map(drop)
}

/// Returns a text as Windows saves it: with a byte order mark and CRLF, in UTF-8 and UTF-16.
fn windows_encodings(text: &str) -> [Vec<u8>; 3] {
    let text = format!("\u{feff}{text}\n").replace('\n', "\r\n");
    let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
    [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
}

#[test]
fn removing_the_last_key_revokes_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, json_of(&[hmac_jwk(7)])).unwrap();
    let set = JwkSet::from_file(file.path()).unwrap();
    let running = Jwt::with_key_set(set.clone());
    assert_eq!((check_signer(&running, SECRET), running.fault()), (Ok(()), None));

    std::fs::write(&file, json_of(&[])).unwrap();
    set.reload().unwrap();
    let restarted = Jwt::with_key_set(JwkSet::from_file(file.path()).unwrap());
    for jwt in [&running, &restarted] {
        assert_eq!(check_signer(jwt, SECRET), Err("unknown_key"));
        assert!(jwt.fault().is_some());
    }

    std::fs::write(&file, json_of(&[hmac_jwk(7)])).unwrap();
    set.reload().unwrap();
    assert_eq!(check_signer(&running, SECRET), Ok(()));

    std::fs::write(&file, r#"{"keys":null}"#).unwrap();
    set.reload().unwrap();
    assert_eq!(check_signer(&running, SECRET), Err("unknown_key"));
}

#[test]
fn damaged_key_does_not_delay_a_removal() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for damaged in [
        ed25519_jwk("EdDSA", &[1; 3]),
        with_member(hmac_jwk(1), "k", "?"),
        with_member(hmac_jwk(1), "kid", 5),
        json!({ "kty": "RSA" }),
        json!("text"),
        Value::Null,
    ] {
        std::fs::write(&file, json_of(&[hmac_jwk(7), hmac_jwk(8)])).unwrap();
        let set = JwkSet::from_file(file.path()).unwrap();
        let jwt = Jwt::with_key_set(set.clone());
        assert_eq!(check_signer(&jwt, SECRET), Ok(()));
        std::fs::write(&file, json_of(&[damaged.clone(), hmac_jwk(8)])).unwrap();
        set.reload().unwrap();
        assert_eq!(check_signer(&jwt, SECRET), Err("signature"), "{damaged}");
        assert_eq!(check_signer(&jwt, Hs256::new([8; 32])), Ok(()), "{damaged}");
    }
}

#[test]
fn unordered_set_has_one_signature_for_every_order() {
    let signature = |secrets: &[u8]| {
        Jwt::with_key_set(JwkSet::from_json_unordered(&set_of(secrets)).unwrap()).signature()
    };
    for secrets in [&[3, 2, 1][..], &[2, 1, 3], &[1, 2, 3, 1]] {
        assert_eq!(signature(secrets), signature(&[1, 2, 3]));
    }
    assert_ne!(signature(&[1, 2]), signature(&[1, 2, 3]));
}

#[test]
fn ordered_set_keeps_its_released_id() {
    let key_id = |content: &[u8], alg: &str| {
        UniqueId::from_bytes(blake3::derive_key("mosaik 2026-12 jwt key", content)).derive(alg)
    };
    let short = modulus(SHORT_RSA_PUBLIC);
    let padded = [vec![0], modulus(RSA_PUBLIC)].concat();
    let ed25519 = EdDsaSigningKey::from_bytes([9; 32]).verifying_key();
    let keys = [
        hmac_jwk(2),
        with_member(hmac_jwk(1), "key_ops", json!(["encrypt"])),
        with_member(hmac_jwk(3), "use", "enc"),
        ed25519_jwk("Ed25519", ed25519.as_bytes()),
        rsa_jwk(&short, &[1, 0, 1]),
        rsa_jwk(&padded, &[1, 0, 1]),
    ];

    let rsa_id = |n: &[u8]| key_id(&[n, b"/", &[1, 0, 1]].concat(), "RS256");
    let ids =
        [key_id(&[2; 32], "HS256"), key_id(&[1; 32], "HS256"), rsa_id(&short), rsa_id(&padded)];
    let expected = ids.iter().fold(UniqueId::zero(), |all, id| all.derive(id.as_bytes()));
    assert_eq!(JwkSet::from_json(&json_of(&keys)).unwrap().id(), expected);
}

#[test]
fn weak_and_nonsensical_keys_are_refused() {
    let n = modulus(RSA_PUBLIC);
    let e = [1, 0, 1];
    let even = [&n[..n.len() - 1], &[2]].concat();
    let identity = [&[1][..], &[0; 31]].concat();
    for jwk in [
        rsa_jwk(&modulus(SHORT_RSA_PUBLIC), &e),
        rsa_jwk(&[vec![0; 128], modulus(SHORT_RSA_PUBLIC)].concat(), &e),
        rsa_jwk(&[0x7f; 256], &e),
        rsa_jwk(&[0xff; 1025], &e),
        rsa_jwk(&[], &[]),
        rsa_jwk(&even, &e),
        rsa_jwk(&n, &[1]),
        rsa_jwk(&n, &[4]),
        rsa_jwk(&n, &n),
        ed25519_jwk("EdDSA", &identity),
        ed25519_jwk("EdDSA", &[0; 32]),
        with_member(hmac_jwk(1), "k", ""),
        with_member(hmac_jwk(1), "k", "AAAA"),
    ] {
        let refused = validator_of(std::slice::from_ref(&jwk));
        std::assert_matches!(refused, Err(JwtKeyError::Unusable { .. }), "{jwk}: {refused:?}");
    }

    let verifying = VerifyingKey::from_pem(JwtAlgorithm::Rs256, SHORT_RSA_PUBLIC).unwrap_err();
    let signing = SigningKey::from_pem(JwtAlgorithm::Rs256, SHORT_RSA).unwrap_err();
    for error in [verifying, signing] {
        assert!(error.to_string().contains("2,048"), "{error}");
    }

    // The identity point verifies this signature for every message.
    let weak = VerifyingKey::from(EdDsa::new(identity[..].try_into().unwrap()));
    assert!(!weak.verifies(b"any message", &[identity, vec![0; 32]].concat()));
    assert!(Jwt::with_key(weak).fault().is_some());
}

#[test]
fn key_ops_must_allow_verifying() {
    for (ops, expected) in [
        (json!(["sign", "verify"]), Ok(())),
        (json!(["encrypt"]), Err("signature")),
        (json!([]), Err("signature")),
        (json!("encrypt"), Err("signature")),
    ] {
        let jwt = validator_of(&[with_member(hmac_jwk(7), "key_ops", ops), hmac_jwk(8)]).unwrap();
        assert_eq!(check_signer(&jwt, SECRET), expected);
    }
}

#[test]
fn padded_modulus_verifies() {
    let n = modulus(RSA_PUBLIC);
    let jwk = rsa_jwk(&n, &[1, 0, 1]);
    for algorithm in [JwtAlgorithm::Rs256, JwtAlgorithm::Ps256] {
        let key = SigningKey::from_pem(algorithm, RSA).unwrap();
        for jwk in [
            with_member(jwk.clone(), "n", URL_SAFE.encode(&n)),
            with_member(jwk.clone(), "n", STANDARD.encode(&n)),
            rsa_jwk(&[&[0], &n[..]].concat(), &[0, 1, 0, 1]),
        ] {
            let jwt = validator_of(&[with_member(jwk.clone(), "alg", algorithm.name())]).unwrap();
            assert_eq!(check_signer(&jwt, key.clone()), Ok(()), "{algorithm:?} {jwk}");
        }
    }
}

#[test]
fn ed25519_is_another_name_of_eddsa() {
    let validator = |seed: u8| {
        let key = EdDsaSigningKey::from_bytes([seed; 32]).verifying_key();
        validator_of(&[ed25519_jwk("Ed25519", key.as_bytes())]).unwrap()
    };
    let claims = json!({ "sub": peer(1).id().to_string(), "exp": 1_900_000_000 }).to_string();
    for header in [r#"{"alg":"Ed25519"}"#, r#"{"alg":"EdDSA"}"#] {
        let ticket = signed_by(EdDsaSigningKey::from_bytes([9; 32]), header, &claims);
        assert!(validate(&validator(9), &ticket, 10).is_ok(), "{header}");
    }
    assert_ne!(validator(9).signature(), validator(8).signature());
}

#[test]
fn token_for_another_service_passes_only_with_the_waiver() {
    let (jwt, addressed) = (|| Jwt::with_key(SECRET), issuer().audience("billing"));
    assert_eq!(of_builder(&jwt(), &addressed), Err("audience"));
    assert!(of_builder(&jwt(), &issuer()).is_ok());
    assert!(of_builder(&jwt().allow_any_audience(), &addressed).is_ok());

    let named = jwt().allow_audience("shop").allow_any_audience();
    assert_eq!(of_builder(&named, &addressed), Err("audience"));
    assert!(jwt().require_spec_claims().fault().is_some());
    assert_eq!(jwt().require_spec_claims().allow_audience("shop").fault(), None);
}

#[test]
fn rule_for_audiences_keeps_the_released_signatures() {
    let jwt = || Jwt::with_key(SECRET);
    let signatures = [jwt(), jwt().allow_any_audience(), jwt().strict_audience()];
    let [default, any, strict] = signatures.map(|jwt| jwt.signature().to_string());
    assert_eq!(default, "c6e8c0a37fc684946761818a5d7a0d0f4eb1edd1d7b0ece8d358c7cf7c93494a");
    assert_eq!(any, default);
    assert_eq!(strict, "b3135e92eb43fe3e803617d9a4d9f93859a98ba3888567b7b79d27dc8781c6b4");
}

#[test]
fn strict_audience_refuses_tokens_for_other_services() {
    let strict = || Jwt::with_key(SECRET).strict_audience();
    let addressed = issuer().audience("net");
    assert_eq!(of_builder(&strict(), &addressed), Err("audience"));
    assert!(of_builder(&strict(), &issuer()).is_ok());
    assert!(of_builder(&strict().allow_audience("net"), &addressed).is_ok());
    assert!(of_builder(&strict().require_claim("aud", "net"), &addressed).is_ok());
    let lenient = Jwt::with_key(SECRET).allow_audience("net");
    assert_eq!(strict().allow_audience("net").signature(), lenient.signature());
}

#[test]
fn key_files_are_read_as_windows_saves_them() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for content in windows_encodings(&json_of(&[hmac_jwk(7)])) {
        std::fs::write(&file, content).unwrap();
        let jwt = Jwt::with_key_set(JwkSet::from_file(file.path()).unwrap());
        assert_eq!(check_signer(&jwt, SECRET), Ok(()));
    }

    let clean = VerifyingKey::from_pem(JwtAlgorithm::Rs256, RSA_PUBLIC).unwrap();
    for (private, public) in windows_encodings(RSA).into_iter().zip(windows_encodings(RSA_PUBLIC)) {
        let public = VerifyingKey::from_pem(JwtAlgorithm::Rs256, public).unwrap();
        assert_eq!(public.id(), clean.id());
        let private = SigningKey::from_pem(JwtAlgorithm::Rs256, private).unwrap();
        assert_eq!(check_signer(&Jwt::with_key(public), private), Ok(()));
    }
}
