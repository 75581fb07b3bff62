//! The last step of a pipeline: a command of a group, or a function.

use std::{
    fmt::Debug,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use futures::FutureExt;

use super::{
    ItemFailure, Stage,
    builder::Steps,
    source::{Item, SourceParts},
};
use crate::{
    groups::{
        Access, CommandError, GroupCaller, GroupLink, StateMachine,
        handles::{
            link::{CommandMode, GroupRoute},
            typed::{self, GroupStateImplBlock, SingleGroup},
        },
    },
    id::GroupId,
    schema::Sent,
};

type AddEnd<Arg, Ret> = dyn FnOnce(&mut SourceParts) -> Steps<Arg, Ret> + Send;

/// The last step of a pipeline, which takes `Arg` and returns `Ret`. It gets the items of a key in order.
#[derive(derive_more::Debug)]
#[debug("End {{ .. }}")]
pub struct End<Arg, Ret>(pub(super) Box<AddEnd<Arg, Ret>>);

impl<Arg: Send + 'static, Ret: Send + 'static> End<Arg, Ret> {
    /// A command of a strict group, through a member or a client. The group applies each item once.
    pub fn command<M: StateMachine<Response = Ret>>(
        group: &impl GroupLink<Machine = M>,
        command: impl Fn(Arg) -> M::Command + Send + Sync + 'static,
    ) -> Self {
        Self::in_group(group, move |link, value| {
            typed::command(link.__route(), command(value), Some)
        })
    }

    /// Like [`End::command`], for a method of a `#[group_state]`. The closure calls it on the handle that
    /// it gets, and does nothing else: `End::method(&*chain, |chain, tx| chain.submit(tx))`.
    pub fn method<M: GroupStateImplBlock + SingleGroup, Fut>(
        group: &impl GroupLink<Machine = M>,
        call: fn(&M::HandleOver<PipelineLink<M>>, Arg) -> Fut,
    ) -> Self
    where
        Fut: Future<Output = Result<Ret, CommandError<M>>> + Send + 'static,
    {
        Self::in_group(group, move |link, value| call(&M::__over(link.clone()), value))
    }

    /// A function. It gets one item of a key at a time, and each at least once.
    ///
    /// A handler that is cut off may work on an item for a few seconds after its repetition has
    /// begun.
    pub fn function<E: Sent + Debug>(function: impl Into<Stage<Arg, Ret, E>>) -> Self
    where
        Arg: Sent,
        Ret: Sent,
    {
        let stage = function.into();
        Self(Box::new(|parts| stage.add_to(parts)))
    }

    /// `queue` queues the command when it is called.
    fn in_group<M: StateMachine, Fut>(
        group: &impl GroupLink<Machine = M>,
        queue: impl Fn(&PipelineLink<M>, Arg) -> Fut + Send + Sync + 'static,
    ) -> Self
    where
        Fut: Future<Output = Result<Ret, CommandError<M>>> + Send + 'static,
    {
        let (route, mode) = group.__route();
        let end = GroupEnd::new(&route, matches!(mode, CommandMode::Once(_)));
        let link = PipelineLink(route);
        let applied = end.applied.clone();

        let step: Steps<Arg, Ret> = Arc::new(move |item: Arc<Item>, value| {
            item.set_in_doubt(true);
            let response = queue(&link, value);
            // The client session keeps the order from here on.
            item.release_key();

            let applied = applied.clone();
            let outcome = response.map(move |response| {
                applied.fetch_add(response.is_ok().into(), Relaxed);
                response.map_err(|error| failure_of(&item, &error))
            });
            outcome.boxed()
        });

        Self(Box::new(|parts| {
            parts.group = Some(end);
            step
        }))
    }
}

/// Each error of a command is final, since a repetition would come after later items.
fn failure_of<M: StateMachine>(item: &Item, error: &CommandError<M>) -> ItemFailure {
    use CommandError::*;

    let is_in_doubt = match error {
        Timeout(_) | Lagging { .. } | Lost | GroupTerminated | Undecodable { .. } => true,
        Offline(..)
        | Panicked { .. }
        | TooLarge { .. }
        | TooMany { .. }
        | NoCommands
        | Encoding(..)
        | NotYet(..)
        | Outdated(..)
        | Refused(..)
        | Once(..)
        | Rejected { .. } => false,
    };
    item.set_in_doubt(is_in_doubt);
    ItemFailure::Command(error.to_string())
}

/// The link over which a pipeline calls its group. Its commands have no timeout.
#[derive(Clone, derive_more::Debug)]
#[debug("PipelineLink({_0:?})")]
pub struct PipelineLink<M: StateMachine>(GroupRoute<M>);

impl<M: StateMachine> GroupLink for PipelineLink<M> {
    type Machine = M;

    fn __route(&self) -> (GroupRoute<M>, CommandMode<'_>) {
        (self.0.clone(), CommandMode::Unbounded)
    }
}

/// The group at the end of a pipeline, as its source sees it.
pub(super) struct GroupEnd {
    caller: Arc<GroupCaller>,
    has_once_key: bool,
    applied: Arc<AtomicU64>,
    /// Returns the reason why the group does not serve. It also keeps the member or client running.
    outage: Box<dyn Fn() -> Option<String> + Send + Sync>,
}

impl GroupEnd {
    fn new<M: StateMachine>(route: &GroupRoute<M>, has_once_key: bool) -> Self {
        let caller = route.core().clone();
        let route = route.clone();
        let outage = Box::new(move || match &route {
            GroupRoute::Member(group) => group.core().health().unready(),
            GroupRoute::Client(client) => client.connection().health.outage(),
        });
        Self { caller, has_once_key, applied: Arc::default(), outage }
    }

    pub(super) fn unusable(&self) -> Option<&'static str> {
        if !self.caller.config().quorum.is_strict() {
            Some(
                "an elastic group may reorder or drop commands after a split; give it a strict quorum, such as `quorum = 3`",
            )
        } else if self.caller.config().is_instance() {
            Some(
                "one shard would get the items of all keys; end in a function that calls the service",
            )
        } else if self.has_once_key {
            Some("all items would share the key of `once`; pass the handle without it")
        } else if self.caller.queue().is_closed() {
            Some("the group has ended on this node; `failure()` and the log say why")
        } else {
            None
        }
    }

    pub(super) fn is_in_zone(&self) -> bool {
        self.caller.config().zone.is_some()
    }

    pub(super) fn describe_wait(&self) -> String {
        let name = &self.caller.config().title.name;
        match (self.outage)().or_else(|| self.caller.refusal(Access::Write)) {
            Some(outage) => format!("its group: {outage}"),
            None => format!("a response of {name}"),
        }
    }

    /// Returns the number of items that the group has applied.
    pub(super) fn applied(&self) -> u64 {
        self.applied.load(Relaxed)
    }

    pub(super) fn report(&self) -> (GroupId, String) {
        let config = self.caller.config();
        let name = config
            .title
            .intent
            .as_deref()
            .map_or_else(|| config.id.fmt_short().to_string(), String::from);
        (config.id, name)
    }
}
