//! A host's members, and the part of a host that depends on the service's type.

use std::{any::Any, sync::Arc};

use tokio::time::Instant;

use crate::{
    groups::{
        BackupFilter, Group, GroupBuilder, MemberState, StateMachine, StorageError,
        machine_formats, replica::format::DeclaredFormats,
    },
    shards::{
        Sharded,
        client::ShardRouter,
        mail_sender::{self, ShardMail},
        protocol::{CallKind, MailStatus},
        split,
    },
    system::panics::guarded,
    transport::decode_message,
};

/// A member that this host keeps open.
pub(in crate::shards) struct HeldGroup {
    pub(super) core: Arc<MemberState>,
    _handle: Box<dyn Any + Send + Sync>,
    /// `None` for the directory.
    pub(super) mail: Option<Arc<dyn ShardMail>>,
    /// The start of its join, until it has been online.
    pub(super) joins_since: Option<Instant>,
}

impl HeldGroup {
    pub(super) fn new<M: StateMachine>(group: Group<M>) -> Self {
        let core = group.core().clone();
        Self { core, _handle: Box::new(group), mail: None, joins_since: None }
    }

    pub(super) fn leads(&self) -> bool {
        self.core.condition().leads(self.core.local())
    }

    /// Returns the status of a shard's mail, if this member leads it.
    pub(super) fn led_mail(&self) -> Option<MailStatus> {
        self.mail.as_ref().filter(|_| self.leads())?.status()
    }

    /// Returns true while its state is on the way. A join of a group that is down holds up no other.
    pub(super) fn is_receiving(&self) -> bool {
        let patience = self.core.config().consensus().bootstrap_delay;
        self.joins_since.is_some_and(|since| since.elapsed() < patience || self.core.has_leader())
    }

    /// Returns true if the member or its disk has failed. An error of the state would move with the shard.
    pub(super) fn is_broken(&self) -> bool {
        match self.core.storage_error() {
            Some(error) => !matches!(error, StorageError::Machine(_)),
            None => self.core.failure().is_some(),
        }
    }
}

/// The service's type, as a host uses it.
pub(in crate::shards) trait HostedType: Send + Sync {
    fn formats(&self) -> DeclaredFormats;

    fn open(&self, builder: GroupBuilder<'_>, shard: u32) -> HeldGroup;

    /// Returns the function that cuts a shard out of a backup of `parts` shards; `None` without `retain`.
    fn splitter(&self, shard: u32, parts: u32) -> Option<BackupFilter>;

    /// Returns the shard of an encoded call; `None` if it has no key, or is malformed.
    fn shard_of(&self, kind: CallKind, call: &[u8]) -> Option<u32>;
}

impl<M: Sharded> HostedType for Arc<ShardRouter<M>> {
    fn formats(&self) -> DeclaredFormats {
        machine_formats::<M>(M::VERSION, M::default().schema(), None)
    }

    fn open(&self, builder: GroupBuilder<'_>, shard: u32) -> HeldGroup {
        let group = builder.with_state_machine(M::default()).join();
        mail_sender::start(&group, shard, self.clone());
        let mail: Arc<dyn ShardMail> = group.shared().clone();
        HeldGroup { mail: Some(mail), ..HeldGroup::new(group) }
    }

    fn splitter(&self, shard: u32, parts: u32) -> Option<BackupFilter> {
        split::filter::<M>(shard, parts)
    }

    fn shard_of(&self, kind: CallKind, call: &[u8]) -> Option<u32> {
        let route = || match kind {
            CallKind::Command => M::__shard_of_command(&decode_message(call).ok()?),
            CallKind::Query => M::__shard_of_query(&decode_message(call).ok()?),
        };
        guarded(route).ok()?
    }
}
