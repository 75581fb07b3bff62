//! Serves the requests of operators.

mod access;
mod feeds;
mod operations;

use std::{collections::BTreeSet, future::pending, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use tokio::{
    io::{AsyncWriteExt, DuplexStream, duplex},
    sync::{Mutex, Semaphore},
    time::{Instant, timeout},
};

use super::{
    AttestationReport, DeclaredTypes, InspectRefusal, NodeHealthReport, NodeReport,
    protocol::{
        CHUNK_BYTES, FILLER, GroupOperation, InspectRequest, InspectResponse, LONGEST_TRANSFER,
        REQUEST_BYTES, TIMEOUT,
    },
    report::ReportExtension,
};
use crate::{
    discovery::Discovery,
    functions::Functions,
    groups::{Groups, handles::untyped::CallTypes},
    id::PeerId,
    lifecycle::STARTUP_LIMIT,
    pipelines::Pipelines,
    schema::declaration::{Declarations, SchemaChoice},
    shards::Shards,
    streams::Streams,
    system::tasks::Tasks,
    transport::{CloseReason, Exchange, ReceiveLimits, RequestError, StreamKind, Transport},
    util::sync,
};

/// The most requests of peers in progress, taps and watches included. Further ones are refused as
/// [`InspectRefusal::Busy`].
const MAX_REQUESTS: usize = 64;
/// The most of them that are taps or watches, which may last for ever, and that carry a backup or
/// measure the link.
const MAX_FEEDS: usize = 48;
const MAX_TRANSFERS: usize = 2;
/// The most of them that are writes, each of up to 8 MiB.
const MAX_WRITES: usize = 8;
/// The most connections that a report names.
const MAX_CONNECTED: usize = 256;
/// The time for a request to arrive.
const ARRIVAL: Duration = Duration::from_secs(5);
/// The time for which the operator may pause, as when its pipe leads to a pager or waits for a
/// passphrase. An operator that is gone ends it sooner, with its connection.
const PIPE_PAUSE: Duration = Duration::from_secs(3600);

/// The responses that follow the first one.
pub(super) type Feed = BoxStream<'static, InspectResponse>;

/// The dependencies of an [`Inspector`](super::Inspector).
#[derive(Debug)]
pub(crate) struct InspectParts {
    /// Not yet listening: the handler of requests is set here.
    pub(crate) transport: Transport,
    pub(crate) discovery: Discovery,
    pub(crate) streams: Streams,
    pub(crate) functions: Functions,
    pub(crate) groups: Groups,
    pub(crate) pipelines: Pipelines,
    pub(crate) shards: Shards,
    pub(crate) tasks: Tasks,
    /// The node's attestation writes its measurements and policies there.
    pub(crate) attestation: Arc<sync::Mutex<AttestationReport>>,
    #[cfg(feature = "tee")]
    pub(crate) endorsements: crate::tickets::tee::NodeEndorsements,
    pub(crate) memory: fn() -> Option<super::MemoryReport>,
    /// False if peers may only ping.
    pub(crate) is_open: bool,
}

pub(super) struct InspectServer {
    pub(super) parts: InspectParts,
    started: Instant,
    requests: Semaphore,
    feeds: Semaphore,
    transfers: Semaphore,
    writes: Semaphore,
    /// Held while a collection is scanned, so that operators take one thread at most.
    scan: Arc<Mutex<()>>,
}

impl InspectServer {
    pub(super) fn start(parts: InspectParts) -> Arc<Self> {
        let [requests, feeds, transfers, writes] =
            [MAX_REQUESTS, MAX_FEEDS, MAX_TRANSFERS, MAX_WRITES].map(Semaphore::new);
        let started = Instant::now();
        let scan = Arc::default();
        let server = Arc::new(Self { parts, started, requests, feeds, transfers, writes, scan });

        // The transport never drops its handlers: a strong reference would form a cycle.
        let known = Arc::downgrade(&server);
        server.parts.transport.serve(StreamKind::Inspect, move |link, send, recv| {
            let known = known.clone();
            async move {
                let Some(server) = known.upgrade() else { return };
                let peer = link.peer();
                let exchange = Exchange::new(StreamKind::Inspect, link, (send, recv));
                if let Err(error) = server.serve(peer, exchange).await {
                    tracing::debug!(peer = %peer.fmt_short(), %error, "an inspection has ended");
                }
            }
        });
        server
    }

    pub(super) fn local(&self) -> PeerId {
        self.parts.transport.id()
    }

    async fn serve(
        self: Arc<Self>,
        peer: PeerId,
        mut exchange: Exchange,
    ) -> Result<(), RequestError> {
        let Ok(_permit) = self.requests.try_acquire() else {
            exchange.refuse(CloseReason::NoCapacity);
            return Ok(());
        };

        let limits = ReceiveLimits { bytes: REQUEST_BYTES, time: ARRIVAL };
        let request = exchange.receive_within(limits).await?.ok_or(RequestError::NoResponse)?;
        let request = match InspectRequest::from_bytes(&request) {
            Ok(request) => request,
            Err(reason) => return exchange.respond(Err(reason), Instant::now()).await,
        };

        let share = self.share_of(&request).map(Semaphore::try_acquire).transpose();
        let (Ok(_share), Some(_lasting)) = (share, exchange.accept_lasting()) else {
            return exchange.respond(Err(CloseReason::NoCapacity), Instant::now()).await;
        };

        let is_upload = request == InspectRequest::Upload;
        // These are read whole before anything is printed, and must not hold the place of a backup.
        let patience = match request {
            InspectRequest::Download(_) | InspectRequest::ReadState { .. } => TIMEOUT,
            _ => PIPE_PAUSE,
        };
        let (pipe, upload) = request.has_upload().then(|| duplex(CHUNK_BYTES)).unzip();
        let (first, feed) =
            match exchange.until_cancelled(self.respond(peer, request, upload)).await? {
                Ok(responses) => responses,
                Err(refusal) => {
                    let refusal = InspectResponse::Refused(refusal).to_bytes();
                    return exchange.respond(Ok(refusal), Instant::now() + TIMEOUT).await;
                }
            };

        match (feed, pipe) {
            (Some(feed), Some(pipe)) => receive_upload(exchange, first, feed, pipe, patience).await,
            (Some(feed), None) => send_feed(exchange, first, feed, patience).await,
            (None, _) if is_upload => discard_upload(exchange, first).await,
            (None, _) => exchange.respond(Ok(first.to_bytes()), Instant::now() + TIMEOUT).await,
        }
    }

    /// Returns the limit that a request is under in addition to that of all requests.
    fn share_of(&self, request: &InspectRequest) -> Option<&Semaphore> {
        match request {
            InspectRequest::Tap { .. }
            | InspectRequest::TapOutbox { .. }
            | InspectRequest::Read { follows: true, .. } => Some(&self.feeds),
            InspectRequest::Download(_)
            | InspectRequest::Upload
            | InspectRequest::ReadState { .. }
            | InspectRequest::Operate {
                operation: GroupOperation::Backup { .. } | GroupOperation::Restore,
                ..
            } => Some(&self.transfers),
            InspectRequest::Operate { operation: GroupOperation::Write, .. } => Some(&self.writes),
            _ => None,
        }
    }

    /// Handles the request of a peer, or of this node itself.
    pub(super) async fn respond(
        self: &Arc<Self>,
        operator: PeerId,
        request: InspectRequest,
        upload: Option<DuplexStream>,
    ) -> Result<(InspectResponse, Option<Feed>), InspectRefusal> {
        let response = match request {
            InspectRequest::Ping => {
                InspectResponse::Pong(self.parts.discovery.date().as_millisecond())
            }
            _ if !self.parts.is_open && operator != self.local() => {
                return Err(InspectRefusal::Disabled);
            }
            InspectRequest::Retired => return Err(InspectRefusal::NotFound),
            InspectRequest::DescribeExtended(schemas) => {
                let report = self.report(schemas);
                let extension = ReportExtension::of(&report);
                InspectResponse::ExtendedReport(report.into(), extension.into())
            }
            InspectRequest::Types(id) => {
                InspectResponse::Types(DeclaredTypes::of(&self.report(SchemaChoice::Of(id)), id))
            }
            InspectRequest::Operate { group, proof, operation } => {
                let (member, access) = self.open_member(operator, &group, &proof)?;
                let feed = operations::start(member, operator, operation, upload)?;
                return Ok((InspectResponse::Done, Some(access.guard(feed))));
            }
            InspectRequest::Tap { stream, is_sample } => {
                let (first, feed) = self.tap(operator, stream, is_sample)?;
                return Ok((first, Some(feed)));
            }
            InspectRequest::ReadState { group, proof, path } => {
                let (member, access) = self.open_member(operator, &group, &proof)?;
                let feed = operations::read_state(member, path, self.scan.clone())?;
                return Ok((InspectResponse::Done, Some(access.guard(feed))));
            }
            InspectRequest::CallTypes { group, proof } => {
                let (member, _) = self.open_member(operator, &group, &proof)?;
                if member.config().zone.is_some() {
                    return Err(InspectRefusal::InTrustZone);
                }
                let types = CallTypes::of(member.config(), &self.parts.functions);
                InspectResponse::CallTypes(types.ok_or(InspectRefusal::NotFound)?.into())
            }
            InspectRequest::TapOutbox { group, proof, outbox, after } => {
                let (member, access) = self.open_member(operator, &group, &proof)?;
                let (first, feed) = feeds::tap_outbox(&member, &outbox, after)?;
                return Ok((first, Some(access.guard(feed))));
            }
            InspectRequest::Cursors { group, proof, outbox, change } => {
                let (member, _) = self.open_member(operator, &group, &proof)?;
                operations::cursors(member, operator, &outbox, change).await?
            }
            InspectRequest::Read { group, proof, filter, follows } => {
                let (member, access) = self.open_member(operator, &group, &proof)?;
                return self.read(member, access, filter, follows).await;
            }
            InspectRequest::Change { group, proof, change } => {
                let (member, _) = self.open_member(operator, &group, &proof)?;
                let name = &member.config().title.name;
                let by = operator.fmt_short();
                tracing::info!("{name}: the operator {by} requests {change}");
                member.operate(change.into()).await?;
                InspectResponse::Done
            }
            InspectRequest::Download(span) => {
                let end = Instant::now() + span.min(LONGEST_TRANSFER);
                let filler = move || InspectResponse::Filler(Bytes::from_static(&FILLER));
                let fillers = std::iter::from_fn(move || (Instant::now() < end).then(filler));
                return Ok((InspectResponse::Done, Some(futures::stream::iter(fillers).boxed())));
            }
            InspectRequest::Upload => InspectResponse::Done,
        };
        Ok((response, None))
    }

    pub(super) fn report(&self, schemas: SchemaChoice) -> NodeReport {
        let InspectParts { transport, streams, functions, groups, .. } = &self.parts;
        let links = transport.links();
        let connected = links.iter().take(MAX_CONNECTED).map(|link| link.peer()).collect();
        let over_tcp = links.iter().filter(|link| link.uses_tcp()).take(MAX_CONNECTED);
        let fallbacks = links.iter().filter_map(|link| Some((link.peer(), link.tcp_fallback()?)));

        let has_started = groups.readiness().was_ready() || self.started.elapsed() >= STARTUP_LIMIT;

        let declarations = &mut Declarations::new(schemas);
        let attestation = self.parts.attestation.lock().clone();
        let mut report = NodeReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime: self.started.elapsed(),
            producers: streams.producer_reports(declarations),
            consumers: streams.consumer_reports(declarations),
            handlers: functions.handler_reports(declarations),
            callers: functions.caller_reports(declarations),
            members: groups.member_reports(declarations),
            health: Some(NodeHealthReport { unready: groups.readiness().reasons(), connected }),
            departed: Default::default(),
            memory: (self.parts.memory)(),
            pipelines: self.parts.pipelines.reports(),
            hosts: self.parts.shards.reports(),
            roles: groups.roles().declared().to_vec(),
            clients: groups.client_reports(),
            tcp_peers: over_tcp.map(|link| link.peer()).collect(),
            tcp_fallbacks: fallbacks.take(MAX_CONNECTED).collect(),
            client_outages: groups.client_outages(),
            unopened: if has_started { groups.unopened() } else { Default::default() },
            dry_runs: self.parts.discovery.ticket_refusals().dry_runs.records(),
            lacks_storage_key: attestation.storage_key.is_none(),
            attestation: AttestationReport {
                refusals: self.parts.discovery.ticket_refusals().attestations.records(),
                #[cfg(feature = "tee")]
                collateral_expires: self
                    .parts
                    .endorsements
                    .first_expiry(self.parts.discovery.ticket_refusals()),
                ..attestation
            },
            rotations: transport
                .keyring()
                .report(None)
                .into_iter()
                .chain(groups.named().rotations())
                .collect(),
        };

        let members = BTreeSet::from_iter(
            report.members.iter().flat_map(|member| member.voters.iter().chain(&member.learners)),
        );
        let departed = self.parts.discovery.departed_names().into_iter();
        report.departed = departed.filter(|(peer, _)| members.contains(peer)).collect();
        report
    }
}

