//! The accept loop: bounds concurrent handshakes and routes each connection to its lane.

use tokio::time::{Instant, timeout};

use super::{
    Transport,
    close::CloseReason,
    config::Config,
    connection::{Connection, LaneKind, SideLaneKind},
    handshakes::{HandshakeLimiter, HandshakePermit},
    hello::{ConnectionTag, HelloRole},
    stream::SendStream,
};
use crate::id::PeerId;

/// A link that is unused for `unused_after` divided by this may be closed to admit a new peer.
const GIVES_WAY: u32 = 30;

impl Transport {
    /// Starts accepting connections. Set the admission and the handlers first.
    pub(crate) fn listen(&self) {
        if self.iroh_endpoint().is_some() {
            let changes = self.clone().follow_address_changes();
            self.0.tasks.spawn("transport.address_changes", changes);
        }
        let transport = self.clone();
        self.0.tasks.spawn("transport.accept", async move {
            let strangers = HandshakeLimiter::new(transport.0.config.max_handshakes);
            while let Some(incoming) = transport.0.endpoint.accept().await {
                let begun = Instant::now();
                if strangers.is_crowded() && !incoming.is_validated() {
                    // A possibly spoofed address gets no permit until it passes a QUIC retry, which
                    // costs this node no state and an honest peer one round trip.
                    incoming.retry();
                    continue;
                }
                let Some(place) = strangers.admit(incoming.source(), begun) else {
                    incoming.refuse();
                    transport.0.counts.refused(CloseReason::NoCapacity);
                    continue;
                };
                let stranger = transport.clone();
                transport.0.tasks.spawn("transport.incoming", async move {
                    let established =
                        timeout(stranger.0.config.hello_timeout, incoming.establish());
                    let (lane, connection) = match place.during(established).await {
                        Some(Ok(Some(established))) => established,
                        Some(Ok(None)) => return stranger.0.counts.refused(CloseReason::Failed),
                        Some(Err(_)) | None => {
                            return stranger.0.counts.refused(CloseReason::Timeout);
                        }
                    };
                    stranger.0.counts.opened();
                    match lane {
                        LaneKind::Control => stranger.welcome(connection, begun, place).await,
                        LaneKind::Side(side) => stranger.accept_side(side, connection, place).await,
                    }
                });
            }
        });
    }

    async fn welcome(&self, connection: Connection, begun: Instant, place: HandshakePermit) {
        let greeted = if self.make_room_for(&connection.remote_id()) {
            let greeting = self.greet(&connection, HelloRole::Acceptor, begun, None);
            place.during(greeting).await.unwrap_or(Err(CloseReason::Timeout))
        } else {
            Err(CloseReason::NoCapacity)
        };
        drop(place);
        match greeted {
            Ok(session) => session.run().await,
            Err(reason) => self.turn_away(&connection, reason),
        }
    }

    /// Returns true if there is capacity for the peer; a connected peer may always reconnect.
    ///
    /// At `max_peers`, closes the link that has been unused longest. Otherwise many peers that
    /// start at once would wait until the first links reach [`Config::unused_after`].
    fn make_room_for(&self, peer: &PeerId) -> bool {
        let Config { max_peers, unused_after, .. } = self.0.config;
        let peers = self.0.peers.lock();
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
        let longest = unused.min_by_key(|(since, _)| *since);
        let gives_way = longest.filter(|(since, _)| since.elapsed() >= unused_after / GIVES_WAY);
        gives_way.inspect(|(_, link)| link.close(CloseReason::Idle)).is_some()
    }

    /// Admits a side lane that presents the token issued on its control connection.
    async fn accept_side(
        &self,
        side: SideLaneKind,
        connection: Connection,
        place: HandshakePermit,
    ) {
        let reading = timeout(self.0.config.hello_timeout, read_token(&connection));
        let token = place.during(reading).await;
        let redeemed = token.and_then(Result::ok).flatten().and_then(|(token, confirm)| {
            let link = self.0.tokens.redeem(&token, side, &connection.remote_id())?;
            Some((link, confirm))
        });
        drop(place);
        match redeemed {
            Some((link, mut confirm)) => {
                confirm.finish();
                link.serve_lane(side, self, connection).await;
            }
            None => self.turn_away(&connection, CloseReason::ProtocolViolation),
        }
    }

    fn turn_away(&self, connection: &Connection, reason: CloseReason) {
        self.0.counts.refused(reason);
        connection.close(reason);
    }
}

/// Reads the dialler's token, and returns it with the stream on which to confirm it.
async fn read_token(connection: &Connection) -> Option<(ConnectionTag, SendStream)> {
    let (confirm, mut recv) = connection.accept_bi().await.ok()?;
    let mut bytes = Vec::with_capacity(ConnectionTag::default().len());
    while let Some(chunk) = recv.read_chunk().await.ok()? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > ConnectionTag::default().len() {
            return None;
        }
    }
    Some((bytes.try_into().ok()?, confirm))
}
