//! Keys that admit peers in place of a leaked one.
//!
//! The original key goes on naming the network or group, so ids and stored data stay. A node proves each of
//! its keys, and its peer responds with the newest that both have. So `[original]`, `[new, original]` and
//! `[new]` each work with their neighbours, and two rollouts replace a key.

use std::{io, path::Path, sync::Arc};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::{AccessLog, AccessRecord};
use crate::{
    id::{Digest, PeerId},
    system::text,
};

/// The key that [replaces](crate::guide::operating#replacing-a-leaked-key) a group's key or a network's
/// secret, and during the change the previous one.
#[derive(Clone, Copy, derive_more::Debug)]
#[debug("RotatedKeys(..)")]
#[must_use]
pub struct RotatedKeys {
    current: AccessKey,
    previous: Option<AccessKey>,
}

impl RotatedKeys {
    /// Admits only peers with this key.
    pub fn new(key: impl Into<Digest>) -> Self {
        Self { current: AccessKey::Rotated(key.into()), previous: None }
    }

    /// Admits peers with this key too.
    pub fn with_previous(self, key: impl Into<Digest>) -> Self {
        Self { previous: Some(AccessKey::Rotated(key.into())), ..self }
    }

    /// Admits peers that have no rotated key too: those with the original key, name or secret.
    pub const fn with_original(self) -> Self {
        Self { previous: Some(AccessKey::Original), ..self }
    }

    /// Reads the new key from a file's first line. A second line has the previous key, or the word `original`.
    ///
    /// # Errors
    /// If the file cannot be read, or has other content.
    pub fn from_file(path: impl AsRef<Path>) -> io::Result<Self> {
        Self::parse(&text::read_file(&text::path(path.as_ref()))?)
    }

    /// Returns the keys, the new one first, without the original one.
    pub fn keys(self) -> impl Iterator<Item = Digest> {
        [self.current].into_iter().chain(self.previous).filter_map(|key| key.or(None))
    }

    fn parse(content: &str) -> io::Result<Self> {
        let lines = content.split(['\n', '\r']).map(text::clean).filter(|line| !line.is_empty());
        let is_original = |line: &str| line.eq_ignore_ascii_case("original");
        // A misspelling of that word would be a key that anyone can guess.
        let is_key = |line: &str| {
            line.len() > 10 || strsim::osa_distance(&line.to_lowercase(), "original") > 2
        };

        let advice = "write the new key on its first line, and at most the previous one or the word `original` on a second";
        match Vec::from_iter(lines)[..] {
            [key] if is_key(key) => Ok(Self::new(key)),
            [key, previous] if is_key(key) && is_original(previous) => {
                Ok(Self::new(key).with_original())
            }
            [key, previous] if is_key(key) && is_key(previous) => {
                Ok(Self::new(key).with_previous(previous))
            }
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, advice)),
        }
    }
}

/// A key that admits peers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AccessKey {
    Original,
    Rotated(Digest),
}

impl AccessKey {
    /// Returns the key, given the original one.
    pub(crate) fn or<K: From<Digest>>(self, original: K) -> K {
        match self {
            Self::Original => original,
            Self::Rotated(key) => key.into(),
        }
    }
}

/// The keys of one network or group at this node. Clones share the record of their use.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keyring(Option<(RotatedKeys, Arc<KeyringUse>)>);

#[derive(Debug, Default)]
struct KeyringUse {
    is_bound: watch::Sender<bool>,
    peers: AccessLog,
}

impl Keyring {
    pub(crate) fn new(keys: Option<RotatedKeys>) -> Self {
        Self(keys.map(|keys| (keys, Arc::default())))
    }

    /// Returns the keyring for a network or group whose original key, as users write it, is this.
    pub(crate) fn bound_to(&self, original: Digest) -> Self {
        let known =
            |key| if key == AccessKey::Rotated(original) { AccessKey::Original } else { key };
        Self(self.0.clone().map(|(keys, used)| {
            used.is_bound.send_replace(true);
            (RotatedKeys { current: known(keys.current), previous: keys.previous.map(known) }, used)
        }))
    }

