//! Sets of keys (RFC 7517), which can change while nodes run.

use std::{
    collections::BTreeSet,
    error::Error,
    fmt,
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use arc_swap::ArcSwap;
use jsonwebtoken::{
    DecodingKey,
    jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyAlgorithm},
};
use serde_json::Value;

use super::keys::{ED25519, JwtAlgorithm, JwtKeyError, VerifyingKey};
use crate::{id::UniqueId, system::text, util::sync::Mutex};

/// The interval at which a key file is checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The number of failed checks after which the warning is repeated: a minute.
const CHECKS_PER_WARNING: u64 = 30;

/// A JWK set: several keys, which tokens name by their `kid`.
///
/// Encryption keys are ignored. A key that is damaged, too weak, for an unknown algorithm, or whose
/// `key_ops` lack `verify`, is skipped with a warning. An RSA key that names no algorithm is used for
/// `RS256`.
///
/// A set [from a file](JwkSet::from_file) follows it, so that keys can be changed without a restart: put
/// the new one in, then issue tickets by it, then take the old one out. Access that a key gave ends
/// within a minute of its removal. Clones share the keys.
///
/// ```no_run
/// # fn example(network: mosaik::Network) -> anyhow::Result<()> {
/// use mosaik::tickets::{JwkSet, Jwt};
///
/// let keys = JwkSet::from_file("/etc/shop/jwks.json")?;
/// let staff = Jwt::with_key_set(keys).allow_issuer("office").allow_audience("shop");
/// let producer = network.streams().producer::<String>().require_ticket(staff).build()?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct JwkSet(Arc<JwkSetState>);

struct JwkSetState {
    keys: ArcSwap<Vec<VerifyingKey>>,
    /// The set's part of a validator's signature.
    id: UniqueId,
    /// The number of times that the keys have changed.
    changes: AtomicU64,
    file: Option<PathBuf>,
    /// The file's contents at the last successful load.
    text: Mutex<String>,
}

impl JwkSet {
    /// The keys of this text: `{"keys": [..]}`.
    ///
    /// **A validator's signature depends on the order of these keys**, and nodes whose signatures
    /// differ share no group, function or zone. Prefer [`JwkSet::from_json_unordered`], unless
    /// running nodes or stored groups already use this form.
    ///
    /// # Errors
    /// [`JwtKeyError::NoSet`] if the text is not a JWK set. If no key is usable,
    /// [`JwtKeyError::Unusable`] for the first that is damaged, or else [`JwtKeyError::Empty`].
    pub fn from_json(json: &str) -> Result<Self, JwtKeyError> {
        let list = KeyList::read(json, None)?.non_empty()?;
        let ids = if list.listed_ids.is_empty() { list.sorted_ids() } else { list.listed_ids };
        Ok(Self::of(list.usable, combine(&ids), None, String::new()))
    }

    /// As [`JwkSet::from_json`], but a validator's signature is the same for every order of the keys.
    ///
    /// # Errors
    /// As [`JwkSet::from_json`].
    pub fn from_json_unordered(json: &str) -> Result<Self, JwtKeyError> {
        let list = KeyList::read(json, None)?.non_empty()?;
        let id = combine(&list.sorted_ids());
        Ok(Self::of(list.usable, id, None, String::new()))
    }

    /// Loads the keys from a file, and reloads them within seconds of a change, or at once on
    /// [`JwkSet::reload`]. A set without a usable key admits no peer, so `{"keys": []}` revokes all.
    /// While the file is unreadable or no JWK set, the previous keys stay in use, with a warning
    /// every minute.
    ///
    /// # Errors
    /// [`JwtKeyError::File`] if it cannot be read or is larger than 1 MiB, and
    /// [`JwtKeyError::NoSet`] if it is not a JWK set.
    pub fn from_file(path: impl Into<PathBuf>) -> Result<Self, JwtKeyError> {
        let path = text::path(&path.into());
        let text = text_of(&path)?;
        let keys = KeyList::read(&text, Some(&path))?.usable;
        // The keys may change, so they do not count.
        let set = Self::of(keys, UniqueId::hash(b"keys in a file"), Some(path), text);

        let watched = Arc::downgrade(&set.0);
        let watching = thread::Builder::new().name("mosaik-jwk-set".into());
        watching.spawn(move || follow(&watched)).map_err(|source| JwtKeyError::File {
            path: set.0.file.clone().unwrap_or_default(),
            source,
        })?;
        Ok(set)
    }

