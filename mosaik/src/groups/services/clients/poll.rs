//! Requests that wait at a member until it has news, as those of subscribers and of a lock's waiters do.

use std::{any::Any, sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use tokio::time::timeout;

use super::{ClientHandle, ReadError};
use crate::{
    groups::{Access, GroupCaller, MemberState, commands::reads::catch_up},
    schema::Sent,
};

/// The time for which a request waits. A client then asks again, and so notices a dead member.
const WAIT: Duration = Duration::from_secs(3);

/// Returns the time within which a member responds to such a request.
pub(crate) fn poll_limit(core: &GroupCaller) -> Duration {
    2 * WAIT + core.config().consensus().lease()
}

/// Waits a while for `has_news`. Returns `None` if the member is offline, and so may lack some.
pub(crate) async fn wait_for_news(core: &MemberState, has_news: impl Fn() -> bool) -> Option<()> {
    let mut applied = core.applied_watch().subscribe();
    let mut seen = core.conditions().subscribe();
    let is_served = async {
        while !has_news() {
            tokio::select! {
                _ = applied.changed() => {}
                _ = seen.wait_for(|seen| !seen.serves(Access::Subscription)) => return false,
            }
        }
        true
    };

    timeout(WAIT, is_served).await.unwrap_or(true).then_some(())
}

/// Waits a while until the member has all acknowledged commands. Returns `None` if it has not.
pub(crate) async fn wait_until_current(core: &Arc<MemberState>) -> Option<()> {
    let caught_up = timeout(WAIT, catch_up(core)).await;
    matches!(caught_up, Ok(Some(_))).then_some(())
}

type Poll<Req, Res> = dyn Fn(Req) -> BoxFuture<'static, Result<Res, ReadError>> + Send + Sync;

/// Sends such requests to this node's member, or as a client to any member. It keeps either alive.
pub(crate) struct Poller<Req, Res> {
    pub(crate) core: Arc<GroupCaller>,
    poll: Box<Poll<Req, Res>>,
    _owner: Arc<dyn Any + Send + Sync>,
}

impl<Req: Clone + Send + Sync + 'static, Res: Send + 'static> Poller<Req, Res> {
    fn new(
        core: Arc<GroupCaller>,
        owner: Arc<dyn Any + Send + Sync>,
        poll: impl Fn(Req) -> BoxFuture<'static, Result<Res, ReadError>> + Send + Sync + 'static,
    ) -> Self {
        Self { core, poll: Box::new(poll), _owner: owner }
    }

    /// `serve` is the function that the member serves to clients. `owner` is its handle.
    pub(crate) fn local<Fut: Future<Output = Option<Res>> + Send + 'static>(
        core: Arc<GroupCaller>,
        owner: Arc<dyn Any + Send + Sync>,
        serve: impl Fn(Req) -> Fut + Clone + Send + Sync + 'static,
    ) -> Self {
        Self::new(core.clone(), owner, move |request| {
            serve_when_online(core.clone(), serve.clone(), request).map(Ok).boxed()
        })
    }

    pub(crate) fn remote(client: Arc<ClientHandle>, function: &str) -> Self
    where
        Req: Sent,
        Res: Sent,
    {
        let limit = poll_limit(&client.connection.core);
        Self::remote_within(client, function, limit)
    }

    /// Like [`Self::remote`], for a function to which a member responds within `limit`.
    pub(crate) fn remote_within(client: Arc<ClientHandle>, function: &str, limit: Duration) -> Self
    where
        Req: Sent,
        Res: Sent,
    {
        let connection = client.connection.clone();
        let caller = Arc::new(connection.caller(function));

        Self::new(connection.core.clone(), client, move |request| {
            let connection = connection.clone();
            let caller = caller.clone();
            async move { connection.call(&caller, &request, limit).await }.boxed()
        })
    }

    /// Waits for as long as the group is offline. Returns `None` if it has ended on this node.
    pub(crate) async fn poll(&self, request: Req) -> Option<Result<Res, ReadError>> {
        self.core.tasks().until_cancelled((self.poll)(request)).await
    }
}

/// Repeats a request to this node's member, which has no response while it is offline.
async fn serve_when_online<Req: Clone, Res, Fut: Future<Output = Option<Res>>>(
    core: Arc<GroupCaller>,
    serve: impl Fn(Req) -> Fut,
    request: Req,
) -> Res {
    loop {
        match serve(request.clone()).await {
            Some(response) => return response,
            None => core.until_served(Access::Subscription).await,
        }
    }
}