    /// Waits until the rotated keys, if there are any, are bound to a network or a group.
    pub(crate) async fn bound(&self) {
        if let Some((_, used)) = &self.0 {
            // Cannot fail: `used` owns the sender.
            let _ = used.is_bound.subscribe().wait_for(|is_bound| *is_bound).await;
        }
    }

    pub(crate) fn is_rotated(&self) -> bool {
        self.0.is_some()
    }

    /// Returns a public name for a group's current key, unless that is the original one.
    pub(crate) fn fingerprint(&self, group: &Digest) -> Option<Digest> {
        let (keys, _) = self.0.as_ref()?;
        let AccessKey::Rotated(key) = keys.current else { return None };
        let mut hasher =
            blake3::Hasher::new_derive_key("mosaik 2027-01 fingerprint of a rotated key");
        Some(Digest::from_hasher(hasher.update(key.as_bytes()).update(group.as_bytes())))
    }

    pub(crate) fn previous(&self) -> Option<AccessKey> {
        let (keys, _) = self.0.as_ref()?;
        keys.previous
    }

    /// Returns the proof of the oldest key, and that of a newer one.
    pub(crate) fn prove<P>(&self, proof: impl Fn(AccessKey) -> P) -> (P, Option<P>) {
        match self.0.as_ref().map(|(keys, _)| *keys) {
            None => (proof(AccessKey::Original), None),
            Some(RotatedKeys { current, previous: None }) => (proof(current), None),
            Some(RotatedKeys { current, previous: Some(previous) }) => {
                (proof(previous), Some(proof(current)))
            }
        }
    }

    /// Returns the newest key that a peer has proved, and records a peer that lacks the current one.
    pub(crate) fn verify(
        &self,
        peer: PeerId,
        is_proved: impl Fn(AccessKey) -> bool,
    ) -> Option<AccessKey> {
        let Some((keys, used)) = &self.0 else {
            return Some(AccessKey::Original).filter(|key| is_proved(*key));
        };

        let proved = [keys.current].into_iter().chain(keys.previous).find(|key| is_proved(*key));
        let failure = match proved {
            Some(key) if key == keys.current => None,
            Some(_) => Some("uses the previous key"),
            None => Some("is refused for an outdated or wrong key"),
        };
        used.peers.record(peer, "", failure);
        proved
    }

    pub(crate) fn report(&self, group: Option<&str>) -> Option<RotationReport> {
        let (keys, used) = self.0.as_ref()?;
        Some(RotationReport {
            group: group.map(Into::into),
            is_used: *used.is_bound.borrow(),
            admits_previous: keys.previous.is_some(),
            outdated: used.peers.records(),
        })
    }
}

/// The state of a node's [`RotatedKeys`] for its network or a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RotationReport {
    /// The group's name, as the setting has it; `None` for the network's secret.
    pub group: Option<String>,
    /// False while the node has opened no group of that name.
    pub is_used: bool,
    /// True while the previous key admits peers.
    pub admits_previous: bool,
    /// The peers whose last proof was not of the new key.
    pub outdated: Vec<AccessRecord>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_stages_with_a_common_key_admit_each_other() {
        let peer = iroh::SecretKey::from_bytes(&[1; 32]).public();
        let files = ["", "\u{feff}b\r\n\r\n\"a\"\r\n", "b", "c\nb\n", "c\n"];
        let stages =
            files.map(|file| Keyring::new(RotatedKeys::parse(file).ok()).bound_to("a".into()));
        for (from, to) in (0..5).flat_map(|from| (0..5).map(move |to| (from, to))) {
            let (oldest, newer) = stages[from].prove(|key| key);
            let key = stages[to].verify(peer, |key| key == oldest || Some(key) == newer);
            let share_a_key = from.abs_diff(to) <= 1 || from * to == 3;
            assert_eq!(key.is_some(), share_a_key, "{from} to {to}");
            if let Some(report) = stages[to].report(None) {
                assert_eq!(
                    report.outdated.is_empty(),
                    key == Some(AccessKey::Rotated(if to < 3 { "b" } else { "c" }.into()))
                );
            }
        }
    }

    #[test]
    fn file_without_one_new_key_is_refused() {
        for content in [" \n", "b\norignal", "original", "Original\nb", "a\nb\nc"] {
            assert!(RotatedKeys::parse(content).is_err(), "{content}");
        }
    }
}
