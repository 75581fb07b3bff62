//! The accept loop: bounds concurrent handshakes and routes each connection to its lane.

use std::{io, sync::Arc, time::Duration};

use tokio::{
    net::TcpStream,
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};

use super::{
    Link, Transport,
    close::CloseReason,
    config::Config,
    connection::{Connection, LaneKind, SideLaneKind},
    endpoint::IncomingConnection,
    handshakes::{HandshakeLimiter, HandshakePermit},
    hello::{ConnectionTag, HelloRole},
    iroh::IrohIncoming,
    lane::LaneConnection,
    session::greet,
    tcp::{LaneSocket, TcpConnection, TcpEndpoint},
};
use crate::id::PeerId;

/// A link that is unused for `unused_after` divided by this may be closed to admit a new peer.
const GIVES_WAY: u32 = 30;

/// The most requests for this node's id that get a response within [`ID_RESPONSE_TIME`]; the rest is ignored.
const MAX_ID_REQUESTS: usize = 16;

/// The time after which such a handshake is dropped: before QUIC would send the response again.
const ID_RESPONSE_TIME: Duration = Duration::from_millis(250);

/// The pause after a failure to accept over TCP, such as a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Accepts connections until the endpoint closes.
pub(super) async fn accept_connections(transport: Transport) {
    let handshakes = HandshakeLimiter::new(transport.0.config.max_handshakes);
    let id_requests = Arc::new(Semaphore::new(MAX_ID_REQUESTS));
    while let Some(incoming) = transport.0.endpoint.accept().await {
        let incoming = match incoming {
            IncomingConnection::Iroh(request) if request.id_protocol().is_some() => {
                send_id(&transport, *request, &id_requests);
                continue;
            }
            other => other,
        };

        let begun = Instant::now();
        if handshakes.is_crowded() && !incoming.is_validated() {
            // A possibly spoofed address gets no permit until it passes a QUIC retry, which
            // costs this node no state and an honest peer one round trip.
            incoming.retry();
            continue;
        }
        let Some(permit) = handshakes.admit(incoming.source(), begun) else {
            incoming.refuse();
            transport.0.counts.refused(CloseReason::NoCapacity);
            continue;
        };

        let this = transport.clone();
        transport.0.tasks.spawn("transport.incoming", async move {
            let established = timeout(this.0.config.hello_timeout, incoming.establish());
            let (lane, connection) = match permit.during(established).await {
                Some(Ok(Some(established))) => established,
                Some(Ok(None)) => return this.0.counts.refused(CloseReason::Failed),
                Some(Err(_)) | None => {
                    return this.0.counts.refused(CloseReason::Timeout);
                }
            };

            this.0.counts.opened();
            match lane {
                LaneKind::Control => accept_control(&this, connection, begun, permit).await,
                LaneKind::Side(side) => accept_side(&this, side, connection, permit).await,
            }
        });
    }
}

/// Responds to this network's request for the id. A forged address gets only a retry, a tenth of the request.
fn send_id(transport: &Transport, request: IrohIncoming, permits: &Arc<Semaphore>) {
    if !transport.0.id_requests.receive(&request) {
        return request.ignore();
    }

    match permits.clone().try_acquire_owned() {
        Err(_) => request.ignore(),
        Ok(_) if !request.is_validated() => request.retry(),
        Ok(permit) => {
            transport.0.tasks.spawn("transport.id", async move {
                drop(tokio::join!(
                    timeout(ID_RESPONSE_TIME, request.establish()),
                    sleep(ID_RESPONSE_TIME)
                ));
                drop(permit);
            });
        }
    }
}

async fn accept_control(
    transport: &Transport,
    connection: Connection,
    begun: Instant,
    permit: HandshakePermit,
) {
    let greeted = if evict_idle_for(transport, &connection.remote_id()) {
        let greeting = greet(transport, &connection, HelloRole::Acceptor, begun, None);
        permit.during(greeting).await.unwrap_or(Err(CloseReason::Timeout))
    } else {
        Err(CloseReason::NoCapacity)
    };
    drop(permit);

    match greeted {
        Ok(session) => session.run().await,
        Err(reason) => refuse_connection(transport, &connection, reason),
    }
}

/// Returns true if there is capacity for the peer; a connected peer may always reconnect.
///
/// At `max_peers`, closes the link that has been unused longest. Otherwise many peers that
/// start at once would wait until the first links reach [`Config::unused_after`].
fn evict_idle_for(transport: &Transport, peer: &PeerId) -> bool {
    let Config { max_peers, unused_after, .. } = transport.0.config;
    let peers = transport.0.peers.lock();
    if peers.len() < max_peers || peers.link(peer).is_some() {
        return true;
    }
    if max_peers == 0 {
        return false;
    }

    let links = peers.links();
    drop(peers);
    // Closing a link a second time frees no capacity.
    let open = links.iter().filter(|link| !link.is_closed());
    let unused = open.filter_map(|link| Some((link.unused_since()?, link)));
    match unused.min_by_key(|(since, _)| *since) {
        Some((since, link)) if since.elapsed() >= unused_after / GIVES_WAY => {
            link.close(CloseReason::Idle);
            true
        }
        _ => false,
    }
}

