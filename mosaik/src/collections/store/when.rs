//! Conditions of a collection that can be awaited.

use std::sync::Arc;

use tokio::sync::watch;

use super::PublishedStore;
use crate::{
    collections::types::version::Version,
    groups::{Access, GroupCaller, GroupFailure, Index},
    lifecycle::Wait,
};

/// Conditions of a collection that can be awaited. All futures are cancel safe and observe from the
/// time of the call, so they miss nothing that happens before their first poll.
///
/// Once the collection has ended on this node it is offline for ever, and [`Wait::or_ended`] of
/// `online`, `updated` and `reaches` fails with the reason.
#[derive(Clone, derive_more::Debug)]
#[debug("When({:?})", core.condition())]
pub struct When {
    core: Arc<GroupCaller>,

    published: Arc<PublishedStore>,
}

impl When {
    pub(crate) fn new(core: Arc<GroupCaller>, published: Arc<PublishedStore>) -> Self {
        Self { core, published }
    }

    /// Resolves when this node can write the collection and its replica is kept up to date; at once
    /// if that is already the case.
    pub fn online(&self) -> Wait<(), GroupFailure> {
        self.core.online()
    }

    /// Resolves when the collection is online, and has [switched](crate::guide::upgrading) to this
    /// node's types; at once if that is already the case.
    pub fn upgraded(&self) -> Wait<(), GroupFailure> {
        self.core.wait_for_status(|seen| seen.is_upgraded.then_some(()))
    }

    /// Resolves when the collection is not online; at once if it is already offline.
    pub fn offline(&self) -> Wait<(), GroupFailure> {
        self.core.offline()
    }

    /// Like [`refusal`](crate::groups::When::refusal) of a group.
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        self.core.refusal(Access::Write)
    }

    /// Resolves when the next write from any node is visible on this node.
    pub fn updated(&self) -> Wait<(), GroupFailure> {
        let mut version = self.published.watch();
        let before = *version.borrow_and_update();
        self.core.wait(async move { until(&mut version, |now| now != before).await })
    }

    /// Resolves when all writes up to and including `version` are visible on this node; at once if
    /// they already are.
    ///
    /// A version is only a number. For one that may be of an earlier incarnation, use a
    /// [`Bookmark`](crate::collections::Bookmark).
    pub fn reaches(&self, version: Version) -> Wait<(), GroupFailure> {
        let mut watched = self.published.watch();
        self.core.wait(async move { until(&mut watched, |now| now >= version.0).await })
    }
}

async fn until(version: &mut watch::Receiver<Index>, mut is_it: impl FnMut(Index) -> bool) {
    if version.wait_for(|now| is_it(*now)).await.is_err() {
        std::future::pending::<()>().await;
    }
}
