//! An encrypted backup: a plain one, encrypted as the body of another file of the same framing.

use bytes::{BufMut, Bytes};
use futures::{StreamExt, TryStreamExt, stream};

use super::file::{BackupFrame, ENCRYPTED_VERSION, MAGIC};
use crate::{
    groups::{BackupError, GroupConfig, types::encryption::Encryption},
    id::UniqueId,
    schema,
    system::encryption::{Encryptor, NONCE_BYTES, PART_BYTES, encrypted_size},
    tickets::EpochsByName,
    util::{
        blob::{Blob, BlobReader, ByteStream, Concatenation},
        state_writer::StateWriter,
    },
};

/// The bytes of the header before its length. The encryption is bound to them.
const CONTEXT_BYTES: usize = 56;
const CHANGED: BackupError = BackupError::Damaged("it was changed after its encryption");

/// Returns the hash that binds a backup to its group in a zone; zeros outside of zones. The id covers the zone,
/// the type and the key. A name would not do: groups of one type may share it.
pub(super) fn binding(config: &GroupConfig) -> UniqueId {
    config.zone.map_or(UniqueId::zero(), |_| config.id.derive("backup"))
}

/// Encrypts a backup, if the node has a key.
pub(super) fn encrypt(file: ByteStream, encryption: &Encryption, binding: UniqueId) -> ByteStream {
    let Some(cipher) = encryption.cipher() else { return file };

    // The epochs are read after the state, so they are no lower than at its last write.
    let epochs = schema::encode(&encryption.epochs.all()).expect("it is plain data");
    let plain = ByteStream::from(epochs.to_vec()).chain(file);

    let mut header = MAGIC.to_vec();
    header.put_u32_le(ENCRYPTED_VERSION);
    header.put_slice(&cipher.fingerprint);
    header.put_slice(binding.as_bytes());

    let body = encrypt_parts(plain, cipher.encryptor(&header));
    header.put_u64_le(body.len as u64);
    BackupFrame::encode(header, body)
}

/// Encrypts bytes that are not empty.
fn encrypt_parts(plain: ByteStream, mut encryptor: Encryptor) -> ByteStream {
    let len = encrypted_size(plain.len);
    let mut left = plain.len;
    let mut pending = Vec::new();

    let encrypt = move |mut bytes: Bytes| {
        let mut parts = Vec::new();
        while !bytes.is_empty() {
            let taken = bytes.split_to(bytes.len().min(PART_BYTES - pending.len()));
            pending.extend_from_slice(&taken);
            left -= taken.len();
            if pending.len() == PART_BYTES || left == 0 {
                encryptor.encrypt(&mut pending, left == 0);
                parts.push(Ok(std::mem::take(&mut pending).into()));
            }
        }
        stream::iter(parts)
    };
    ByteStream { len, parts: plain.parts.map_ok(encrypt).try_flatten().boxed() }
}

/// Fails if a group with this binding may restore only encrypted backups.
pub(super) fn admit_plain(encryption: &Encryption, binding: UniqueId) -> Result<(), BackupError> {
    // Anybody can write a plain backup, and so could forge the zone's values.
    let is_guarded = encryption.is_confidential && binding != UniqueId::zero();
    if is_guarded { Err(BackupError::OtherGroup) } else { Ok(()) }
}

/// Writes the content of an encrypted backup, if a group with this binding may restore it. After an error,
/// nothing that was written counts. It blocks.
pub(super) fn decrypt(
    frame: &BackupFrame,
    encryption: &Encryption,
    binding: UniqueId,
    out: &mut dyn StateWriter,
) -> Result<(), BackupError> {
    let context = &frame.header[..CONTEXT_BYTES];
    let fingerprint = std::array::from_fn(|at| context[MAGIC.len() + 4 + at]);
    let cipher = encryption.key.as_ref().and_then(|key| key.find(&fingerprint));
    let cipher = cipher.ok_or(BackupError::OtherKey)?;
    if !context.ends_with(binding.as_bytes()) {
        return Err(BackupError::OtherGroup);
    }

    let mut body = BlobReader::new(frame.body.slice());
    let nonce = body.take(NONCE_BYTES)?.and_then(|nonce| nonce.first_chunk().copied());
    let decryption = nonce.and_then(|nonce| cipher.decryption(context, &nonce, frame.body.len()));
    let decryption = decryption.ok_or(CHANGED)?;

    let mut index = 0;
    while !body.is_empty() {
        let mut part = body.take(decryption.range(index).len())?.ok_or(CHANGED)?.to_vec();
        out.put_divisible(decryption.decrypt(index, &mut part).ok_or(CHANGED)?);
        index += 1;
    }
    Ok(())
}

/// Returns the plain backup in what [`decrypt`] has written, if this node's policies admit it. It may block.
pub(super) fn admit_decrypted(
    plain: Blob,
    encryption: &Encryption,
) -> Result<BackupFrame, BackupError> {
    let mut reader = BlobReader::new((&plain).into());
    let epochs: EpochsByName = reader.parse(schema::take)?.or(Err(CHANGED))?;
    let admitted = encryption.epochs.admit(epochs);
    admitted.map_err(|(policy, epoch)| BackupError::LaterPolicy { policy, epoch })?;

    let range = plain.len() - reader.len()..plain.len();
    BackupFrame::of_decrypted(Concatenation::from(plain).into_range(range))
}
