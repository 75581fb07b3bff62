//! The keys that issue and verify tickets.

use std::{path::PathBuf, sync::Arc};

use anyhow::{Context, ensure};
use mosaik::{
    PeerId,
    private::from_hex,
    tickets::{
        EdDsa, EdDsaSigningKey, Hs256, Hs384, Hs512, JwkSet, Jwt, JwtAlgorithm, SharedKey,
        SigningKey, TicketValidator, VerifyingKey,
    },
};

use crate::{files, output::Output};

/// The algorithms of keys in PEM form. Without `--algorithm`, the first that fits is taken.
const IN_PEM: [JwtAlgorithm; 9] = {
    use JwtAlgorithm::{EdDsa, Es256, Es384, Ps256, Ps384, Ps512, Rs256, Rs384, Rs512};
    [EdDsa, Es256, Es384, Rs256, Rs384, Rs512, Ps256, Ps384, Ps512]
};

#[derive(Debug, clap::Args)]
pub struct TicketKeyArgs {
    /// File with the key: PEM, hexadecimal digits (HS256, HS384, HS512 or EdDSA), a JWK set to verify
    /// with, or the secret of a SharedKey
    ///
    /// The content determines the algorithm. A PEM key or JWK set has that of the key's type, by
    /// default RS256 for RSA. 64, 96 or 128 hexadecimal digits mean HS256, HS384 or HS512, but 64
    /// mean EdDSA with --algorithm EdDSA. With --algorithm shared, any text is the secret of a
    /// SharedKey, without its final newline.
    #[arg(long, value_name = "FILE", value_parser = files::path())]
    key: Option<PathBuf>,
    /// A JWT algorithm such as EdDSA or RS256, or `shared` for a SharedKey [default: by the key]
    #[arg(long, value_name = "NAME", value_parser = files::name, requires = "key")]
    algorithm: Option<String>,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Required ticket")]
pub struct TicketRequirement {
    #[command(flatten)]
    key: TicketKeyArgs,
    /// An accepted issuer; may be repeated
    #[arg(long, value_parser = files::name, requires = "key")]
    issuer: Vec<String>,
    /// An accepted audience; may be repeated
    #[arg(long, value_parser = files::name, requires = "key")]
    audience: Vec<String>,
    /// Accept a token for any audience. Without this or --audience, one that names an audience is refused
    #[arg(long, requires = "key", conflicts_with = "audience")]
    any_audience: bool,
}

pub enum IssuerKey {
    Jwt(SigningKey),
    Shared(SharedKey),
}

impl TicketKeyArgs {
    fn is(&self, algorithm: &str) -> bool {
        self.algorithm.as_ref().is_some_and(|given| given.eq_ignore_ascii_case(algorithm))
    }

    fn allows(&self, algorithm: JwtAlgorithm) -> bool {
        self.algorithm.is_none() || self.is(algorithm.name())
    }

    /// Explains why `text` is no key for this purpose, which needs this kind of PEM file.
    fn unusable(&self, text: &str, purpose: &str, pem: &str) -> String {
        let advice = match text.contains("-----BEGIN") {
            true => format!("it must be {pem}, and with RSA have 2,048 bits or more"),
            false => "for a SharedKey, add --algorithm shared".to_owned(),
        };
        let algorithm = self.algorithm.as_deref().unwrap_or("a known algorithm");
        format!("the file of --key holds no key that {purpose} by {algorithm}; {advice}")
    }

    /// Reads an HMAC secret, whose length determines its algorithm.
    fn secret<K: From<Hs256> + From<Hs384> + From<Hs512>>(&self, bytes: &[u8]) -> Option<K> {
        let fits = |algorithm| self.allows(algorithm).then_some(bytes);
        let hs256 = || Some(Hs256::new(fits(JwtAlgorithm::Hs256)?.try_into().ok()?).into());
        let hs384 = || Some(Hs384::new(fits(JwtAlgorithm::Hs384)?.try_into().ok()?).into());
        let hs512 = || Some(Hs512::new(fits(JwtAlgorithm::Hs512)?.try_into().ok()?).into());
        hs256().or_else(hs384).or_else(hs512)
    }

    pub fn issuer(&self, out: &Output) -> anyhow::Result<IssuerKey> {
        let path = self.key.as_deref().context("name the key with --key")?;
        if self.is("shared") {
            return Ok(IssuerKey::Shared(SharedKey::new(files::read_secret(path, out)?)));
        }

        let text = files::read(path)?;
        let key = match from_hex(&text) {
            Some(bytes) if self.is("EdDSA") => {
                bytes.try_into().ok().map(|seed| EdDsaSigningKey::from_bytes(seed).into())
            }
            Some(bytes) => self.secret(&bytes),
            None => {
                let mut algorithms = IN_PEM.into_iter().filter(|algorithm| self.allows(*algorithm));
                algorithms.find_map(|algorithm| SigningKey::from_pem(algorithm, &text).ok())
            }
        };

        let pem = "a private key in PKCS#8 form, as `openssl pkey -in FILE` prints it";
        key.map(IssuerKey::Jwt).with_context(|| self.unusable(&text, "signs", pem))
    }

    fn jwt(&self, text: &str) -> anyhow::Result<Jwt> {
        let key: Option<VerifyingKey> = match from_hex(text) {
            _ if text.starts_with('{') => {
                return Ok(Jwt::with_key_set(JwkSet::from_json(text)?));
            }
            // Checked as a node's id, which is such a key, since the conversion panics otherwise.
            Some(bytes) if self.is("EdDSA") => {
                let key =
                    <[u8; 32]>::try_from(bytes).ok().filter(|key| PeerId::from_bytes(key).is_ok());
                key.map(|key| EdDsa::new(key).into())
            }
            Some(bytes) => self.secret(&bytes),
            None => {
                let mut algorithms = IN_PEM.into_iter().filter(|algorithm| self.allows(*algorithm));
                algorithms.find_map(|algorithm| VerifyingKey::from_pem(algorithm, text).ok())
            }
        };

        let pem = "a public key, as `openssl pkey -in FILE -pubout` prints it";
        key.map(Jwt::with_key).with_context(|| self.unusable(text, "verifies", pem))
    }
}

impl TicketRequirement {
    /// Returns `None` if no key is named. With `reloads`, a JWK set follows the changes of its file.
    pub fn validator(
        &self,
        reloads: bool,
        out: &Output,
    ) -> anyhow::Result<Option<Arc<dyn TicketValidator>>> {
        let Some(path) = &self.key.key else { return Ok(None) };
        if self.key.is("shared") {
            let has_claims = self.issuer.len() + self.audience.len() > 0;
            ensure!(!has_claims, "the ticket of a shared key has no issuer or audience");
            return Ok(Some(Arc::new(SharedKey::new(files::read_secret(path, out)?))));
        }

        let text = files::read(path)?;
        let jwt = match reloads && text.starts_with('{') && path.is_file() {
            true => Jwt::with_key_set(JwkSet::from_file(path)?),
            false => self.key.jwt(&text)?,
        };

        let jwt = if self.any_audience { jwt.allow_any_audience() } else { jwt };
        let jwt = self.issuer.iter().fold(jwt, Jwt::allow_issuer);
        Ok(Some(Arc::new(self.audience.iter().fold(jwt, Jwt::allow_audience))))
    }
}
