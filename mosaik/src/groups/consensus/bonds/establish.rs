//! Establishes a bond: runs the handshake as the opener or as the accepter.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    sync::{Semaphore, mpsc},
    time::{Instant, timeout},
};

use super::{
    bond::{BondEvent, BondHandle, BondState},
    group::BondGroup,
    handshake::{
        Claim, Greeting, HandshakeSide, Hello, Mismatch, Proofs, RotationProof, read, read_claim,
    },
    peer::SharedPeerState,
    protocol::{BondMessage, MESSAGE_LIMIT, PROTOCOL, VERSION},
    registry::{BondNumber, BondRegistryState},
    requests,
    stream::{BondStream, reason_of},
    traffic::Traffic,
};
use crate::{
    groups::{
        compat::FeatureLevel,
        replica::format::{Format, FormatClaim, FormatRefusal, MAX_FORMAT_BYTES, MemberFormats},
        types::ids::MemberId,
    },
    id::{PeerId, UniqueId},
    schema,
    transport::{
        AccessKey, CloseReason, Link, LogSlot, MessageReader, MessageWriter, OpenError, RecvStream,
        SendStream, StreamKind, log_version_refusal,
    },
};

/// The timeout for validating a peer's tickets, in addition to that of the handshake step. Beyond
/// it the bond is refused, and the dialer retries.
const TICKET_CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// The most messages queued for the stream of a bond. Beyond it notices are dropped, and a new
/// status or identity ends the bond.
const QUEUE: usize = 256;
/// The most characters that are shown of a verdict on a format; the rest is cut.
const VERDICT_CHARS: usize = 1000;

/// Both directions of a bond's stream during the handshake.
struct BondHandshake {
    link: Link,
    reader: MessageReader,
    writer: MessageWriter,
    /// The timeout for one step of the handshake.
    step: Duration,
    started: Instant,
    /// True if this side has refused a peer that only reads, or that lacks a ticket which it
    /// requires itself.
    has_refused_outsider: bool,
}

/// This node's `Hello`, with the bond number and the log slot that are reserved for it.
struct LocalBondHello {
    hello: Hello,
    number: BondNumber,
    log_slot: LogSlot,
    version: u64,
    traffic: Arc<Traffic>,
    peer: Arc<SharedPeerState>,
}

/// A bond whose handshake is complete, and whose stream is not served yet.
struct EstablishedBond {
    bond: BondHandle,
    frames: mpsc::Receiver<Bytes>,
    log_slot: LogSlot,
    version: u64,
}

impl LocalBondHello {
    fn new(group: &Arc<BondGroup>, link: &Link, key: AccessKey) -> Self {
        let me = group.me();
        let number = group.shared.number(link.peer(), Arc::downgrade(group));
        let log_slot = link.reserve_log();

        let uses_previous_key = group.keyring.previous() == Some(key);
        let hello = Hello {
            dry_runs: Some(group.dry_runs.clone()),
            sets: group.formats.as_ref().map(|formats| formats.declared.own.sets_digest()),
            formats: group.formats.as_ref().map(|formats| formats.claim()),
            clock_ms: Some(group.shared.clock_ms()),
            level: Some(FeatureLevel::CURRENT),
            newer_key: if uses_previous_key { group.keyring.fingerprint(&group.id) } else { None },
            session: me.session,
            observer: me.observer,
            agreement: group.agreement.clone(),
            number: number.get(),
            log_slot: log_slot.id(),
            status: me.status.to_vec(),
            testimony: group.witness.as_ref().map(|witness| witness.testify(&link.peer())),
        };
        let traffic = group.traffic.clone();
        Self {
            hello,
            number,
            log_slot,
            version: me.version,
            traffic,
            peer: group.shared.peer(link.peer()),
        }
    }

