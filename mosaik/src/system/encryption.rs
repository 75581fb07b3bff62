//! Encryption at rest: XChaCha20-Poly1305 in the STREAM construction, as `mosaik/FORMATS.md`
//! describes it.

use std::{io, ops::Range, path::Path};

use aead_stream::{NewStream, StreamBE32, StreamPrimitive};
use chacha20poly1305::{
    KeyInit, XChaCha20Poly1305,
    aead::{self, Buffer},
};

use super::{random::system_bytes, text};
use crate::util::{
    hex::{array_from_hex, hex},
    rope::Rope,
};

/// The plain bytes of each part but the last.
pub(crate) const PART_BYTES: usize = if cfg!(test) { 1 << 10 } else { 2 << 20 };
/// The cipher's nonce, without the five bytes in which STREAM counts the parts and marks the last.
pub(crate) const NONCE_BYTES: usize = 19;
pub(crate) const TAG_BYTES: usize = 16;

/// Names a key, and does not reveal it.
pub(crate) type KeyFingerprint = [u8; 12];

/// The key that [encrypts](crate::guide::storage#encryption) a node's data directory and its backups.
///
/// ```
/// use mosaik::network::StorageKey;
///
/// # let (new, old) = ([1; 32], [2; 32]);
/// let key = StorageKey::new(new).with_older(old);
/// ```
#[derive(Clone, derive_more::Debug)]
#[debug("StorageKey({})", hex(&current.fingerprint))]
#[must_use]
pub struct StorageKey {
    current: Cipher,
    older: Vec<Cipher>,
}

impl StorageKey {
    /// Creates a key of 32 random bytes.
    pub fn new(key: [u8; 32]) -> Self {
        Self { current: Cipher::new(&key), older: Vec::new() }
    }

    /// Adds an earlier key, which only opens backups.
    pub fn with_older(mut self, key: [u8; 32]) -> Self {
        self.older.push(Cipher::new(&key));
        self
    }

    /// Reads a key of 64 hexadecimal digits from a file's first line, and older keys from further lines.
    ///
    /// # Errors
    /// If the file cannot be read, or has other content.
    pub fn from_file(path: impl AsRef<Path>) -> io::Result<Self> {
        Self::parse(&text::read_file(&text::path(path.as_ref()))?).map_err(|line| {
            let advice = "expected 64 hexadecimal digits, as `openssl rand -hex 32` prints them";
            io::Error::new(io::ErrorKind::InvalidData, format!("line {line}: {advice}"))
        })
    }

    /// Fails with the number of the first line that should hold a key, and does not.
    pub(crate) fn parse(content: &str) -> Result<Self, usize> {
        let lines = content.lines().flat_map(|line| line.split('\r')).map(text::clean);
        let lines = lines.zip(1_usize..).filter(|(line, _)| !line.is_empty());
        let mut keys = lines.map(|(line, number)| array_from_hex(line.as_bytes()).ok_or(number));
        let current = Self::new(keys.next().unwrap_or(Err(1))?);
        keys.try_fold(current, |key, older| Ok(key.with_older(older?)))
    }

    pub(crate) fn cipher(&self) -> &Cipher {
        &self.current
    }

    /// Returns the current or older key that has this fingerprint.
    pub(crate) fn find(&self, fingerprint: &KeyFingerprint) -> Option<&Cipher> {
        let mut all = [&self.current].into_iter().chain(&self.older);
        all.find(|cipher| cipher.fingerprint == *fingerprint)
    }
}

impl From<[u8; 32]> for StorageKey {
    fn from(key: [u8; 32]) -> Self {
        Self::new(key)
    }
}

/// Encrypts and decrypts by one key. Bytes decrypt only with the `context` of their encryption, which
/// says where they belong.
#[derive(Clone)]
pub(crate) struct Cipher {
    aead: XChaCha20Poly1305,
    mac_key: [u8; 32],
    pub(crate) fingerprint: KeyFingerprint,
}

impl Cipher {
    fn new(key: &[u8; 32]) -> Self {
        let fingerprint = blake3::derive_key("mosaik 2027-01 storage fingerprint", key);
        Self {
            aead: XChaCha20Poly1305::new(
                &blake3::derive_key("mosaik 2027-01 storage encryption", key).into(),
            ),
            mac_key: blake3::derive_key("mosaik 2027-01 storage authentication", key),
            fingerprint: std::array::from_fn(|at| fingerprint[at]),
        }
    }

