//! Support for `#[group_state]` with `shards`: all that its expansions name.

pub use super::{
    client::{ShardedClient, command, outbox, query, query_all},
    mail::{Mail, MailItems, MailUpkeep, Mailbox, Mailer},
    outbox::ShardedOutbox,
    split::Split,
    state::{KeyOf, MAX_SHARDS, MailMethods, ShardedMethods, ShardedStruct},
};
use super::{
    mail::receiver_of,
    state::{MailOf, shard_of},
};
use crate::{groups::ApplyContext, schema::EncodeError};

/// Implemented by nothing. For a missing method the compiler shows only the name of a bound.
#[expect(non_camel_case_types)]
pub trait Give_this_command_a_key_or_call_it_on_one_shard {}

/// Like [`Give_this_command_a_key_or_call_it_on_one_shard`].
#[diagnostic::on_unimplemented(
    message = "a mail handler cannot be called directly",
    label = "its key may belong to another shard",
    note = "send it through the state's `Mail` field, as in `self.mail.credit(to, amount)`"
)]
pub trait CalledByMail {}

/// Returns the shard that a call goes to.
pub fn shard<M: ShardedStruct, K: KeyOf<M>>(key: &K) -> Result<u32, EncodeError> {
    shard_of(key, M::SHARDS)
}

/// Like [`shard`], without a second error for a key of another type.
pub fn route<M: ShardedStruct>(key: &impl serde::Serialize) -> Option<u32> {
    shard_of(key, M::SHARDS).ok()
}

/// Returns the shard that a mail goes to.
pub fn receiver<M: ShardedStruct, K: KeyOf<M>>(key: &K) -> u32 {
    receiver_of(key, M::SHARDS)
}

/// Gives the mail the time of the command that is being applied, or ends that.
pub fn set_time<M: ShardedStruct>(state: &mut M, ctx: Option<&ApplyContext>) {
    if let Some(mail) = state.__mail_mut() {
        mail.mailbox_mut().now_us = ctx.map_or(0, ApplyContext::time_us);
    }
}

/// Runs the handlers of the mails that this shard has not applied yet.
pub fn deliver<M: ShardedStruct>(
    state: &mut M,
    sender: u32,
    items: MailItems<MailOf<M>>,
    ctx: &ApplyContext,
) {
    let (Some(mail), Some(methods)) = (state.__mail_mut(), M::__MAIL) else { return };
    for (_, item) in mail.mailbox_mut().receive(sender, items) {
        (methods.handle)(state, item, ctx);
    }
}

/// Applies a leader's command about the shard's own mail.
pub fn upkeep<M: ShardedStruct>(state: &mut M, upkeep: MailUpkeep, ctx: &ApplyContext) {
    if let Some(mail) = state.__mail_mut() {
        mail.mailbox_mut().apply(upkeep, ctx.index());
    }
}