    /// Builds the bond from the `Hello` of both sides.
    fn into_bond(
        self,
        BondHandshake { link, started, .. }: &BondHandshake,
        theirs: Hello,
        opener: PeerId,
        id: UniqueId,
    ) -> EstablishedBond {
        self.peer.record_response(theirs.clock_ms, *started);

        let (queue, frames) = mpsc::channel(QUEUE);
        let state = Arc::new(BondState {
            id,
            link: link.clone(),
            shared: self.peer,
            traffic: self.traffic,
            opener,
            _number: self.number,
            their_number: theirs.number,
            their_log_slot: theirs.log_slot,
            queue,
            permits: Semaphore::new(requests::PERMITS),
            violation: std::sync::Once::new(),
            snapshot: Default::default(),
            ended: Default::default(),
            reason: Default::default(),
        });

        let member = MemberId::new(&link.peer(), theirs.session);
        let bond = BondHandle::new(member, theirs.observer, theirs.status.into(), state);
        EstablishedBond { bond, frames, log_slot: self.log_slot, version: self.version }
    }
}

/// Returns true if the peer has the group's tickets; `None` if that is not known in time. Each side of
/// a handshake checks the other.
async fn check_tickets(group: &BondGroup, link: &Link) -> Option<bool> {
    timeout(TICKET_CHECK_TIMEOUT, (group.check_tickets)(link.peer())).await.ok()
}

/// An older protocol frames its messages differently, so the version is taken from the hello.
fn has_older_protocol(link: &Link) -> bool {
    link.version() < u32::from(VERSION)
}

/// Replaces the control characters of a verdict on a format, and cuts it to [`VERDICT_CHARS`].
fn printable_verdict(verdict: &str) -> String {
    verdict.replace(char::is_control, " ").chars().take(VERDICT_CHARS).collect()
}

/// Establishes a bond with the peer of `link`. Fails with `NotAllowed` if this node has refused an
/// outsider, which says nothing about this node's place in the group.
pub(super) async fn open(group: &Arc<BondGroup>, link: Link) -> Result<BondStream, CloseReason> {
    if has_older_protocol(&link) {
        let mismatch = Mismatch::new(Mismatch::PROTOCOL, VERSION, link.version());
        group.differs(link.peer(), mismatch, None).await;
        return Err(CloseReason::UnsupportedVersion);
    }

    let _opening = group.opening(link.peer());
    let opened = link.open(StreamKind::Bond).await;
    let (send, recv) = opened.map_err(|error| match error {
        OpenError::NoCapacity => CloseReason::NoCapacity,
        OpenError::Lost(_) | OpenError::NoLane(_) => CloseReason::UnexpectedClose,
    })?;

    let mut handshake = BondHandshake::new(link, send, recv, group.shared.handshake_timeout);
    let established = handshake.open(group).await;
    if let Err(reason) = &established {
        log_version_refusal(&handshake.link, *reason, PROTOCOL, VERSION);
    }

    let has_refused_outsider = handshake.has_refused_outsider;
    let ended = handshake.end(group, established);
    ended.map_err(|reason| if has_refused_outsider { CloseReason::NotAllowed } else { reason })
}

/// Accepts a peer's handshake, and serves the bond until it ends.
pub(super) async fn accept(
    shared: Weak<BondRegistryState>,
    link: Link,
    send: SendStream,
    recv: RecvStream,
) {
    let Some(step) = shared.upgrade().map(|shared| shared.handshake_timeout) else { return };
    let mut handshake = BondHandshake::new(link, send, recv, step);
    if has_older_protocol(&handshake.link) {
        return handshake.refuse(CloseReason::UnsupportedVersion);
    }

    let claim = handshake.next(step).await.and_then(|claim| read_claim(&claim));
    let found = claim.and_then(|claim| {
        let group = shared.upgrade().and_then(|shared| shared.group(&claim.group));
        Ok((claim, group.ok_or(CloseReason::GroupRefused)?))
    });
    drop(shared);

    match found {
        Ok((claim, group)) => {
            let established = Box::pin(handshake.accept(&group, &claim)).await;
            if let Ok(session) = handshake.end(&group, established) {
                drop(group);
                session.run().await;
            }
        }
        Err(reason) => handshake.refuse(reason),
    }
}

impl BondHandshake {
    fn new(link: Link, send: SendStream, recv: RecvStream, step: Duration) -> Self {
        let reader = MessageReader::new(recv, MESSAGE_LIMIT);
        Self {
            link,
            reader,
            writer: MessageWriter::new(send),
            step,
            started: Instant::now(),
            has_refused_outsider: false,
        }
    }

