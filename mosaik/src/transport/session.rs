//! Serves an admitted control connection: its streams, its side lanes and its close.

use std::{mem::DropGuard, pin::pin, time::Duration};

use ::iroh::EndpointAddr;
use bytes::Buf;
use tokio::{sync::mpsc, task::yield_now, time::Instant};

use super::{
    Capability, LinkEvent, StreamKind, Transport,
    close::CloseReason,
    connection::{Connection, FlowLimits, SideLaneKind},
    error::MessageError,
    fallback,
    hello::{
        self, CAPABILITIES, CompletedHello, ConnectionRegistry, ConnectionTag, ConnectionVerdict,
        HelloClaim, HelloContext, HelloRole, LaneSignal,
    },
    link::Link,
    message::{MessageReader, MessageWriter},
    stream::{RecvStream, SendStream},
};
use crate::{id::PeerId, system::tasks::timeout};

/// Timeout for a stream's kind byte. After it the stream is refused with `ProtocolViolation` and
/// counted.
const KIND_TIMEOUT: Duration = Duration::from_secs(5);
/// Capacity of the queue of signals for the two side lanes. When it is full, senders wait.
const SIGNALS: usize = 4;
/// Maximum size of a signal, normally a few bytes. A larger one closes the link with
/// `ProtocolViolation` and is counted.
const SIGNAL_LIMIT: usize = 256;
/// Maximum unread bytes over all control streams of one peer; flow control holds back the rest.
///
/// It guards against streams that withhold their first byte. Full gossip and sync windows take only
/// half of it, so they never block a subscription request.
const UNREAD_BYTES: u64 = 8 * 1024 * 1024;
/// The number of streams started before yielding, so that their responses go out meanwhile.
const BEGUN_TOGETHER: usize = 16;
/// Streams allowed beyond the quotas, so that a closing and an opening stream may overlap.
const SPARE_STREAMS: u32 = 8;

/// An admitted connection that is about to be served.
pub(super) struct ControlSession {
    transport: Transport,
    link: Link,
    reader: MessageReader,
    writer: MessageWriter,
    signals: mpsc::Receiver<LaneSignal>,
}

/// The connection table as seen by the hello of one connection.
struct CandidateConnection<'a> {
    transport: &'a Transport,
    connection: &'a Connection,
    begun: Instant,
}

impl ConnectionRegistry for CandidateConnection<'_> {
    fn holds(&self, peer: &PeerId) -> Option<ConnectionTag> {
        self.transport.holds(peer)
    }

    fn decide(&self, claim: &HelloClaim) -> ConnectionVerdict {
        self.transport.0.peers.lock().decide(claim, self.connection, self.begun)
    }

    fn accept_verdict(&self, claim: &HelloClaim) -> ConnectionVerdict {
        self.transport.0.peers.lock().accept_verdict(claim, self.connection)
    }
}

/// Counts a hello as in progress until the guard is dropped. Returns `None` if the node refuses new peers.
fn begin_hello(transport: &Transport) -> Option<impl Drop> {
    let hellos = &transport.0.hellos;
    let has_begun = hellos.send_if_modified(|hellos| {
        hellos.under_way += usize::from(!hellos.refused);
        !hellos.refused
    });
    if !has_begun {
        return None;
    }
    Some(DropGuard::new(hellos, |hellos| hellos.send_modify(|hellos| hellos.under_way -= 1)))
}

/// Runs the hello; on success the peer is admitted and its link is up.
pub(super) async fn greet(
    transport: &Transport,
    connection: &Connection,
    role: HelloRole,
    begun: Instant,
    dialled: Option<EndpointAddr>,
) -> Result<ControlSession, CloseReason> {
    let under_way = begin_hello(transport).ok_or(CloseReason::GracefulShutdown)?;
    // The hello may fail, or be cancelled.
    let unregister = DropGuard::new(connection, |connection| {
        transport.0.peers.lock().unregister(&connection.remote_id(), hello::tag_of(connection));
    });
    let greeted = greet_bounded(transport, connection, role, begun).await?;
    let session = admit(transport, connection, greeted, dialled)?;
    DropGuard::dismiss(unregister);
    drop(under_way);
    Ok(session)
}

