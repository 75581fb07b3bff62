//! The batches of an encrypted log. Each holds the tag of the one before, since a position is written again
//! after a failure or a rollback: batches of two histories must not pass as one log.

use bytes::BytesMut;

use crate::{
    groups::storage::region::PartCheck,
    id::PeerId,
    schema,
    system::encryption::{Cipher, TAG_BYTES},
    tickets::EpochsByName,
    util::rope::RopeBuilder,
};

/// The last bytes of an encrypted batch, which differ from those of every other.
pub(super) type BatchTag = [u8; TAG_BYTES];

/// The place of a batch in its log.
#[derive(Clone, Copy, Debug)]
pub(super) struct BatchLink {
    pub(super) position: u64,
    pub(super) previous: BatchTag,
    pub(super) tag: BatchTag,
}

/// Returns what the first batch holds in place of a tag. It binds the whole log to its node.
pub(super) fn first_tag(owner: &PeerId) -> BatchTag {
    std::array::from_fn(|at| owner.as_bytes()[at])
}

fn context(position: u64) -> Vec<u8> {
    [&b"batch"[..], &position.to_le_bytes()].concat()
}

/// Returns the body of a batch, and its tag.
pub(super) fn encrypt(
    cipher: &Cipher,
    position: u64,
    previous: BatchTag,
    epochs: &EpochsByName,
    changes: BytesMut,
) -> (Vec<u8>, BatchTag) {
    let mut plain = RopeBuilder::default();
    schema::encode_into(&(previous, epochs), plain.buffer()).expect("it is plain data");
    plain.share(changes.freeze());

    let body = cipher.encrypt(&context(position), &plain.finish());
    let tag = *body.last_chunk().expect("an encryption ends with a tag");
    (body, tag)
}

/// Returns the number of plain bytes in a body, and the check of its parts. It needs only the body's nonce and
/// size, which [`decrypt`] leaves as they are.
pub(super) fn part_check(
    cipher: &Cipher,
    position: u64,
    body: &[u8],
) -> Option<(usize, PartCheck)> {
    let nonce = body.first_chunk()?;
    let context = context(position);
    let len = cipher.decryption(&context, nonce, body.len())?.plain_size();
    Some((len, PartCheck::Encrypted(*nonce, context)))
}

/// Overwrites the body, and returns the encoded changes in it.
pub(super) fn decrypt<'a>(
    cipher: &Cipher,
    position: u64,
    body: &'a mut [u8],
) -> Option<(BatchLink, EpochsByName, &'a [u8])> {
    let tag = *body.last_chunk()?;
    let plain = cipher.decrypt_in_place(&context(position), body)?;
    let ((previous, epochs), changes) = schema::take(plain).ok()?;
    Some((BatchLink { position, previous, tag }, epochs, changes))
}