/// Bounds one step of an exchange.
async fn step<T>(work: impl Future<Output = Result<T, RequestError>>) -> Result<T, RequestError> {
    step_within(TIMEOUT, work).await
}

async fn step_within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, RequestError>>,
) -> Result<T, RequestError> {
    timeout(limit, work).await.unwrap_or(Err(RequestError::TimedOut))
}

/// Sends responses until they end, the operator leaves, or it takes none for `patience`.
async fn send_feed(
    mut exchange: Exchange,
    first: InspectResponse,
    mut feed: Feed,
    patience: Duration,
) -> Result<(), RequestError> {
    step(exchange.push(first.to_bytes())).await?;
    let mut sender = step(exchange.send_stream()).await?;

    while let Some(response) = exchange.until_cancelled(feed.next()).await? {
        step_within(patience, sender.push(response.to_bytes())).await?;
        step_within(patience, sender.flush()).await?;
        tokio::task::coop::consume_budget().await;
    }

    sender.finish();
    exchange.finish();
    Ok(())
}

/// Passes the operator's chunks into `pipe`, and meanwhile sends the responses until they end.
async fn receive_upload(
    mut exchange: Exchange,
    first: InspectResponse,
    mut feed: Feed,
    mut pipe: DuplexStream,
    patience: Duration,
) -> Result<(), RequestError> {
    step(exchange.push(first.to_bytes())).await?;
    let mut chunks = step(exchange.receive_stream(CHUNK_BYTES)).await?;

    let receiving = async move {
        while let Some(chunk) = step_within(patience, chunks.next_bytes()).await? {
            // The operation reads no more, and its response gives the reason.
            if pipe.write_all(&chunk).await.is_err() {
                break;
            }
            tokio::task::coop::consume_budget().await;
        }
        drop(pipe);
        pending::<Result<(), RequestError>>().await
    };

    let responding = async {
        while let Some(response) = exchange.until_cancelled(feed.next()).await? {
            step(exchange.push(response.to_bytes())).await?;
            step(exchange.flush()).await?;
        }
        Ok(())
    };

    tokio::select! {
        ended = receiving => ended,
        ended = responding => ended,
    }?;
    exchange.conclude();
    Ok(())
}

/// Reads filler to its end, and then responds a second time.
async fn discard_upload(
    mut exchange: Exchange,
    first: InspectResponse,
) -> Result<(), RequestError> {
    let discarding = async {
        exchange.push(first.to_bytes()).await?;
        let mut fillers = exchange.receive_stream(FILLER.len()).await?;
        while fillers.next_bytes().await?.is_some() {
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    };

    timeout(LONGEST_TRANSFER + TIMEOUT, discarding).await.unwrap_or(Err(RequestError::TimedOut))?;
    exchange.respond(Ok(InspectResponse::Done.to_bytes()), Instant::now() + TIMEOUT).await
}
