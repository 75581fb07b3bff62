//! The hello: the first exchange on a control connection. It proves that both peers belong to one
//! network, resolves duplicate connections, and sends each peer the data it lacks about the other.
//!
//! The dialler opens one bidirectional stream:
//! 1. dialler: [`HelloOpening`];
//! 2. acceptor, only after verifying the dialler's MAC: its own [`HelloOpening`], and its verdict
//!    if it is the side that decides about duplicates;
//! 3. both: the offer (and the dialler's verdict, if that side decides);
//! 4. both: bodies, then [`HelloMessage::Admitted`] or [`HelloMessage::Refused`].
//!
//! The stream stays open and carries the signals that set up the side lanes.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{
    AccessKey, Admission, Keyring,
    close::CloseReason,
    connection::{Binding, Connection, FlowLimits, SideLaneKind},
    error::MessageError,
    message::{MessageReader, MessageWriter},
    tcp::TcpReport,
};
use crate::id::{NetworkId, PeerId};

/// The version of the wire protocol as a whole. It tells each end what the other supports; a
/// mismatch does not refuse the peer. When a higher protocol changes, both its version and this one
/// take the next number.
pub(crate) const VERSION: u32 = 4;
/// The bits of each [`Capability`] that needs no setting.
pub(super) const CAPABILITIES: u64 = Capability::LastingRequests as u64
    | Capability::CallTypes as u64
    | Capability::StreamCredit as u64
    | Capability::KeptCalls as u64;
/// Maximum size of an unauthenticated peer's opening, normally about 100 bytes. A larger one closes
/// the connection with `ProtocolViolation`.
const OPENING_LIMIT: usize = 4 * 1024;
/// Maximum size of an offer or of the bodies: a 256 KiB record, 64 KiB of other data, and framing.
/// A larger one closes the connection with `ProtocolViolation`.
const BODIES_LIMIT: usize = 328 * 1024;
/// Timeout for the peer's bodies. After it, admission is decided without them.
const BODIES_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for proving to an older run of a peer that a newer one exists.
const PROOF_TIMEOUT: Duration = Duration::from_secs(1);

/// A connection id or lane token, known only to the two ends of a connection.
pub(super) type ConnectionTag = [u8; 16];

/// Proves knowledge of the network's id without showing it.
#[derive(Clone)]
pub(super) struct NetworkKey([u8; 32]);

impl NetworkKey {
    pub(super) fn new(network: &NetworkId) -> Self {
        Self(blake3::derive_key("mosaik 2026-11 hello", network.as_bytes()))
    }

    fn rotated(&self, key: AccessKey) -> Self {
        match key {
            AccessKey::Original => self.clone(),
            AccessKey::Rotated(key) => Self(blake3::keyed_hash(&self.0, key.as_bytes()).into()),
        }
    }

    fn mac(&self, binding: &[u8; 32], role: HelloRole, from: &PeerId, to: &PeerId) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher.update(binding).update(&[role as u8]).update(from.as_bytes()).update(to.as_bytes());
        hasher.finalize()
    }
}

/// An optional part of the protocol, as a bit of the hello.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Capability {
    /// A request that the node has read does not count against the quota of its kind.
    LastingRequests = 1,
    /// The node sends and reads a handler's types and layouts as the response to a call with other types.
    CallTypes = 2,
    /// The caller of a function grants credit for its stream of responses.
    StreamCredit = 4,
    /// The node serves `StreamKind::KeptCalls`.
    KeptCalls = 8,
    /// The node accepts side lanes over TCP, on the numbers of its UDP ports. The value 16 is reserved.
    TcpLanes = 32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HelloRole {
    Dialler = 0,
    Acceptor = 1,
}

/// The first message from each end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct HelloOpening {
    version: u32,
    capabilities: u64,
    /// The start time of this run, in microseconds since 1970. Newer runs replace older ones.
    start: u64,
    /// The node's date in milliseconds since 1970, so that a wrong clock is noticed.
    clock_ms: i64,
    /// The control connection that this end already holds to the other.
    holds: Option<ConnectionTag>,
    mac: [u8; 32],
}

