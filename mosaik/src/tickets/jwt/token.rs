//! Reading a token: its form and its signature. The result depends on nothing but the keys.

use base64::{DecodeError, Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, de::IgnoredAny};

use super::{
    claims::Claims,
    keys::{ED25519, JwtAlgorithm, VerifyingKey},
    refusal::JwtRefusal,
};

/// The maximum size of a token, in bytes; a longer one is refused as `oversized`. The whole token
/// is read before its signature is checked.
pub(super) const MAX_BYTES: usize = 8 * 1024;

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<IgnoredAny>,
}

/// The claims of a token that one of these keys has signed.
pub(super) fn read(token: &[u8], keys: &[VerifyingKey]) -> Result<Claims, JwtRefusal> {
    if token.len() > MAX_BYTES {
        return Err(JwtRefusal::Oversized);
    }

    let token = std::str::from_utf8(token).map_err(|_| JwtRefusal::NotText)?;
    let parts = token.rsplit_once('.').and_then(|(message, signature)| {
        let (header, claims) = message.split_once('.')?;
        Some((message, header, claims, signature))
    });
    let Some((message, header, claims, signature)) = parts else {
        // Every header begins with `{"`, which is `eyJ` in base64.
        let has_jwt_prefix = token.starts_with("eyJ");
        return Err(if has_jwt_prefix { JwtRefusal::Truncated } else { JwtRefusal::Malformed });
    };

    let decoded = |part: &str| URL_SAFE_NO_PAD.decode(part).map_err(|_| JwtRefusal::Malformed);
    let header: Header =
        serde_json::from_slice(&decoded(header)?).map_err(|_| JwtRefusal::Malformed)?;
    if header.alg.eq_ignore_ascii_case("none") {
        return Err(JwtRefusal::Unsigned);
    }
    if header.crit.is_some() {
        return Err(JwtRefusal::Critical);
    }

    if keys.is_empty() {
        return Err(JwtRefusal::UnknownKey);
    }
    let alg = if header.alg == ED25519 { JwtAlgorithm::EdDsa.name() } else { &header.alg };
    // Each key fixes its algorithm; the token's `alg` only selects among the keys.
    let mut keys = keys.iter().filter(|key| key.algorithm().name() == alg).peekable();
    if keys.peek().is_none() {
        return Err(JwtRefusal::Algorithm);
    }
    let mut keys = keys.filter(|key| key.may_be(header.kid.as_deref())).peekable();
    if keys.peek().is_none() {
        return Err(JwtRefusal::UnknownKey);
    }

    let signature = match URL_SAFE_NO_PAD.decode(signature) {
        Ok(signature) => signature,
        Err(DecodeError::InvalidByte(..)) => return Err(JwtRefusal::Malformed),
        Err(_) => return Err(JwtRefusal::Truncated),
    };
    let algorithm = keys.peek().map(|key| key.algorithm());
    if !keys.any(|key| key.verifies(message.as_bytes(), &signature)) {
        let is_whole = algorithm.is_some_and(|alg| alg.may_sign_with(signature.len()));
        return Err(if is_whole { JwtRefusal::Signature } else { JwtRefusal::Truncated });
    }

    Claims::read(&decoded(claims)?)
}