    async fn open(&mut self, group: &Arc<BondGroup>) -> Result<EstablishedBond, CloseReason> {
        let peer = self.link.peer();
        let link = self.link.clone();
        let proofs =
            |key: AccessKey| Proofs::new(&key.or(group.secret), group.id, &link, group.local, peer);
        let (proof, newer_proof) = group.keyring.prove(|key| proofs(key).of(HandshakeSide::Opener));
        let rotation_proof = match group.keyring.fingerprint(&group.id) {
            Some(current) if !group.me().observer => Some(RotationProof {
                original: proofs(AccessKey::Original).of_rotation().into(),
                current,
            }),
            _ => None,
        };
        self.send(&Claim { version: VERSION, group: group.id, proof, newer_proof, rotation_proof })
            .await?;

        let greeting: Greeting = read(&self.next(self.step + TICKET_CHECK_TIMEOUT).await?)?;
        let is_proved = |key| proofs(key).verify(HandshakeSide::Accepter, greeting.proof);
        let key = group.keyring.verify(peer, is_proved).ok_or(CloseReason::GroupRefused)?;
        let proofs = proofs(key);

        let has_tickets = check_tickets(group, &self.link).await;
        if has_tickets != Some(true) {
            let Hello { observer, agreement, .. } = &greeting.hello;
            self.has_refused_outsider = *observer
                || has_tickets.is_some() && agreement.validators == group.agreement.validators;
            return Err(CloseReason::GroupRefused);
        }

        // Checked before the peer counts the bond as established.
        if !group.has_capacity(&peer, greeting.hello.observer) {
            return Err(CloseReason::NoCapacity);
        }

        let ours = LocalBondHello::new(group, &self.link, key);
        self.send(&ours.hello).await?;
        if let Err(reason) =
            self.compare(group, HandshakeSide::Opener, &ours.hello, &greeting.hello).await
        {
            // The `Hello` must arrive, so that the peer detects the mismatch too.
            self.writer.finish();
            let _ = self.next(self.step).await;
            return Err(reason);
        }

        let last = self.next(self.step).await;
        if last == Err(CloseReason::NoCapacity) {
            // Fails only if the worker has ended.
            let _ = group.events.send(Box::new(BondEvent::NoCapacity(peer))).await;
        }
        if read::<BondMessage>(&last?)? != BondMessage::Welcome {
            return Err(CloseReason::ProtocolViolation);
        }

        let id = proofs.bond_id(ours.hello.number, greeting.hello.number);
        let established = ours.into_bond(self, greeting.hello, group.local, id);
        group.join(&established.bond, established.version).await?;
        Ok(established)
    }

    async fn accept(
        &mut self,
        group: &Arc<BondGroup>,
        claim: &Claim,
    ) -> Result<EstablishedBond, CloseReason> {
        let peer = self.link.peer();
        let proofs = |key: AccessKey| {
            Proofs::new(&key.or(group.secret), group.id, &self.link, peer, group.local)
        };
        let is_proved = |key| {
            [claim.proof]
                .into_iter()
                .chain(claim.newer_proof)
                .any(|proof| proofs(key).verify(HandshakeSide::Opener, proof))
        };
        let Some(key) = group.keyring.verify(peer, is_proved) else {
            let expected = proofs(AccessKey::Original).of_rotation();
            let mut rotated_key = None;
            if let Some(proof) = claim.rotation_proof
                && expected == proof.original
                && check_tickets(group, &self.link).await == Some(true)
            {
                rotated_key = Some(proof.current);
            }

            // If the worker is busy, it learns of the next attempt.
            let _ = group.events.try_send(Box::new(BondEvent::OtherKey { peer, rotated_key }));
            return Err(CloseReason::GroupRefused);
        };
        let proofs = proofs(key);

        if group.prefers_own(&peer) {
            return Err(CloseReason::AlreadyBonded);
        }
        if check_tickets(group, &self.link).await != Some(true) {
            return Err(CloseReason::GroupRefused);
        }

        let ours = LocalBondHello::new(group, &self.link, key);
        let proof = proofs.of(HandshakeSide::Accepter);
        let greeting = Greeting { proof, hello: ours.hello.clone() };
        self.send(&greeting).await?;
        let theirs: Hello = read(&self.next(self.step + TICKET_CHECK_TIMEOUT).await?)?;
        self.compare(group, HandshakeSide::Accepter, &ours.hello, &theirs).await?;

        let id = proofs.bond_id(theirs.number, ours.hello.number);
        let established = ours.into_bond(self, theirs, peer, id);
        // Queued before the bond is published, so that it is the first message.
        let sent = established.bond.state().send(&BondMessage::Welcome);
        sent.map_err(|_| CloseReason::UnexpectedClose)?;
        group.join(&established.bond, established.version).await?;
        Ok(established)
    }