/// The decision on a new connection between two peers, made by the one with the smaller id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ConnectionVerdict {
    Keep,
    Duplicate,
    Superseded,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum HelloMessage {
    /// Ends with the MAC of a newer secret, if the dialler has two.
    Opening(
        HelloOpening,
        Option<ConnectionVerdict>,
        #[serde(deserialize_with = "crate::schema::or_default")] Option<[u8; 32]>,
    ),
    Offer(Option<ConnectionVerdict>, Bytes),
    Bodies(Bytes),
    Admitted,
    Refused(u32),
    /// Proof that a newer run of the recipient exists. No message follows.
    NewerRun(Bytes),
}

/// A message about a side lane, sent on the hello's stream after admission.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum LaneSignal {
    /// Asks the acceptor of the control connection for a bulk lane token.
    AskBulk,
    /// Gives the dialler the token with which to dial the bulk lane.
    BulkToken(ConnectionTag),
    /// Asks the acceptor of the control connection for a log lane token.
    AskLog,
    /// Gives the dialler the token with which to dial the log lane.
    LogToken(ConnectionTag),
    /// Lets the acceptor use the TCP lane with this token. This and the next three need [`Capability::TcpLanes`].
    TcpOpened { side: SideLaneKind, token: ConnectionTag },
    /// Reports the bytes that the sender has written to the lane, and read from it.
    TcpReport { token: ConnectionTag, report: TcpReport },
    /// Gives up the lane's TCP socket, which has failed for the sender.
    TcpLost { token: ConnectionTag },
    /// Closes the lane, which the sender does not have any more.
    TcpClosed { token: ConnectionTag },
}

impl LaneSignal {
    /// The signal that asks the acceptor for this lane's token.
    pub(super) fn requesting(side: SideLaneKind) -> Self {
        match side {
            SideLaneKind::Bulk => Self::AskBulk,
            SideLaneKind::Log => Self::AskLog,
        }
    }

    /// The signal that gives the dialler this lane's token.
    pub(super) fn token(side: SideLaneKind, token: ConnectionTag) -> Self {
        match side {
            SideLaneKind::Bulk => Self::BulkToken(token),
            SideLaneKind::Log => Self::LogToken(token),
        }
    }
}

/// The wall clocks of both ends during the hello, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Clocks {
    pub(crate) ours_ms: i64,
    pub(crate) theirs_ms: i64,
}

/// The facts from the peer's opening, used to resolve duplicate connections.
#[derive(Clone, Debug)]
pub(super) struct HelloClaim {
    pub(super) peer: PeerId,
    pub(super) version: u32,
    /// Those that both ends have.
    pub(super) capabilities: u64,
    pub(super) tag: ConnectionTag,
    pub(super) start: u64,
    pub(super) holds: Option<ConnectionTag>,
    pub(super) clocks: Clocks,
}

/// The operations that a hello needs from the connection table.
pub(super) trait ConnectionRegistry: Sync {
    /// The connection that this node holds to the peer.
    fn holds(&self, peer: &PeerId) -> Option<ConnectionTag>;
    /// Decides on a new connection, and registers it on [`ConnectionVerdict::Keep`].
    fn decide(&self, claim: &HelloClaim) -> ConnectionVerdict;
    /// Applies the peer's decision to keep the new connection.
    fn accept_verdict(&self, claim: &HelloClaim) -> ConnectionVerdict;
}

/// This node's inputs to a hello.
pub(super) struct HelloContext<'a> {
    pub(super) me: PeerId,
    pub(super) start: u64,
    pub(super) clock_ms: i64,
    pub(super) capabilities: u64,
    pub(super) key: &'a NetworkKey,
    pub(super) keyring: &'a Keyring,
    pub(super) registry: &'a dyn ConnectionRegistry,
    pub(super) admission: &'a dyn Admission,
}