async fn greet_bounded(
    transport: &Transport,
    connection: &Connection,
    role: HelloRole,
    begun: Instant,
) -> Result<CompletedHello, CloseReason> {
    let Some(admission) = transport.0.admission.get() else { return Err(CloseReason::Cancelled) };
    let candidate = CandidateConnection { transport, connection, begun };
    let tcp_lanes = transport.0.tcp.as_ref().map_or(0, |_| Capability::TcpLanes as u64);
    let party = HelloContext {
        capabilities: CAPABILITIES | tcp_lanes,
        keyring: transport.keyring(),
        me: transport.id(),
        start: transport.start(),
        clock_ms: transport.0.clock.now().as_millisecond(),
        key: &transport.0.key,
        registry: &candidate,
        admission: &**admission,
    };

    let greeting = hello::greet(&party, connection, role);
    timeout(transport.0.config.hello_timeout, pin!(greeting))
        .await
        .unwrap_or(Err(CloseReason::Timeout))
}

fn admit(
    transport: &Transport,
    connection: &Connection,
    greeted: CompletedHello,
    dialled: Option<EndpointAddr>,
) -> Result<ControlSession, CloseReason> {
    let CompletedHello { claim, mut reader, writer } = greeted;
    reader.set_limit(SIGNAL_LIMIT);
    let (sender, signals) = mpsc::channel(SIGNALS);
    let link = Link::new(
        claim.clone(),
        connection.clone(),
        dialled,
        sender,
        transport.0.tokens.clone(),
        transport.0.config.dial_timeout,
    );

    if !transport.0.peers.lock().admit(&claim, link.clone()) {
        return Err(CloseReason::Duplicate);
    }

    transport.allow_streams(&link);
    // Nobody listening is fine.
    let _ = transport.0.events.send(LinkEvent::Up(link.clone()));
    Ok(ControlSession { transport: transport.clone(), link, reader, writer, signals })
}

impl Link {
    /// Sets the peer's stream limit to its quotas and its lasting requests.
    pub(super) fn allow_streams(&self) {
        self.0.connection.allow(FlowLimits {
            bi_streams: self.0.lasting.allowed_streams() + SPARE_STREAMS,
            uni_streams: 0,
            window_bytes: Some(UNREAD_BYTES),
        });
    }
}

impl ControlSession {
    pub(super) fn link(&self) -> &Link {
        &self.link
    }

    /// Serves the connection until it ends, then publishes [`LinkEvent::Down`].
    pub(super) async fn run(self) {
        let Self { transport, link, reader, writer, signals } = self;
        let unused_after = transport.0.config.unused_after;

        // A separate task, so that a request does not wait while the futures below are polled.
        let accepting = accept_streams(transport.clone(), link.clone());
        let tasks = transport.0.tasks.for_peer(&link.peer());
        tasks.spawn("transport.streams", accepting);

        let batching = tasks.child();
        let _ends_with_session = batching.cancel_on_drop();
        let batched = link.clone();
        batching.spawn("transport.batcher", async move { batched.0.batcher.run().await });

        // Closed before the other futures are dropped, or the peer could see their streams end first.
        let close_unused = async {
            link.unused(unused_after).await;
            link.close(CloseReason::Idle);
        };
        tokio::select! {
            () = send_signals(writer, signals) => {}
            () = receive_signals(&transport, &link, reader) => {}
            () = link.dial_granted(SideLaneKind::Bulk, &transport) => {}
            () = link.dial_granted(SideLaneKind::Log, &transport) => {}
            () = close_unused => {}
        }

        // Whatever ended it: a link without its signals or streams is of no use.
        if !link.is_closed() {
            link.close(CloseReason::UnexpectedClose);
        }
        // The side lanes end for the link's reason, which may be the peer's.
        let reason = link.closed().await;
        link.close(reason);

        transport.0.peers.lock().unregister(&link.peer(), link.tag());
        let _ = transport.0.events.send(LinkEvent::Down { peer: link.peer(), reason });
    }
}