    /// Refuses the bond if the configurations differ, this member's disk was rolled back, or both sides
    /// are observers.
    async fn compare(
        &mut self,
        group: &BondGroup,
        side: HandshakeSide,
        ours: &Hello,
        theirs: &Hello,
    ) -> Result<(), CloseReason> {
        // Sending fails only if the worker has ended.
        let newer_key = if ours.newer_key.is_none() { theirs.newer_key } else { None };
        if let Some(key) = newer_key {
            let _ = group.events.send(Box::new(BondEvent::NewerKey(key))).await;
        }

        let mismatch = Box::pin(self.find_mismatch(group, side, ours, theirs)).await?;
        if let Some(mismatch) = mismatch {
            group.differs(self.link.peer(), mismatch, Some(theirs.status.clone().into())).await;
            return Err(CloseReason::GroupMismatch);
        }
        if let (Some(witness), Some(testimony)) = (&group.witness, &theirs.testimony)
            && !witness.accepts(ours.session, testimony)
        {
            return Err(CloseReason::Cancelled);
        }
        if ours.observer && theirs.observer {
            // Observers never replicate from each other.
            return Err(CloseReason::GroupRefused);
        }

        if newer_key.is_some() && !theirs.observer {
            let _ = group.events.send(Box::new(BondEvent::WriterWithBothKeys)).await;
        }
        Ok(())
    }

    async fn find_mismatch(
        &mut self,
        group: &BondGroup,
        side: HandshakeSide,
        ours: &Hello,
        theirs: &Hello,
    ) -> Result<Option<Mismatch>, CloseReason> {
        let mut mismatch = ours.differs_from(theirs);
        let is_unexplained = mismatch.as_ref().is_some_and(|found| found.field == Mismatch::SCHEMA);
        let has_other_sets = theirs.sets != ours.sets;

        if let (Some(formats), Some(ours), Some(theirs)) =
            (&group.formats, ours.formats, theirs.formats)
            && mismatch.as_ref().is_none_or(Mismatch::is_of_format)
        {
            let mut verdict = self.compare_formats(formats, side, ours, theirs).await?;
            if has_other_sets && ours.own == theirs.own {
                verdict = verdict.and(self.compare_sets(&formats.declared.own, side).await?);
            }
            let Err(detail) = verdict else {
                return Ok(None);
            };
            let of_formats = Mismatch::new(Mismatch::SCHEMA, ours.own, theirs.own);
            mismatch.get_or_insert(of_formats).detail = detail;
        }

        let Some(mut mismatch) = mismatch else { return Ok(None) };
        if is_unexplained && mismatch.detail.is_none() {
            let types = (group.types)();
            if let Ok(theirs) = self.exchange(side, &types).await {
                mismatch.explain(&types, &theirs);
            }
        }
        Ok(Some(mismatch))
    }

