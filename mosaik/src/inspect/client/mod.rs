//! The requests of an [`Inspector`].

mod collection;
mod link;
mod operations;
mod services;
mod shards;
mod values;

use std::{net::SocketAddr, time::Duration};

use futures::{StreamExt, stream, stream::BoxStream};
use iroh::EndpointAddr;
use tokio::{
    io::DuplexStream,
    time::{Instant, sleep, timeout},
};

pub use self::{
    collection::{
        CollectionUpdate, CollectionView, EntryChange, EntryQuery, FieldEntries, VersionedEntries,
    },
    link::{LinkSpeed, Pong},
    operations::{BackupProgress, BackupStage},
    services::{GroupCall, OutboxItems},
    shards::ServiceBackup,
    values::{TapMode, TappedDatums},
};
use super::{
    DeclaredTypes, InspectError, InspectRefusal, Inspector, NodeReport,
    protocol::{InspectRequest, InspectResponse, SINCE, TIMEOUT, operator_proof},
};
use crate::{
    groups::{GroupChange, GroupKey},
    id::{GroupId, PeerId, UniqueId},
    schema::{self, declaration::SchemaChoice},
    transport::{Exchange, Link, StreamKind},
};

/// The time for which a request is repeated while the peer waits for this node's tickets, and the
/// pause between attempts.
const TICKETS_TIMEOUT: Duration = Duration::from_secs(3);
const TICKETS_PAUSE: Duration = Duration::from_millis(100);

type Result<T> = std::result::Result<T, InspectError>;

/// The responses after the first. An error is the last item.
type LaterResponses = BoxStream<'static, Result<InspectResponse>>;

impl Inspector {
    /// Returns what a node declares, with intents, options and schemas, and the state of each part.
    ///
    /// # Errors
    /// See [`InspectError`].
    pub async fn describe(&self, peer: impl Into<EndpointAddr>) -> Result<NodeReport> {
        self.report(peer.into(), SchemaChoice::All).await
    }

    /// Like [`Inspector::describe`], without the schemas: cheap enough to repeat.
    ///
    /// # Errors
    /// See [`InspectError`].
    pub async fn status(&self, peer: impl Into<EndpointAddr>) -> Result<NodeReport> {
        self.report(peer.into(), SchemaChoice::None).await
    }

    /// Like [`Inspector::describe`], with the schemas of one stream, function or group only.
    ///
    /// # Errors
    /// See [`InspectError`].
    pub async fn describe_one(&self, peer: PeerId, id: UniqueId) -> Result<NodeReport> {
        self.report(peer.into(), SchemaChoice::Of(id)).await
    }

    /// Returns the types that a node has for one stream or function, for a comparison with those of
    /// another node.
    ///
    /// # Errors
    /// See [`InspectError`].
    pub async fn declared_types(&self, peer: PeerId, id: UniqueId) -> Result<DeclaredTypes> {
        match self.request(peer.into(), InspectRequest::Types(id)).await? {
            (InspectResponse::Types(types), _) if types.is_sound() => Ok(types),
            _ => Err(InspectError::malformed()),
        }
    }

    /// Returns the id that the node at an address claims. Any request to that id proves it.
    ///
    /// # Errors
    /// [`InspectError::Unreachable`], also if the node is in another network.
    pub async fn identify(&self, address: SocketAddr) -> Result<PeerId> {
        self.0.parts.transport.identify(address, None).await.map_err(|error| {
            InspectError::Unreachable(format!(
                "no node with this network's name and secret responds at {address}: {error}"
            ))
        })
    }

    /// Has the leader of a group call [`step_down`](crate::Group::step_down). The key of a
    /// collection is its id.
    ///
    /// # Errors
    /// [`InspectRefusal::WrongKey`] or [`InspectRefusal::NotAllowed`] if this node could not join the
    /// group, and [`InspectRefusal::Failed`] with the leader's own error.
    pub async fn step_down(&self, leader: PeerId, group: GroupId, key: &GroupKey) -> Result<()> {
        self.change(leader, group, key, GroupChange::StepDown).await
    }

    /// Has the leader of a group [`evict`](crate::Group::evict) a member.
    ///
    /// A shard bars no voter: it fails unless a learner takes the vote. It succeeds for a node that is no member.
    ///
    /// # Errors
    /// As [`Inspector::step_down`].
    pub async fn evict(
        &self,
        leader: PeerId,
        group: GroupId,
        key: &GroupKey,
        member: PeerId,
    ) -> Result<()> {
        self.change(leader, group, key, GroupChange::Evict(member)).await
    }