/// Serves the streams that the peer opens, until the connection ends.
pub(super) async fn accept_streams(transport: Transport, link: Link) {
    let tasks = transport.0.tasks.for_peer(&link.peer());
    let mut begun = 0;
    while let Ok((send, recv)) = link.0.connection.accept_bi().await {
        let transport = transport.clone();
        let link = link.clone();
        // Short requests finish inline: spawning a task costs several times as much as they do.
        tasks.begin("transport.stream", async move {
            serve_stream(&transport, link, send, recv).await;
        });

        begun += 1;
        if begun % BEGUN_TOGETHER == 0 {
            yield_now().await;
        }
    }
}

pub(super) async fn serve_stream(
    transport: &Transport,
    link: Link,
    mut send: SendStream,
    mut recv: RecvStream,
) {
    let hold = link.hold();
    let kind = timeout(KIND_TIMEOUT, pin!(read_kind(&mut recv))).await.ok().flatten();
    let handler = kind.and_then(|kind| transport.0.handlers.lock().get(&kind).cloned());
    let (Some(kind), Some(handler)) = (kind, handler) else {
        // A newer peer may know more stream kinds: refuse the stream but keep the link.
        send.reset(CloseReason::ProtocolViolation);
        recv.stop(CloseReason::ProtocolViolation);
        return transport.0.counts.stream_refused(CloseReason::ProtocolViolation);
    };

    let Ok(share) = link.0.peer_shares.of(kind).clone().try_acquire_owned() else {
        send.reset(CloseReason::NoCapacity);
        recv.stop(CloseReason::NoCapacity);
        return transport.0.counts.stream_refused(CloseReason::NoCapacity);
    };

    if kind == StreamKind::KeptCalls {
        // It keeps its permit as long as it lives, and the link in use only during its calls.
        drop(hold);
        return handler(link, send, recv).await;
    }

    hold.set_permit(Some(share));
    handler(link, send.holding(hold.clone()), recv.holding(hold.clone())).await;
    hold.set_permit(None);
}

async fn read_kind(recv: &mut RecvStream) -> Option<StreamKind> {
    let Ok(Some(mut chunk)) = recv.read_chunk().await else { return None };
    let kind = StreamKind::from_byte(*chunk.first()?);
    chunk.advance(1);
    recv.unread(chunk);
    kind
}

async fn send_signals(mut writer: MessageWriter, mut signals: mpsc::Receiver<LaneSignal>) {
    while let Some(signal) = signals.recv().await {
        if writer.send(&signal).await.is_err() {
            return;
        }
    }
    // The sender lives in the link: reached only when the link is gone.
}

async fn receive_signals(transport: &Transport, link: &Link, mut reader: MessageReader) {
    let violated = || {
        transport.0.counts.refused(CloseReason::ProtocolViolation);
        link.close(CloseReason::ProtocolViolation);
    };
    let is_dialler = link.0.dialled.is_some();

    loop {
        let signal = match reader.next::<LaneSignal>().await {
            Ok(Some(signal)) => signal,
            // Ignore signals that only a newer version knows.
            Err(MessageError::Unknown) => continue,
            Ok(None) => return link.close(CloseReason::UnexpectedClose),
            Err(error) if error.is_violation() => return violated(),
            Err(_) => return,
        };

        match signal {
            LaneSignal::AskBulk if !is_dialler => link.on_lane_request(SideLaneKind::Bulk).await,
            LaneSignal::AskLog if !is_dialler => link.on_lane_request(SideLaneKind::Log).await,
            LaneSignal::BulkToken(token) if is_dialler => {
                link.lane_granted(SideLaneKind::Bulk, token)
            }
            LaneSignal::LogToken(token) if is_dialler => {
                link.lane_granted(SideLaneKind::Log, token)
            }
            LaneSignal::TcpOpened { side, token } if !is_dialler => link.on_tcp_opened(side, token),
            LaneSignal::TcpReport { token, report } => fallback::on_report(link, token, report),
            LaneSignal::TcpLost { token } => fallback::on_lost(link, token).await,
            LaneSignal::TcpClosed { token } => fallback::on_closed(link, token),
            _ => return violated(),
        }
    }
}