    /// Returns a code for bytes that stay plain, which only a holder of the key can compute.
    pub(crate) fn mac(&self, bytes: &[u8]) -> [u8; TAG_BYTES] {
        let hash = blake3::keyed_hash(&self.mac_key, bytes);
        std::array::from_fn(|at| hash.as_bytes()[at])
    }

    /// Begins an encryption.
    pub(crate) fn encryptor(&self, context: &[u8]) -> Encryptor {
        // Never seeded, not even in a simulation, since a repeated nonce reveals the plain bytes.
        let nonce: [u8; NONCE_BYTES] = system_bytes();
        let stream = StreamBE32::from_aead(self.aead.clone(), &nonce.into());
        Encryptor { stream, context: context.to_vec(), nonce, position: 0 }
    }

    pub(crate) fn encrypt(&self, context: &[u8], plain: &Rope) -> Vec<u8> {
        let mut encryptor = self.encryptor(context);
        let mut encrypt = |start: usize| {
            let end = plain.len().min(start + PART_BYTES);
            let mut part = Vec::with_capacity(encrypted_size(end - start) + 1);
            plain.copy_range(start..end, &mut part);
            encryptor.encrypt(&mut part, end == plain.len());
            part
        };

        let mut bytes = encrypt(0);
        for start in (PART_BYTES..plain.len()).step_by(PART_BYTES) {
            bytes.extend(encrypt(start));
        }
        bytes
    }

    /// Returns `None` unless the bytes are all that [`Self::encrypt`] has returned.
    pub(crate) fn decrypt(&self, context: &[u8], bytes: &[u8]) -> Option<Vec<u8>> {
        let mut bytes = bytes.to_vec();
        let size = self.decrypt_in_place(context, &mut bytes)?.len();
        bytes.truncate(NONCE_BYTES + size);
        bytes.drain(..NONCE_BYTES);
        Some(bytes)
    }

    /// Like [`Self::decrypt`], without a copy. The plain bytes follow the nonce. A failure leaves the bytes
    /// partly decrypted.
    pub(crate) fn decrypt_in_place<'a>(
        &self,
        context: &[u8],
        bytes: &'a mut [u8],
    ) -> Option<&'a [u8]> {
        let decryption = self.decryption(context, bytes.first_chunk()?, bytes.len())?;
        let mut end = NONCE_BYTES;
        for index in 0..decryption.parts {
            let range = decryption.range(index);
            let size = decryption.decrypt(index, &mut bytes[range.clone()])?.len();
            bytes.copy_within(range.start..range.start + size, end);
            end += size;
        }
        Some(&bytes[NONCE_BYTES..end])
    }

    /// Prepares to decrypt `size` bytes that begin with this nonce. Returns `None` if no encryption has
    /// that size.
    pub(crate) fn decryption<'a>(
        &self,
        context: &'a [u8],
        nonce: &[u8; NONCE_BYTES],
        size: usize,
    ) -> Option<Decryption<'a>> {
        let body = size.checked_sub(NONCE_BYTES)?;
        let parts = body.div_ceil(PART_BYTES + TAG_BYTES);
        let last = body - parts.checked_sub(1)? * (PART_BYTES + TAG_BYTES);

        // Only empty content has an empty part.
        let is_possible = last > TAG_BYTES || body == TAG_BYTES;
        let stream = StreamBE32::from_aead(self.aead.clone(), &(*nonce).into());
        is_possible.then_some(Decryption { stream, context, size, parts })
    }
}

/// Returns the size of the encryption of this many bytes.
pub(crate) fn encrypted_size(plain: usize) -> usize {
    NONCE_BYTES + plain + plain.div_ceil(PART_BYTES).max(1) * TAG_BYTES
}

/// Encrypts the parts of one content, in their order.
pub(crate) struct Encryptor {
    stream: StreamBE32<XChaCha20Poly1305>,
    pub(crate) context: Vec<u8>,
    pub(crate) nonce: [u8; NONCE_BYTES],
    position: u32,
}