/// The result of a successful hello.
#[derive(Debug)]
pub(super) struct CompletedHello {
    pub(super) claim: HelloClaim,
    pub(super) reader: MessageReader,
    pub(super) writer: MessageWriter,
}

/// Runs one end of the hello. If it fails, the connection is closed with the reason.
pub(super) async fn greet(
    party: &HelloContext<'_>,
    conn: &Connection,
    role: HelloRole,
) -> Result<CompletedHello, CloseReason> {
    let (send, recv) = match role {
        HelloRole::Dialler => conn.open_bi().await.map_err(|_| CloseReason::UnexpectedClose)?,
        HelloRole::Acceptor => conn.accept_bi().await?,
    };
    let reader = MessageReader::new(recv, OPENING_LIMIT);
    let writer = MessageWriter::new(send);
    let mut round_trip = HelloExchange { party, conn, reader, writer, has_refused: false };

    let outcome = match role {
        HelloRole::Dialler => round_trip.dial().await,
        HelloRole::Acceptor => round_trip.accept().await,
    };

    match outcome {
        Ok(claim) => {
            Ok(CompletedHello { claim, reader: round_trip.reader, writer: round_trip.writer })
        }
        Err(reason) => {
            // Before the streams are dropped, or the peer would see their reset first.
            conn.close(reason);
            Err(reason)
        }
    }
}

struct HelloExchange<'a> {
    party: &'a HelloContext<'a>,
    conn: &'a Connection,
    reader: MessageReader,
    writer: MessageWriter,
    /// True if this end has refused the peer.
    has_refused: bool,
}

