//! The ways in which the handle of a `#[group_state]` reaches its group: as a member, a client or a reader,
//! and with or without a key.

use std::{fmt, sync::Arc};

use super::typed::{GroupStateImplBlock, GroupStateStruct, SingleGroup};
use crate::{
    groups::{
        Client, Group, GroupBuilder, GroupCaller, GroupKey, GroupReader, OnceKey, StateMachine,
    },
    id::GroupId,
    network::Network,
};

/// A [`Group`], a [`Client`], or either [with a key](WithKey). The handle that `#[group_state]` generates
/// has the same methods over each.
pub trait GroupLink: Clone + fmt::Debug + Send + Sync + 'static {
    /// The group's state machine.
    type Machine: StateMachine;

    #[doc(hidden)]
    fn __route(&self) -> (GroupRoute<Self::Machine>, CommandMode<'_>);
}

/// A [`GroupLink`] or a [`GroupReader`]. The generated handle has the queries
/// and outboxes over each, and the commands only over the former.
pub trait QueryLink: Clone + fmt::Debug + Send + Sync + 'static {
    /// The group's state machine.
    type State: StateMachine;

    #[doc(hidden)]
    fn __query_route(&self) -> GroupRoute<Self::State>;
}

impl<L: GroupLink> QueryLink for L {
    type State = L::Machine;

    fn __query_route(&self) -> GroupRoute<L::Machine> {
        self.__route().0
    }
}

#[doc(hidden)]
#[derive(Clone, derive_more::Debug)]
pub enum GroupRoute<M: StateMachine> {
    #[debug("{_0:?}")]
    Member(Group<M>),
    #[debug("{_0:?}")]
    Client(Client<M>),
}

/// The way in which a link queues its commands.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub enum CommandMode<'a> {
    Plain,
    Once(&'a OnceKey),
    /// At once, and without a deadline.
    Unbounded,
    /// Like `Unbounded`, for a command that somebody sends again if it is lost.
    Repeated,
}

impl<M: StateMachine> GroupRoute<M> {
    pub(crate) fn core(&self) -> &Arc<GroupCaller> {
        match self {
            Self::Member(group) => group.core(),
            Self::Client(client) => &client.connection().core,
        }
    }
}

/// A member or a client whose commands carry a [key](OnceKey). Created by `once`.
#[derive(Clone, derive_more::Debug)]
#[debug("WithKey({_0:?})")]
pub struct WithKey<M: StateMachine>(GroupRoute<M>, OnceKey);

impl<M: StateMachine> GroupLink for Group<M> {
    type Machine = M;

    fn __route(&self) -> (GroupRoute<M>, CommandMode<'_>) {
        (GroupRoute::Member(self.clone()), CommandMode::Plain)
    }
}

impl<M: StateMachine> GroupLink for Client<M> {
    type Machine = M;

    fn __route(&self) -> (GroupRoute<M>, CommandMode<'_>) {
        (GroupRoute::Client(self.clone()), CommandMode::Plain)
    }
}

impl<M: StateMachine> GroupLink for WithKey<M> {
    type Machine = M;

    fn __route(&self) -> (GroupRoute<M>, CommandMode<'_>) {
        (self.0.clone(), CommandMode::Once(&self.1))
    }
}

impl<M: GroupStateImplBlock> Group<M> {
    /// Returns a handle whose commands are applied once for this [key](OnceKey): a repetition, from any
    /// node, gets the first response.
    pub fn once(&self, key: impl Into<OnceKey>) -> M::HandleOver<WithKey<M>> {
        M::__over(WithKey(self.__route().0, key.into()))
    }
}

impl<M: GroupStateImplBlock> Client<M> {
    /// Returns a handle whose reads a member answers without asking the others. They may miss the latest
    /// writes of other nodes. They see this client's acknowledged writes, except across the split of an
    /// elastic group.
    ///
    /// ```no_run
    /// # #[mosaik::group_state("docs.counter", quorum = 3)]
    /// # #[derive(Clone, Default)]
    /// # struct Counter(u64);
    /// # #[mosaik::group_state]
    /// # impl Counter {
    /// #     pub fn add(&mut self, by: u64) -> u64 { self.0 += by; self.0 }
    /// #     pub fn total(&self) -> u64 { self.0 }
    /// # }
    /// # async fn example(counter: mosaik::groups::ClientOf<Counter>) -> anyhow::Result<()> {
    /// let weak = counter.weak();
    /// let total = weak.total().await?;
    /// println!("{total}, as of {:?}", weak.version_seen());
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn weak(&self) -> ClientOf<M> {
        M::__over(self.with_weak_queries())
    }

    /// Like [`Group::once`].
    pub fn once(&self, key: impl Into<OnceKey>) -> M::HandleOver<WithKey<M>> {
        M::__over(WithKey(self.__route().0, key.into()))
    }
}

/// The handle that [`Connect::client`] returns.
pub type ClientOf<M> = <M as GroupStateImplBlock>::HandleOver<Client<M>>;

/// Creates the [clients](Client) of a `#[group_state]`. It is a trait so that a type's own `client` wins.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no client of a single group",
    note = "it needs `#[mosaik::group_state]` on the type and on its `impl` block, and no `shards`",
    note = "call a type with `shards` through `network.sharded_client::<{Self}>()`"
)]
pub trait Connect: GroupStateStruct + GroupStateImplBlock + SingleGroup {
    /// Returns a client that proves the group's key, and shows the tickets that members need.
    #[must_use]
    fn client(network: &Network, key: impl Into<GroupKey>) -> ClientOf<Self> {
        <Self as Configure>::client_as(network, key, |builder| builder)
    }