/// The result of a connection that has shown a valid token.
enum SideAdmission {
    /// The token was issued on this link, for a new lane.
    Opened(Link, SideLaneKind, LaneConnection),
    /// The token is that of an open TCP lane, which has taken the connection as its socket.
    Resumed,
}

impl SideAdmission {
    async fn serve(self, transport: &Transport) {
        if let Self::Opened(link, side, lane) = self {
            link.serve_lane(side, transport, lane).await;
        }
    }
}

async fn accept_side(
    transport: &Transport,
    side: SideLaneKind,
    connection: Connection,
    permit: HandshakePermit,
) {
    let admission = admit_quic_lane(transport, side, connection.clone());
    let admitted = permit.during(timeout(transport.0.config.hello_timeout, admission)).await;
    drop(permit);

    match admitted.and_then(Result::ok).flatten() {
        Some(admitted) => admitted.serve(transport).await,
        None => refuse_connection(transport, &connection, CloseReason::ProtocolViolation),
    }
}

async fn admit_quic_lane(
    transport: &Transport,
    side: SideLaneKind,
    connection: Connection,
) -> Option<SideAdmission> {
    let peer = connection.remote_id();
    let (mut send, mut recv) = connection.accept_bi().await.ok()?;
    let token = recv.read_array().await?;

    if let Some(lane) = open_tcp_lane(transport, &peer, token) {
        lane.socket().accept(LaneSocket::quic(connection, send, recv)).await.ok()?;
        return Some(SideAdmission::Resumed);
    }

    // For a new lane the stream ends after the token, and the end of this half confirms it.
    let None = recv.read_chunk().await.ok()? else { return None };
    let link = transport.0.tokens.redeem(&token, side, &peer)?;
    send.finish();
    Some(SideAdmission::Opened(link, side, LaneConnection::Quic(connection)))
}

fn open_tcp_lane(
    transport: &Transport,
    peer: &PeerId,
    token: ConnectionTag,
) -> Option<TcpConnection> {
    transport.link(peer)?.tcp_lane_of(token)
}

/// Accepts side lanes over TCP. Their handshakes have their own permits, so they never keep out a peer.
/// There are `max_handshakes` of them. A connection without a token gets `hello_timeout` and one TLS
/// handshake.
pub(super) async fn accept_tcp_lanes(transport: Transport, endpoint: Arc<TcpEndpoint>) {
    let handshakes = HandshakeLimiter::new(transport.0.config.max_handshakes);
    loop {
        let (socket, source) = match endpoint.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::debug!(%error, "a TCP connection was not accepted");
                transport.0.counts.refused(CloseReason::Failed);
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(permit) = handshakes.admit(Some(source.ip()), Instant::now()) else {
            transport.0.counts.refused(CloseReason::NoCapacity);
            continue;
        };

        let (this, endpoint) = (transport.clone(), endpoint.clone());
        transport.0.tasks.spawn("transport.incoming", async move {
            let admission = admit_tcp_lane(&this, &endpoint, socket);
            let admitted = permit.during(timeout(this.0.config.hello_timeout, admission)).await;
            drop(permit);

            match admitted.and_then(Result::ok).unwrap_or(Err(CloseReason::Timeout)) {
                Ok(admitted) => admitted.serve(&this).await,
                Err(reason) => this.0.counts.refused(reason),
            }
        });
    }
}

async fn admit_tcp_lane(
    transport: &Transport,
    endpoint: &TcpEndpoint,
    socket: TcpStream,
) -> Result<SideAdmission, CloseReason> {
    let failed = |_: io::Error| CloseReason::Failed;
    let handshake = endpoint.handshake(socket).await.map_err(failed)?;
    transport.0.counts.opened();

    if let Some(lane) = open_tcp_lane(transport, &handshake.peer, handshake.token) {
        lane.socket().accept(handshake.socket).await.map_err(failed)?;
        return Ok(SideAdmission::Resumed);
    }

    let side = handshake.side;
    let link = transport.0.tokens.redeem(&handshake.token, side, &handshake.peer);
    let link = link.ok_or(CloseReason::ProtocolViolation)?;
    let lane = handshake.confirm().await.map_err(failed)?;
    Ok(SideAdmission::Opened(link, side, LaneConnection::Tcp(lane)))
}

fn refuse_connection(transport: &Transport, connection: &Connection, reason: CloseReason) {
    transport.0.counts.refused(reason);
    connection.close(reason);
}