    async fn report(&self, peer: EndpointAddr, schemas: SchemaChoice) -> Result<NodeReport> {
        let (response, _) = self.request(peer, InspectRequest::DescribeExtended(schemas)).await?;
        let InspectResponse::ExtendedReport(report, extension) = response else {
            return Err(InspectError::malformed());
        };
        let report = extension.add_to(*report);

        let matches_request = schemas != SchemaChoice::None
            || report.types().all(|declared| declared.schema.is_none());
        if !report.is_sound() || !matches_request {
            return Err(InspectError::malformed());
        }
        Ok(report)
    }

    async fn change(
        &self,
        leader: PeerId,
        group: GroupId,
        key: &GroupKey,
        change: GroupChange,
    ) -> Result<()> {
        let proof = operator_proof(key, &self.0.local(), &leader);
        match self.request(leader.into(), InspectRequest::Change { group, proof, change }).await? {
            (InspectResponse::Done, _) => Ok(()),
            _ => Err(InspectError::malformed()),
        }
    }

    /// Sends a request, and returns its first response and the later ones.
    async fn request(
        &self,
        peer: EndpointAddr,
        request: InspectRequest,
    ) -> Result<(InspectResponse, LaterResponses)> {
        if peer.id == self.0.local() {
            return self.request_local(request, None).await;
        }
        self.retry_while_pending(peer, |link| request_remote(link, &request)).await
    }

    async fn request_local(
        &self,
        request: InspectRequest,
        upload: Option<DuplexStream>,
    ) -> Result<(InspectResponse, LaterResponses)> {
        let (first, feed) = self.0.respond(self.0.local(), request, upload).await?;
        Ok((first, stream::iter(feed).flatten().map(accepted).boxed()))
    }

    /// Connects and sends a request, and repeats that while the peer waits for this node's tickets.
    async fn retry_while_pending<T, F: Future<Output = Result<T>>>(
        &self,
        peer: EndpointAddr,
        request: impl Fn(Link) -> F,
    ) -> Result<T> {
        let started = Instant::now();
        loop {
            let attempt = async { request(self.connect(peer.clone()).await?).await };
            match bounded(attempt).await {
                Err(InspectError::Refused(InspectRefusal::Pending))
                    if started.elapsed() < TICKETS_TIMEOUT =>
                {
                    sleep(TICKETS_PAUSE).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn connect(&self, peer: EndpointAddr) -> Result<Link> {
        let link = self.0.parts.discovery.connect(peer).await?;
        if link.version() < SINCE { Err(InspectError::Unsupported) } else { Ok(link) }
    }
}

async fn bounded<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(TIMEOUT, work).await.unwrap_or(Err(InspectError::Timeout))
}

fn accepted(response: InspectResponse) -> Result<InspectResponse> {
    match response {
        InspectResponse::Refused(refusal) => Err(refusal.into()),
        other => Ok(other),
    }
}

fn decode(bytes: &[u8]) -> Result<InspectResponse> {
    accepted(schema::decode_prefix(bytes).map_err(|_| InspectError::malformed())?)
}

async fn receive(exchange: &mut Exchange, request: &InspectRequest) -> Result<InspectResponse> {
    let response =
        exchange.receive(request.response_limit()).await.map_err(InspectError::of_request)?;
    decode(&response.ok_or_else(InspectError::malformed)?)
}

async fn send(link: &Link, request: &InspectRequest) -> Result<(InspectResponse, Exchange)> {
    let sending = link.send_request(StreamKind::Inspect, None, request.to_bytes());
    let mut exchange = sending.await.map_err(InspectError::of_request)?;
    let response = exchange.receive_response(request.response_limit()).await;
    Ok((decode(&response.map_err(InspectError::of_request)?)?, exchange))
}

async fn request_remote(
    link: Link,
    request: &InspectRequest,
) -> Result<(InspectResponse, LaterResponses)> {
    use InspectRequest::{Download, Operate, Read, ReadState, Tap, TapOutbox};
    let (first, mut exchange) = send(&link, request).await?;
    if !matches!(
        request,
        Tap { .. }
            | TapOutbox { .. }
            | Read { follows: true, .. }
            | Download(_)
            | ReadState { .. }
            | Operate { .. }
    ) {
        exchange.conclude();
        return Ok((first, stream::empty().boxed()));
    }

    exchange.release_quota();
    let messages = exchange.receive_stream(request.response_limit()).await;
    let state = (exchange, messages.map_err(InspectError::of_request)?);
    let later = stream::try_unfold(state, |(exchange, mut messages)| async move {
        match messages.next_bytes().await.map_err(InspectError::of_request)? {
            Some(message) => Ok(Some((decode(&message)?, (exchange, messages)))),
            None => Ok(None),
        }
    });
    Ok((first, later.boxed()))
}