    /// Returns a client without the key, for a group that declares `clients = validator`. Members have
    /// the id in [`Group::id`].
    ///
    /// ```no_run
    /// use mosaik::groups::Connect;
    ///
    /// # #[mosaik::group_state("docs.counter", quorum = 3)]
    /// # #[derive(Clone, Default)]
    /// # struct Counter(u64);
    /// # #[mosaik::group_state]
    /// # impl Counter {
    /// #     pub fn add(&mut self, by: u64) -> u64 { self.0 += by; self.0 }
    /// #     pub fn total(&self) -> u64 { self.0 }
    /// # }
    /// # async fn example(network: mosaik::Network, group_id: mosaik::GroupId) -> anyhow::Result<()> {
    /// let counter = Counter::client_by_ticket(&network, group_id);
    /// counter.add(5).await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    fn client_by_ticket(network: &Network, group: GroupId) -> ClientOf<Self> {
        let builder = Self::__declare(network.groups().with_key(group));
        Self::__over(builder.connect(Self::ID, Self::VERSION, None, Some(group)))
    }
}

impl<M: GroupStateStruct + GroupStateImplBlock + SingleGroup> Connect for M {}

/// The handle that [`Observe::reader`] returns.
pub type GroupReaderOf<M> = <M as GroupStateImplBlock>::HandleOver<GroupReader<M>>;

/// Creates the [readers](GroupReader) of a `#[group_state]`. It is a trait so that a type's own `reader`
/// wins.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no readers",
    note = "it needs `#[mosaik::group_state]` on the type and on its `impl` block, and no `shards`",
    note = "query a type with `shards` through `network.sharded_client::<{Self}>()`"
)]
pub trait Observe: GroupStateStruct + GroupStateImplBlock + SingleGroup {
    /// Joins the group as an observer. It needs the key and the tickets of a member.
    #[must_use = "the group is left when its last handle is dropped"]
    fn reader(network: &Network, key: impl Into<GroupKey>) -> GroupReaderOf<Self>
    where
        Self: Default,
    {
        Self::reader_with(network, key, Self::default())
    }

    /// Like [`reader`](Self::reader), for a state without a default. The group's state replaces `initial`.
    #[must_use = "the group is left when its last handle is dropped"]
    fn reader_with(
        network: &Network,
        key: impl Into<GroupKey>,
        initial: Self,
    ) -> GroupReaderOf<Self> {
        let builder = Self::__declare(network.groups().with_key(key));
        Self::__over(builder.with_state_machine(initial).reader())
    }
}

impl<M: GroupStateStruct + GroupStateImplBlock + SingleGroup> Observe for M {}

/// Opens a `#[group_state]` with further options. It is a trait so that a type's own functions win.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be joined as a single group",
    note = "it needs `#[mosaik::group_state]` on the type and on its `impl` block, and no `shards`",
    note = "open a type with `shards` by `network.host::<{Self}>()`"
)]
pub trait Configure: GroupStateStruct + GroupStateImplBlock + SingleGroup {
    /// Like the generated `join`. `configure` gets a builder with the attribute's options.
    ///
    /// ```no_run
    /// use mosaik::groups::{Configure, GroupKey};
    ///
    /// # #[mosaik::group_state("docs.counter", quorum = 3)]
    /// # #[derive(Clone, Default)]
    /// # struct Counter(u64);
    /// # #[mosaik::group_state]
    /// # impl Counter {
    /// #     pub fn add(&mut self, by: u64) -> u64 { self.0 += by; self.0 }
    /// #     pub fn total(&self) -> u64 { self.0 }
    /// # }
    /// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
    /// let key = GroupKey::from_file("counter-7.key")?;
    /// let counter = Counter::join_as(&network, key, |group| group.with_name("counter-7").join_only());
    /// # Ok(()) }
    /// ```
    #[must_use = "the group is left when its last handle is dropped"]
    fn join_as(
        network: &Network,
        key: impl Into<GroupKey>,
        configure: impl FnOnce(GroupBuilder<'_>) -> GroupBuilder<'_>,
    ) -> Self::Handle
    where
        Self: Default,
    {
        let builder = configure(Self::__declare(network.groups().with_key(key)));
        Self::open(builder.with_state_machine(Self::default()).join())
    }

    /// The same for [`Connect::client`].
    #[must_use]
    fn client_as(
        network: &Network,
        key: impl Into<GroupKey>,
        configure: impl FnOnce(GroupBuilder<'_>) -> GroupBuilder<'_>,
    ) -> ClientOf<Self> {
        let builder = configure(Self::__declare(network.groups().with_key(key)));
        Self::__over(builder.connect(Self::ID, Self::VERSION, None, None))
    }

    /// The same for [`Observe::reader`].
    #[must_use = "the group is left when its last handle is dropped"]
    fn reader_as(
        network: &Network,
        key: impl Into<GroupKey>,
        configure: impl FnOnce(GroupBuilder<'_>) -> GroupBuilder<'_>,
    ) -> GroupReaderOf<Self>
    where
        Self: Default,
    {
        let builder = configure(Self::__declare(network.groups().with_key(key)));
        Self::__over(builder.with_state_machine(Self::default()).reader())
    }
}

impl<M: GroupStateStruct + GroupStateImplBlock + SingleGroup> Configure for M {}
