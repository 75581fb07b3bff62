//! Cuts one shard out of the backup of a larger one.

use std::{marker::PhantomData, sync::Arc};

use super::{Sharded, mail::receiver_of, state::ShardedStruct};
use crate::{
    groups::{BackupFilter, StateMachine},
    schema::json,
    system::panics::guarded,
};

/// Tells the function in `retain = …` which part of a state its shard keeps, when a
/// [restore splits](crate::guide::shards#splitting-and-migrating) a group or a shard into several.
#[derive(derive_more::Debug)]
#[debug("Split({shard})")]
pub struct Split<M> {
    shard: u32,
    /// The number of shards in the backup.
    parts: u32,
    state: PhantomData<fn() -> M>,
}

impl<M: ShardedStruct> Split<M> {
    /// Returns true if a key belongs to this shard.
    ///
    /// # Panics
    /// If the key cannot be encoded.
    #[must_use]
    pub fn keeps(&self, key: &M::Key) -> bool {
        receiver_of(key, M::SHARDS) == self.shard
    }

    /// Returns true for one of the shards that get the same state. Let that one keep what has no key, such as
    /// a total.
    #[must_use]
    pub const fn is_first(&self) -> bool {
        self.shard < self.parts
    }
}

/// Returns `None` if the type has no `retain`.
pub(super) fn filter<M: Sharded>(shard: u32, parts: u32) -> Option<BackupFilter> {
    let retain = M::__RETAIN?;
    let cut = move |encoded: &[u8]| {
        let mut state = <M as StateMachine>::restore(encoded).map_err(|error| error.to_string())?;
        let split = Split { shard, parts, state: PhantomData };

        // The numbers of mail belong to the earlier pairs of shards.
        if let Some(mail) = state.__mail_mut()
            && std::mem::take(mail).mailbox().waiting() > 0
        {
            return Err("it holds mail that waits, and so cannot be split".to_owned());
        }
        if !split.is_first() {
            M::__outboxes().iter().for_each(|field| (field.get_mut)(&mut state).reset());
        }

        json::as_state(|| {
            retain(&mut state, &split);
            StateMachine::snapshot(&state).map_err(|error| error.to_string())
        })
    };

    Some(Arc::new(move |encoded| {
        guarded(|| cut(encoded)).map_err(|panic| format!("`retain` panics: {panic}"))?
    }))
}