impl Encryptor {
    /// Encrypts a part in place, and adds its tag. The first also gets the nonce. All but the last must have
    /// [`PART_BYTES`].
    pub(crate) fn encrypt(&mut self, part: &mut Vec<u8>, is_last: bool) {
        let encrypted = self.stream.encrypt_in_place(self.position, is_last, &self.context, part);
        encrypted.expect("a part is within the cipher's limit");
        if self.position == 0 {
            part.splice(..0, self.nonce);
        }
        self.position = self.position.checked_add(1).expect("no state has 2^32 parts");
    }
}

/// Decrypts the parts of one encryption, in any order. The content counts only if all of them decrypt.
pub(crate) struct Decryption<'a> {
    stream: StreamBE32<XChaCha20Poly1305>,
    context: &'a [u8],
    size: usize,
    parts: usize,
}

impl Decryption<'_> {
    pub(crate) fn plain_size(&self) -> usize {
        self.size - NONCE_BYTES - self.parts * TAG_BYTES
    }

    /// Returns the place of a part among the encrypted bytes.
    pub(crate) fn range(&self, index: usize) -> Range<usize> {
        let start = NONCE_BYTES + index * (PART_BYTES + TAG_BYTES);
        start..self.size.min(start + PART_BYTES + TAG_BYTES)
    }

    /// Decrypts a part in place, and returns it without its tag.
    pub(crate) fn decrypt<'a>(&self, index: usize, part: &'a mut [u8]) -> Option<&'a [u8]> {
        let is_last = index + 1 == self.parts;
        let position = u32::try_from(index).ok()?;
        let mut part = Shrinking(part);
        self.stream.decrypt_in_place(position, is_last, self.context, &mut part).ok()?;
        Some(part.0)
    }
}

/// A slice as the buffer of a decryption, which only cuts off the tag.
struct Shrinking<'a>(&'a mut [u8]);

impl AsRef<[u8]> for Shrinking<'_> {
    fn as_ref(&self) -> &[u8] {
        self.0
    }
}

impl AsMut<[u8]> for Shrinking<'_> {
    fn as_mut(&mut self) -> &mut [u8] {
        self.0
    }
}

impl Buffer for Shrinking<'_> {
    fn extend_from_slice(&mut self, _: &[u8]) -> aead::Result<()> {
        Err(aead::Error)
    }

    fn truncate(&mut self, length: usize) {
        self.0 = &mut std::mem::take(&mut self.0)[..length];
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn only_the_whole_encryption_decrypts_and_only_by_its_key_and_context() {
        let [cipher, other] = [[1; 32], [2; 32]].map(|key| Cipher::new(&key));
        for size in [0, 1, PART_BYTES, 2 * PART_BYTES + 1] {
            let plain = Bytes::from(vec![7; size]);
            let mut bytes = cipher.encrypt(b"here", &plain.clone().into());
            assert_eq!(cipher.decrypt(b"here", &bytes).unwrap(), plain);
            assert_eq!(bytes.len(), encrypted_size(size));
            assert_ne!(cipher.encrypt(b"here", &plain.into()), bytes, "a nonce was used twice");
            assert_eq!(
                (cipher.decrypt(b"there", &bytes), other.decrypt(b"here", &bytes)),
                (None, None)
            );

            assert_eq!(cipher.decrypt(b"here", &[&bytes[..], &[0; TAG_BYTES]].concat()), None);
            for at in 0..bytes.len() {
                assert_eq!(cipher.decrypt(b"here", &bytes[..at]), None, "cut at {at}");
                bytes[at] ^= 1;
                assert_eq!(cipher.decrypt(b"here", &bytes), None, "changed at {at}");
                bytes[at] ^= 1;
            }
        }
    }

    #[test]
    fn key_file_has_the_current_key_first_as_any_editor_saves_it() {
        let [new, old] = [[0xab; 32], [2; 32]].map(|key| Cipher::new(&key).fingerprint);
        let text = format!("\u{feff}{}\r\n\r\n \"{}\"\r\n", "AB".repeat(32), "02".repeat(32));
        let key = StorageKey::parse(&text).unwrap();
        assert!(key.cipher().fingerprint == new && key.find(&old).is_some());

        for (wrong, line) in [("", 1), ("a password", 1), (&format!("{text}02"), 4)] {
            assert_eq!(StorageKey::parse(wrong).err(), Some(line), "{wrong}");
        }
    }
}
