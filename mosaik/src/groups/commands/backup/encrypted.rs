//! An encrypted backup: a plain one, encrypted as the body of another file of the same framing.

use bytes::{BufMut, Bytes};

use super::file::{BackupFrame, ENCRYPTED_VERSION, MAGIC};
use crate::{
    groups::{
        GroupConfig,
        types::{encryption::Encryption, error::backup::BackupError},
    },
    id::UniqueId,
    schema,
    tickets::EpochsByName,
    util::rope::RopeBuilder,
};

/// The bytes of the header before its length. The encryption is bound to them.
const CONTEXT_BYTES: usize = 56;

/// Returns the hash that binds a backup to its group in a zone; zeros outside of zones. The id covers the zone,
/// the type and the key. A name would not do: groups of one type may share it.
pub(super) fn binding(config: &GroupConfig) -> UniqueId {
    config.zone.map_or(UniqueId::zero(), |_| config.id.derive("backup"))
}

/// Encrypts a backup, if the node has a key.
pub(super) async fn encrypt(
    file: [Bytes; 3],
    encryption: &Encryption,
    binding: UniqueId,
) -> [Bytes; 3] {
    let Some(cipher) = encryption.cipher() else { return file };

    // The epochs are read after the state, so they are no lower than at its last write.
    let mut plain = RopeBuilder::default();
    schema::encode_into(&encryption.epochs.all(), plain.buffer()).expect("it is plain data");
    file.into_iter().for_each(|part| plain.share(part));
    let plain = plain.finish();

    let mut header = MAGIC.to_vec();
    header.put_u32_le(ENCRYPTED_VERSION);
    header.put_slice(&cipher.fingerprint);
    header.put_slice(binding.as_bytes());

    let mut body = Vec::new();
    for part in cipher.encrypt_parts(&header, &plain) {
        body.extend(part);
        tokio::task::yield_now().await;
    }
    header.put_u64_le(body.len() as u64);
    BackupFrame::encode(header, body.into()).await
}

/// Returns the plain backup in a file, if a group with this binding may restore it. It blocks.
pub(super) fn decrypt(
    frame: BackupFrame,
    encryption: &Encryption,
    binding: UniqueId,
) -> Result<BackupFrame, BackupError> {
    if frame.version() != ENCRYPTED_VERSION {
        // Anybody can write a plain backup, and so could forge the zone's values.
        let is_guarded = encryption.is_confidential && binding != UniqueId::zero();
        return if is_guarded { Err(BackupError::OtherGroup) } else { Ok(frame) };
    }

    let context = &frame.header[..CONTEXT_BYTES];
    let fingerprint = std::array::from_fn(|at| context[MAGIC.len() + 4 + at]);
    let cipher = encryption.key.as_ref().and_then(|key| key.find(&fingerprint));
    let cipher = cipher.ok_or(BackupError::OtherKey)?;
    if !context.ends_with(binding.as_bytes()) {
        return Err(BackupError::OtherGroup);
    }

    let changed = || BackupError::Damaged("it was changed after its encryption");
    let plain = Bytes::from(cipher.decrypt(context, &frame.body).ok_or_else(changed)?);
    let (epochs, file): (EpochsByName, _) = schema::take(&plain).map_err(|_| changed())?;
    let admitted = encryption.epochs.admit(epochs);
    admitted.map_err(|(policy, epoch)| BackupError::LaterPolicy { policy, epoch })?;
    BackupFrame::of_decrypted(plain.slice_ref(file))
}