    fn of(keys: Vec<VerifyingKey>, id: UniqueId, file: Option<PathBuf>, text: String) -> Self {
        Self(Arc::new(JwkSetState {
            keys: ArcSwap::from_pointee(keys),
            id,
            changes: AtomicU64::new(0),
            file,
            text: Mutex::new(text),
        }))
    }

    /// Reads the file again, now. A set that was made of a text stays as it is.
    ///
    /// # Errors
    /// As [`JwkSet::from_file`]; the keys are then those from before.
    pub fn reload(&self) -> Result<(), JwtKeyError> {
        self.0.reload().map(drop)
    }

    pub(super) fn keys(&self) -> Arc<Vec<VerifyingKey>> {
        self.0.keys.load_full()
    }

    pub(super) fn changes(&self) -> u64 {
        self.0.changes.load(Ordering::Acquire)
    }

    pub(super) fn id(&self) -> UniqueId {
        self.0.id
    }
}

impl JwkSetState {
    /// Reads the file again, and returns true if it has changed.
    fn reload(&self) -> Result<bool, JwtKeyError> {
        let Some(path) = &self.file else { return Ok(false) };
        let mut known = self.text.lock();
        let text = text_of(path)?;
        if text == *known {
            return Ok(false);
        }

        self.keys.store(Arc::new(KeyList::read(&text, Some(path))?.usable));
        self.changes.fetch_add(1, Ordering::Release);
        *known = text;
        Ok(true)
    }
}

impl fmt::Debug for JwkSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.keys().iter()).finish()
    }
}

fn text_of(path: &Path) -> Result<String, JwtKeyError> {
    text::read_file(path).map_err(|source| JwtKeyError::File { path: path.to_owned(), source })
}

/// Polls the file until the last clone of the set is dropped.
fn follow(set: &Weak<JwkSetState>) {
    let mut failures = 0_u64;
    loop {
        thread::sleep(POLL_INTERVAL);
        let Some(set) = set.upgrade() else { return };
        let Some(path) = set.file.as_deref().map(Path::display) else { return };

        match set.reload() {
            Ok(is_changed) => {
                failures = 0;
                if is_changed {
                    tracing::info!("the keys in {path} have changed");
                }
            }
            Err(error) => {
                if failures.is_multiple_of(CHECKS_PER_WARNING) {
                    let cause = error.source().unwrap_or(&error);
                    tracing::warn!(
                        "cannot reload the JWK set in {path}: {cause}; the previous keys stay in use \
                         until it is repaired (`{{\"keys\": []}}` revokes all)"
                    );
                }
                failures += 1;
            }
        }
    }
}

/// The result of reading a JWK set.
#[derive(Default)]
struct KeyList {
    usable: Vec<VerifyingKey>,
    /// The ids from which the signature of [`JwkSet::from_json`] derives. Stored groups depend on it,
    /// so it includes keys that are weak or not for verifying, and omits those named `Ed25519`.
    listed_ids: Vec<UniqueId>,
    first_error: Option<JwtKeyError>,
}

impl KeyList {
    /// Reads each key by itself, so that a damaged one cannot delay the removal of another.
    fn read(json: &str, file: Option<&Path>) -> Result<Self, JwtKeyError> {
        let set: Value = serde_json::from_str(text::clean(json))
            .map_err(|error| JwtKeyError::NoSet(error.to_string()))?;
        let no_array = || JwtKeyError::NoSet("it has no array `keys`".to_owned());
        let keys = match set.get("keys") {
            // Go writes an empty list so.
            Some(Value::Null) => &[][..],
            keys => keys.and_then(Value::as_array).ok_or_else(no_array)?,
        };

        let location = file.map(|path| format!(" in {}", path.display())).unwrap_or_default();
        let mut list = Self::default();
        for (number, jwk) in (1_usize..).zip(keys) {
            if jwk["use"] == "enc" {
                continue;
            }

            let cause = match decode_key(jwk).map(|key| list.add(key?, jwk)) {
                Some(Ok(())) => continue,
                Some(Err(error)) => {
                    let cause = error.to_string();
                    list.first_error.get_or_insert(error);
                    cause
                }
                None => "it is malformed, or of an unsupported type or algorithm".to_owned(),
            };

            let kid = &jwk["kid"];
            tracing::warn!(
                "the JWK set{location} is used without key {number} (kid {kid}): {cause}; \
                 repair or remove that key"
            );
        }

        if list.usable.is_empty() {
            tracing::warn!(
                "the JWK set{location} has no usable key, and admits nobody; add a key, unless \
                 you meant to revoke all"
            );
        }
        Ok(list)
    }

