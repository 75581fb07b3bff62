//! Sets of keys (RFC 7517), which can change while nodes run.

use std::{
    fmt, fs,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use arc_swap::ArcSwap;
use jsonwebtoken::{
    DecodingKey,
    jwk::{AlgorithmParameters, EllipticCurve, Jwk, JwkSet as RawSet, KeyAlgorithm, PublicKeyUse},
};

use super::keys::{JwtAlgorithm, JwtKeyError, VerifyingKey};
use crate::id::UniqueId;

/// The interval at which a key file is checked for changes.
const LOOK: Duration = Duration::from_secs(2);

/// A JWK set: several keys, which tokens name by their `kid`.
///
/// Encryption keys and keys for unknown algorithms are ignored. An RSA key that names no algorithm
/// is used for `RS256`.
///
/// A set [from a file](JwkSet::from_file) follows it, so that keys can be changed without a restart: put
/// the new one in, then issue tickets by it, then take the old one out. Access that a key gave ends
/// within a minute of its removal. Clones share the keys.
#[derive(Clone)]
pub struct JwkSet(Arc<JwkSetState>);

struct JwkSetState {
    keys: ArcSwap<Vec<VerifyingKey>>,
    /// The number of times that the keys have changed.
    changes: AtomicU64,
    file: Option<PathBuf>,
    /// The file's contents at the last successful load.
    text: Mutex<String>,
}

impl JwkSet {
    /// The keys of this text: `{"keys": [..]}`.
    ///
    /// # Errors
    /// [`JwtKeyError::NoSet`] if the text is not a JWK set, [`JwtKeyError::Unusable`] if a key is
    /// damaged, and [`JwtKeyError::Empty`] if none can be used.
    pub fn from_json(json: &str) -> Result<Self, JwtKeyError> {
        Ok(Self::of(read(json)?, None, String::new()))
    }

    /// Loads the keys from a file, and reloads them within seconds of a change, or at once on
    /// [`JwkSet::reload`]. While the file is unreadable, the previous keys stay in use and the
    /// error is logged.
    ///
    /// # Errors
    /// [`JwtKeyError::File`] if it cannot be read; else as [`JwkSet::from_json`].
    pub fn from_file(path: impl Into<PathBuf>) -> Result<Self, JwtKeyError> {
        let path = path.into();
        let text = text_of(&path)?;
        let set = Self::of(read(&text)?, Some(path), text);
        let watched = Arc::downgrade(&set.0);
        let watching = thread::Builder::new().name("mosaik-jwk-set".into());
        watching.spawn(move || follow(&watched)).map_err(|source| JwtKeyError::File {
            path: set.0.file.clone().unwrap_or_default(),
            source,
        })?;
        Ok(set)
    }

    fn of(keys: Vec<VerifyingKey>, file: Option<PathBuf>, text: String) -> Self {
        Self(Arc::new(JwkSetState {
            keys: ArcSwap::from_pointee(keys),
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

    /// Returns the set's id for validator signatures. It is derived from the keys, unless they come
    /// from a file and can change.
    pub(super) fn id(&self) -> UniqueId {
        let file = UniqueId::hash(b"keys in a file");
        let keys =
            || self.keys().iter().fold(UniqueId::zero(), |id, key| id.derive(key.id().as_bytes()));
        if self.0.file.is_some() { file } else { keys() }
    }
}

impl JwkSetState {
    /// Reads the file again, and returns true if it has changed.
    fn reload(&self) -> Result<bool, JwtKeyError> {
        let Some(path) = &self.file else { return Ok(false) };
        let mut known = self.text.lock().unwrap_or_else(PoisonError::into_inner);
        let text = text_of(path)?;
        if text == *known {
            return Ok(false);
        }
        self.keys.store(Arc::new(read(&text)?));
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
    fs::read_to_string(path).map_err(|source| JwtKeyError::File { path: path.to_owned(), source })
}

/// Polls the file until the last clone of the set is dropped.
fn follow(set: &Weak<JwkSetState>) {
    let mut is_told = false;
    loop {
        thread::sleep(LOOK);
        let Some(set) = set.upgrade() else { return };
        match set.reload() {
            Ok(is_changed) => {
                is_told = false;
                if is_changed && let Some(path) = &set.file {
                    tracing::info!("the keys in {} have changed", path.display());
                }
            }
            Err(error) if !is_told => {
                is_told = true;
                tracing::warn!("cannot reload the JWK set, keeping the previous keys: {error}");
            }
            Err(_) => {}
        }
    }
}

fn read(json: &str) -> Result<Vec<VerifyingKey>, JwtKeyError> {
    // Some editors prepend a byte order mark.
    let json = json.trim_start_matches('\u{feff}');
    let set: RawSet =
        serde_json::from_str(json).map_err(|error| JwtKeyError::NoSet(error.to_string()))?;
    let signs = |key: &&Jwk| key.common.public_key_use != Some(PublicKeyUse::Encryption);
    let keys = set.keys.iter().filter(signs).filter_map(|jwk| {
        let algorithm = algorithm_of(jwk)?;
        let key = VerifyingKey::checked(algorithm, DecodingKey::from_jwk(jwk));
        Some(key.map(|key| match &jwk.common.key_id {
            Some(kid) => key.with_kid(kid.as_str()),
            None => key,
        }))
    });
    let keys = keys.collect::<Result<Vec<_>, _>>()?;
    if keys.is_empty() { Err(JwtKeyError::Empty) } else { Ok(keys) }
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
            EllipticCurve::P256 => (Some(JwtAlgorithm::Es256), |it| it == JwtAlgorithm::Es256),
            EllipticCurve::P384 => (Some(JwtAlgorithm::Es384), |it| it == JwtAlgorithm::Es384),
            _ => return None,
        },
        AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => {
            (Some(JwtAlgorithm::EdDsa), |it| it == JwtAlgorithm::EdDsa)
        }
        AlgorithmParameters::RSA(_) => {
            (Some(JwtAlgorithm::Rs256), |it| matches!(&it.name()[..2], "RS" | "PS"))
        }
        AlgorithmParameters::OctetKey(_) => (None, |it| it.name().starts_with("HS")),
        _ => return None,
    };
    stated.or(natural).filter(|algorithm| may_be(*algorithm))
}
