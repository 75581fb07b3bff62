//! The key of a call that applies once.

pub(crate) type KeyDigest = [u8; 16];

/// The key of a call, as it is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CallKey {
    pub(crate) digest: KeyDigest,
    /// The time for which the group keeps it, in microseconds.
    pub(crate) keep_us: u64,
}

impl CallKey {
    pub(crate) fn encode(&self) -> Vec<u8> {
        [&self.digest[..], &self.keep_us.to_le_bytes()].concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (digest, keep) = bytes.split_first_chunk()?;
        Some(Self { digest: *digest, keep_us: u64::from_le_bytes(keep.try_into().ok()?) })
    }
}
