//! The encoding that the digest of a state is taken of.

pub(super) use crate::schema::encode_for_digest as encode;