    /// Exchanges the formats and the verdicts on them. The inner error may name the difference.
    async fn compare_formats(
        &mut self,
        formats: &MemberFormats,
        side: HandshakeSide,
        ours: FormatClaim,
        theirs: FormatClaim,
    ) -> Result<Result<(), Option<String>>, CloseReason> {
        if ours.ids().chain(theirs.ids()).all(|id| id == ours.own) {
            return Ok(Ok(()));
        }

        let mut offer = [None, None, None];
        for (slot, format) in offer.iter_mut().zip(formats.offer()) {
            *slot = Some(format.encode());
        }
        self.reader.set_limit(offer.len() * MAX_FORMAT_BYTES + MESSAGE_LIMIT);
        let offer = self.exchange(side, &offer).await?;
        self.reader.set_limit(MESSAGE_LIMIT);
        let offer = offer.iter().flatten().map(|bytes| Format::decode(bytes));
        formats.learn(offer.collect::<Option<_>>().ok_or(CloseReason::ProtocolViolation)?);

        let refusal = formats.check(&theirs).err();
        let describe =
            |ours, theirs| refusal.as_ref().map(|refusal| refusal.describe(ours, theirs));
        let there = self.exchange(side, &describe("there", "here")).await?;
        let here = describe("here", "there");

        // A node without a log must hold the other's. Otherwise one side is enough.
        let detail = match (ours.log, theirs.log) {
            (None, Some(_)) => here,
            (Some(_), None) => there,
            _ => here.zip(there).map(|(here, there)| here.or(there)),
        };
        match detail {
            Some(detail) => Ok(Err(detail.as_deref().map(printable_verdict))),
            None => Ok(Ok(())),
        }
    }

    /// Like [`Self::compare_formats`], for two formats of one id.
    async fn compare_sets(
        &mut self,
        ours: &Format,
        side: HandshakeSide,
    ) -> Result<Result<(), Option<String>>, CloseReason> {
        self.reader.set_limit(MAX_FORMAT_BYTES + MESSAGE_LIMIT);
        let theirs = self.exchange(side, &ours.encode()).await?;
        self.reader.set_limit(MESSAGE_LIMIT);
        let theirs = Format::decode(&theirs).filter(|format| format.id() == ours.id());
        let theirs = theirs.ok_or(CloseReason::ProtocolViolation)?;

        let read = ours.check_sets(&theirs).map_err(FormatRefusal::Unreadable);
        let written = theirs.check_sets(ours).map_err(FormatRefusal::Unwritable);
        Ok(read.and(written).map_err(|refusal| refusal.describe("here", "there")))
    }

    /// Sends this side's message and returns the peer's. The opener sends only if the accepter has.
    async fn exchange<T: Serialize + DeserializeOwned>(
        &mut self,
        side: HandshakeSide,
        ours: &T,
    ) -> Result<T, CloseReason> {
        if side == HandshakeSide::Accepter {
            self.send(ours).await?;
        }
        let theirs = read(&self.next(self.step).await?)?;
        if side == HandshakeSide::Opener {
            self.send(ours).await?;
        }
        Ok(theirs)
    }

    async fn send<T: Serialize>(&mut self, message: &T) -> Result<(), CloseReason> {
        let body = schema::encode(message).map_err(|_| CloseReason::Cancelled)?;
        match timeout(self.step, self.writer.send_bytes(body)).await {
            Ok(sent) => sent.map_err(|error| reason_of(&error)),
            Err(_) => Err(CloseReason::Timeout),
        }
    }

    async fn next(&mut self, limit: Duration) -> Result<Bytes, CloseReason> {
        match timeout(limit, self.reader.next_bytes()).await {
            Ok(Ok(Some(message))) => Ok(message),
            Ok(Ok(None)) => Err(CloseReason::UnexpectedClose),
            Ok(Err(error)) => Err(reason_of(&error)),
            Err(_) => Err(CloseReason::Timeout),
        }
    }

    fn refuse(&mut self, reason: CloseReason) {
        self.writer.reset(reason);
        self.reader.stop(reason);
    }

    fn end(
        mut self,
        group: &Arc<BondGroup>,
        established: Result<EstablishedBond, CloseReason>,
    ) -> Result<BondStream, CloseReason> {
        match established {
            Ok(EstablishedBond { bond, frames, log_slot, .. }) => {
                let Self { reader, writer, .. } = self;
                Ok(BondStream { group: group.clone(), bond, reader, writer, frames, log_slot })
            }
            Err(reason) => {
                self.refuse(reason);
                Err(reason)
            }
        }
    }
}