impl HelloExchange<'_> {
    async fn dial(&mut self) -> Result<HelloClaim, CloseReason> {
        let (opening, newer) =
            self.party.keyring.prove(|key| self.opening(HelloRole::Dialler, key));
        self.send_message(&HelloMessage::Opening(opening, None, newer.map(|newer| newer.mac)))
            .await?;
        let (opening, verdict, _) = self.receive_opening(HelloRole::Acceptor).await?;
        self.conn.allow(FlowLimits::PROVEN);

        let claim = self.claim(&opening);
        let (verdict, ours) = match verdict {
            Some(ConnectionVerdict::Keep) => (self.party.registry.accept_verdict(&claim), None),
            Some(no) => return Err(self.on_refusal(no).await),
            None => {
                let verdict = self.party.registry.decide(&claim);
                (verdict, Some(verdict))
            }
        };
        self.enforce_verdict(verdict, &claim).await?;

        self.reader.set_limit(BODIES_LIMIT);
        self.offer_and_admit(claim.peer, ours, None).await?;
        Ok(claim)
    }

    async fn accept(&mut self) -> Result<HelloClaim, CloseReason> {
        let (opening, _, key) = self.receive_opening(HelloRole::Dialler).await?;
        self.conn.allow(FlowLimits::PROVEN);

        let claim = self.claim(&opening);
        let verdict = self.decides().then(|| self.party.registry.decide(&claim));
        self.send_message(&HelloMessage::Opening(
            self.opening(HelloRole::Acceptor, key),
            verdict,
            None,
        ))
        .await?;
        if let Some(verdict) = verdict {
            self.enforce_verdict(verdict, &claim).await?;
        }

        self.reader.set_limit(BODIES_LIMIT);
        let undecided = verdict.is_none().then_some(&claim);
        self.offer_and_admit(claim.peer, None, undecided).await?;
        Ok(claim)
    }

    /// Acts on this end's own verdict. Sends an older run of the peer proof of the newer one,
    /// because two nodes with the same key must learn of each other.
    async fn enforce_verdict(
        &mut self,
        verdict: ConnectionVerdict,
        claim: &HelloClaim,
    ) -> Result<(), CloseReason> {
        if verdict == ConnectionVerdict::Superseded {
            let proof = self.party.admission.newer_run(claim.peer);
            if !proof.is_empty() && self.send_message(&HelloMessage::NewerRun(proof)).await.is_ok()
            {
                // Closing would discard the unread proof, so let the peer close.
                let _ = timeout(PROOF_TIMEOUT, self.conn.closed()).await;
            }
        }
        check(verdict)
    }

    /// Handles the peer's refusal, and reads the proof of a newer run of this node if one follows.
    async fn on_refusal(&mut self, verdict: ConnectionVerdict) -> CloseReason {
        if verdict == ConnectionVerdict::Superseded {
            self.reader.set_limit(BODIES_LIMIT);
            let _ = timeout(PROOF_TIMEOUT, self.receive_message()).await;
        }
        check(verdict).err().unwrap_or(CloseReason::Cancelled)
    }

    /// Returns true if this end has the smaller id and so decides about duplicates.
    fn decides(&self) -> bool {
        self.party.me < self.conn.remote_id()
    }

    fn opening(&self, role: HelloRole, key: AccessKey) -> HelloOpening {
        let peer = self.conn.remote_id();
        let binding = self.conn.channel_binding(Binding::Hello);
        HelloOpening {
            version: VERSION,
            capabilities: self.party.capabilities,
            start: self.party.start,
            clock_ms: self.party.clock_ms,
            holds: self.party.registry.holds(&peer),
            mac: *self.party.key.rotated(key).mac(&binding, role, &self.party.me, &peer).as_bytes(),
        }
    }

    async fn receive_opening(
        &mut self,
        from: HelloRole,
    ) -> Result<(HelloOpening, Option<ConnectionVerdict>, AccessKey), CloseReason> {
        let HelloMessage::Opening(opening, verdict, newer) = self.receive_message().await? else {
            return Err(CloseReason::ProtocolViolation);
        };

        let peer = self.conn.remote_id();
        let binding = self.conn.channel_binding(Binding::Hello);
        let is_proved = |key| {
            let expected = self.party.key.rotated(key).mac(&binding, from, &peer, &self.party.me);
            // Compared in constant time.
            [opening.mac].into_iter().chain(newer).any(|mac| expected == mac)
        };
        let key =
            self.party.keyring.verify(peer, is_proved).ok_or(CloseReason::DifferentNetwork)?;

        tracing::debug!(peer = %peer.fmt_short(), opening.version, opening.capabilities, "hello");
        Ok((opening, verdict, key))
    }

    fn claim(&self, opening: &HelloOpening) -> HelloClaim {
        HelloClaim {
            peer: self.conn.remote_id(),
            version: opening.version,
            capabilities: opening.capabilities & self.party.capabilities,
            tag: tag_of(self.conn),
            start: opening.start,
            holds: opening.holds,
            clocks: Clocks { ours_ms: self.party.clock_ms, theirs_ms: opening.clock_ms },
        }
    }

    /// Steps 3 and 4; `undecided` is the claim that the dialler's offer still has to decide.
    async fn offer_and_admit(
        &mut self,
        peer: PeerId,
        verdict: Option<ConnectionVerdict>,
        undecided: Option<&HelloClaim>,
    ) -> Result<(), CloseReason> {
        let outcome = self.admit_each_other(peer, verdict, undecided).await;
        if !self.has_refused {
            self.party.admission.on_verdict(peer, outcome);
        }
        outcome
    }

    async fn admit_each_other(
        &mut self,
        peer: PeerId,
        verdict: Option<ConnectionVerdict>,
        undecided: Option<&HelloClaim>,
    ) -> Result<(), CloseReason> {
        let admission = self.party.admission;
        self.send_message(&HelloMessage::Offer(verdict, admission.offer(peer))).await?;
        let HelloMessage::Offer(theirs, offer) = self.receive_message().await? else {
            return Err(CloseReason::ProtocolViolation);
        };

        if let Some(claim) = undecided {
            match theirs {
                Some(ConnectionVerdict::Keep) => {
                    let verdict = self.party.registry.accept_verdict(claim);
                    self.enforce_verdict(verdict, claim).await?;
                }
                Some(no) => return Err(self.on_refusal(no).await),
                None => return Err(CloseReason::ProtocolViolation),
            }
        }

        self.send_message(&HelloMessage::Bodies(admission.bodies(peer, &offer)?)).await?;
        let bodies = match timeout(BODIES_TIMEOUT, self.receive_message()).await {
            Ok(Ok(HelloMessage::Bodies(bodies))) => bodies,
            Ok(Ok(_)) => return Err(CloseReason::ProtocolViolation),
            Ok(Err(reason)) => return Err(reason),
            Err(_) => Bytes::new(),
        };

        if let Err(reason) = admission.admit(peer, &offer, &bodies) {
            self.has_refused = true;
            self.send_message(&HelloMessage::Refused(reason.code())).await?;
            return Err(reason);
        }
        self.send_message(&HelloMessage::Admitted).await?;
        self.receive_admission().await
    }

    async fn receive_admission(&mut self) -> Result<(), CloseReason> {
        loop {
            match self.receive_message().await? {
                HelloMessage::Admitted => return Ok(()),
                HelloMessage::Refused(code) => return Err(CloseReason::from_code(code)),
                // The bodies arrived after their timeout.
                HelloMessage::Bodies(_) => {}
                HelloMessage::Opening(..) | HelloMessage::Offer(..) | HelloMessage::NewerRun(_) => {
                    return Err(CloseReason::ProtocolViolation);
                }
            }
        }
    }

    async fn send_message(&mut self, message: &HelloMessage) -> Result<(), CloseReason> {
        self.writer.send(message).await.map_err(|error| reason_of(&error))
    }

    async fn receive_message(&mut self) -> Result<HelloMessage, CloseReason> {
        loop {
            return match self.reader.next().await {
                Ok(Some(HelloMessage::NewerRun(proof))) => {
                    self.party.admission.on_newer_run(&proof);
                    Err(CloseReason::Superseded)
                }
                Ok(Some(message)) => Ok(message),
                // Skip a message of a later version. The hello timeout bounds this loop.
                Err(MessageError::Unknown) => continue,
                Ok(None) => Err(CloseReason::UnexpectedClose),
                Err(error) => Err(reason_of(&error)),
            };
        }
    }
}