    fn add(&mut self, key: VerifyingKey, jwk: &Value) -> Result<(), JwtKeyError> {
        if jwk["alg"] != ED25519 {
            self.listed_ids.push(key.id());
        }

        if jwk["key_ops"].as_array().is_some_and(|ops| !ops.iter().any(|op| op == "verify")) {
            let reason = "its `key_ops` lack `verify`".to_owned();
            return Err(JwtKeyError::Unusable { algorithm: key.algorithm(), reason });
        }
        self.usable.push(key.usable()?);
        Ok(())
    }

    fn non_empty(self) -> Result<Self, JwtKeyError> {
        if self.usable.is_empty() {
            return Err(self.first_error.unwrap_or(JwtKeyError::Empty));
        }
        Ok(self)
    }

    fn sorted_ids(&self) -> Vec<UniqueId> {
        let ids: BTreeSet<_> = self.usable.iter().map(VerifyingKey::id).collect();
        ids.into_iter().collect()
    }
}

fn combine(ids: &[UniqueId]) -> UniqueId {
    ids.iter().fold(UniqueId::zero(), |all, id| all.derive(id.as_bytes()))
}

/// Decodes one key; `None` if its algorithm cannot be determined.
fn decode_key(jwk: &Value) -> Option<Result<VerifyingKey, JwtKeyError>> {
    let mut members = jwk.as_object()?.clone();
    for (name, value) in &mut members {
        *value = match (name.as_str(), value.as_str()) {
            ("alg", Some(ED25519)) => JwtAlgorithm::EdDsa.name().into(),
            // Some issuers write plain base64, which is unambiguous.
            ("n" | "e" | "x" | "y" | "k", Some(base64)) => {
                base64.trim_end_matches('=').replace('+', "-").replace('/', "_").into()
            }
            _ => continue,
        };
    }

    let jwk: Jwk = serde_json::from_value(members.into()).ok()?;
    let key = VerifyingKey::checked(algorithm_of(&jwk)?, DecodingKey::from_jwk(&jwk));
    Some(key.map(|key| match jwk.common.key_id {
        Some(kid) => key.with_kid(kid),
        None => key,
    }))
}

/// The one algorithm that a key is for.
fn algorithm_of(jwk: &Jwk) -> Option<JwtAlgorithm> {
    let stated = match jwk.common.key_algorithm {
        None => None,
        Some(KeyAlgorithm::HS256) => Some(JwtAlgorithm::Hs256),
        Some(KeyAlgorithm::HS384) => Some(JwtAlgorithm::Hs384),
        Some(KeyAlgorithm::HS512) => Some(JwtAlgorithm::Hs512),
        Some(KeyAlgorithm::ES256) => Some(JwtAlgorithm::Es256),
        Some(KeyAlgorithm::ES384) => Some(JwtAlgorithm::Es384),
        Some(KeyAlgorithm::RS256) => Some(JwtAlgorithm::Rs256),
        Some(KeyAlgorithm::RS384) => Some(JwtAlgorithm::Rs384),
        Some(KeyAlgorithm::RS512) => Some(JwtAlgorithm::Rs512),
        Some(KeyAlgorithm::PS256) => Some(JwtAlgorithm::Ps256),
        Some(KeyAlgorithm::PS384) => Some(JwtAlgorithm::Ps384),
        Some(KeyAlgorithm::PS512) => Some(JwtAlgorithm::Ps512),
        Some(KeyAlgorithm::EdDSA) => Some(JwtAlgorithm::EdDsa),
        Some(_) => return None,
    };

    let (natural, may_be): (_, fn(JwtAlgorithm) -> bool) = match &jwk.algorithm {
        AlgorithmParameters::EllipticCurve(key) => match key.curve {
            EllipticCurve::P256 => (Some(JwtAlgorithm::Es256), |alg| alg == JwtAlgorithm::Es256),
            EllipticCurve::P384 => (Some(JwtAlgorithm::Es384), |alg| alg == JwtAlgorithm::Es384),
            _ => return None,
        },
        AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => {
            (Some(JwtAlgorithm::EdDsa), |alg| alg == JwtAlgorithm::EdDsa)
        }
        AlgorithmParameters::RSA(_) => {
            (Some(JwtAlgorithm::Rs256), |alg| matches!(&alg.name()[..2], "RS" | "PS"))
        }
        AlgorithmParameters::OctetKey(_) => (None, |alg| alg.name().starts_with("HS")),
        _ => return None,
    };
    stated.or(natural).filter(|algorithm| may_be(*algorithm))
}
