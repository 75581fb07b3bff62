//! The traits that `#[group_state]` implements for a type with shards, and the shard of a key.

use serde::Serialize;

use super::{
    ShardedClient, Split,
    mail::{Mail, MailItems, MailUpkeep, Mailer},
};
use crate::{
    groups::{
        ApplyContext,
        handles::typed::{GroupStateImplBlock, GroupStateStruct},
    },
    schema::{self, EncodeError},
};

/// The most shards of a service. Each is a group, which takes about 160 KB on each of its hosts.
pub const MAX_SHARDS: u32 = 1024;

/// A `#[group_state]` with `shards` and a default, with which each shard begins.
pub trait Sharded: ShardedStruct + Default {}

impl<M: ShardedStruct + Default> Sharded for M {}

/// Implemented by `#[group_state]` on a type with `shards`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no shards",
    note = "`#[key]` and `#[mail]` need `shards = 32, key = YourKey` in the attribute above the type; \
            without shards, open it by `network.join::<{Self}>()`"
)]
pub trait ShardedStruct: GroupStateStruct + ShardedMethods {
    /// The `shards` of the attribute.
    const SHARDS: u32;
    /// The `key` of the attribute.
    type Key: Serialize;
    /// The `retain` of the attribute.
    const __RETAIN: Option<fn(&mut Self, &Split<Self>)> = None;

    /// Borrows the field of the type [`Mail`], if there is one.
    fn __mail(&self) -> Option<&Mail<Self>> {
        None
    }

    /// The same, mutably.
    fn __mail_mut(&mut self) -> Option<&mut Mail<Self>> {
        None
    }
}

/// Implemented by `#[group_state]` on an `impl` block that has a `#[key]` or a `#[mail]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has `shards`, but none of its methods has a key",
    note = "put `#[key(parameter)]` on each command, to name the parameter that chooses its shard"
)]
pub trait ShardedMethods: GroupStateImplBlock {
    /// The generated client, which has the methods of the block.
    type Client;
    /// The generated type that has a method for each `#[mail]`.
    type Mailer: Mailer;

    /// Set if the block has a `#[mail]`.
    const __MAIL: Option<MailMethods<Self>> = None;

    /// Wraps a client in the generated one.
    fn __client(client: ShardedClient<Self>) -> Self::Client;

    /// Returns `None` for a command without a key.
    fn __shard_of_command(command: &Self::Command) -> Option<u32>;

    /// Returns `None` for a query without a key.
    fn __shard_of_query(query: &Self::Query) -> Option<u32>;
}

/// One call of any `#[mail]` method of `M`.
pub type MailOf<M> = <<M as ShardedMethods>::Mailer as Mailer>::Item;

/// The generated code by which mail is passed on.
#[derive(derive_more::Debug)]
#[debug("MailMethods")]
pub struct MailMethods<M: ShardedMethods> {
    /// Runs the handler of one mail.
    pub handle: fn(&mut M, MailOf<M>, &ApplyContext),
    /// Returns the command that applies a batch from this sender.
    pub deliver: fn(u32, MailItems<MailOf<M>>) -> M::Command,
    /// Returns a leader's command about the shard's own mail.
    pub upkeep: fn(MailUpkeep) -> M::Command,
}

/// Implemented for the key of `M` alone, so that another type gets this message.
#[diagnostic::on_unimplemented(
    message = "the key of `{M}` is not of the type `{Self}`",
    label = "this parameter chooses the shard",
    note = "name a parameter that has the type of `key = …` in the attribute above `{M}`"
)]
pub trait KeyOf<M>: Serialize {}

/// Returns the shard of a key. Stored states rely on the result, so it never changes.
pub(super) fn shard_of(key: &impl Serialize, shards: u32) -> Result<u32, EncodeError> {
    let hash = blake3::hash(&schema::encode(key)?);
    let first = hash.as_bytes().first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
    Ok((first % u64::from(shards)) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shard_is_the_hash_of_the_encoded_key_modulo_the_count() {
        // The BLAKE3 hashes of no bytes and of one zero begin with af1349b9f5f9a1a6 and 2d3adedff11b61f1.
        assert_eq!(shard_of(&(), 1000), Ok((0xa6a1_f9f5_b949_13af_u64 % 1000) as u32));
        assert_eq!(shard_of(&0_u64, 32), Ok(0x2d % 32));
        assert_eq!(shard_of(&"", 1024), Ok(0x3a2d % 1024));
    }
}
