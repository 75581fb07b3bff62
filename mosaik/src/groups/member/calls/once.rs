//! The key by which a group recognises a repeated command.

use std::time::Duration;

use serde::Serialize;

use crate::{
    groups::replica::encoding::key::CallKey,
    schema::{self, EncodeError},
};

/// The default time for which a group keeps a key.
const KEPT: Duration = Duration::from_secs(3600);

/// Identifies a request, so that a strict group applies its command once, whichever node repeats it.
///
/// Any serde value converts to one, and values with the same encoding are the same key. All callers of a
/// group share its keys. The group keeps each for an hour from its first use, unless
/// [`keep_for`](Self::keep_for) says otherwise.
///
/// The key of a command that has panicked can be used again. A repeated write of a collection returns
/// the collection's current `Version`, not that of the first write.
///
/// ```no_run
/// use std::time::Duration;
///
/// use mosaik::groups::OnceKey;
///
/// # #[mosaik::group_state("docs.counter", quorum = 3)]
/// # #[derive(Clone, Default)]
/// # struct Counter(u64);
/// # #[mosaik::group_state]
/// # impl Counter {
/// #     pub fn add(&mut self, by: u64) -> u64 { self.0 += by; self.0 }
/// #     pub fn total(&self) -> u64 { self.0 }
/// # }
/// # async fn example(counter: mosaik::groups::ClientOf<Counter>) -> anyhow::Result<()> {
/// counter.once(("alice", 17)).add(5).await?;
///
/// let key = OnceKey::from("invoice 2026-05").keep_for(Duration::from_secs(86_400));
/// counter.once(key).add(5).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct OnceKey {
    digest: Result<[u8; 16], EncodeError>,
    kept: Duration,
}

impl OnceKey {
    /// Sets the time for which the group keeps the key. After it, the command is applied again.
    #[must_use]
    pub fn keep_for(self, kept: Duration) -> Self {
        Self { kept, ..self }
    }

    pub(crate) fn logged(&self) -> Result<CallKey, EncodeError> {
        let keep_us = u64::try_from(self.kept.as_micros()).unwrap_or(u64::MAX);
        Ok(CallKey { digest: self.digest.clone()?, keep_us })
    }
}

impl<T: Serialize> From<T> for OnceKey {
    fn from(key: T) -> Self {
        let digest = schema::encode_for_digest(&key).map(|bytes| {
            let mut digest = [0; 16];
            blake3::Hasher::new().update(&bytes).finalize_xof().fill(&mut digest);
            digest
        });
        Self { digest, kept: KEPT }
    }
}