fn check(verdict: ConnectionVerdict) -> Result<(), CloseReason> {
    match verdict {
        ConnectionVerdict::Keep => Ok(()),
        ConnectionVerdict::Duplicate => Err(CloseReason::Duplicate),
        ConnectionVerdict::Superseded => Err(CloseReason::Superseded),
    }
}

fn reason_of(error: &MessageError) -> CloseReason {
    match error {
        MessageError::Stream(error) => error.reason().unwrap_or(CloseReason::Cancelled),
        _ => CloseReason::ProtocolViolation,
    }
}

/// Derives the connection's id, which only its two ends know.
pub(super) fn tag_of(conn: &Connection) -> ConnectionTag {
    let binding = conn.channel_binding(Binding::Name);
    let mut tag = ConnectionTag::default();
    tag.copy_from_slice(&binding[..16]);
    tag
}

/// One of each message.
#[cfg(any(test, feature = "fuzzing"))]
pub(super) fn samples() -> Vec<HelloMessage> {
    let opening = HelloOpening {
        version: VERSION,
        capabilities: CAPABILITIES,
        start: 1_700_000_000_000_000,
        clock_ms: 1_700_000_000_000,
        holds: Some([3; 16]),
        mac: [5; 32],
    };
    let first = HelloOpening { holds: None, ..opening.clone() };
    vec![
        HelloMessage::Opening(first, None, Some([6; 32])),
        HelloMessage::Opening(opening, Some(ConnectionVerdict::Superseded), None),
        HelloMessage::Offer(Some(ConnectionVerdict::Keep), Bytes::from_static(&[1; 70])),
        HelloMessage::Offer(None, Bytes::new()),
        HelloMessage::Bodies(Bytes::from_static(&[2; 300])),
        HelloMessage::Admitted,
        HelloMessage::Refused(404),
        HelloMessage::NewerRun(Bytes::from_static(&[4; 90])),
    ]
}

#[cfg(test)]
mod tests;
