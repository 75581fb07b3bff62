//! Slots: reservations, under locally chosen ids, for the streams expected on a side lane.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use tokio::sync::{Notify, oneshot};

use super::{
    close::CloseReason,
    connection::SideLaneKind,
    error::OpenError,
    lane::LaneConnection,
    link::{Link, LinkGuard},
    stream::{RecvStream, SendStream},
};
use crate::util::sync::Mutex;

/// First byte of a stream that is for a slot.
const DATA: u8 = 1;
const HEADER: usize = 9;
/// The id of a stream on a TCP lane that is served like one of the control lane. No slot has it.
pub(super) const CONTROL_SLOT: u64 = 0;
/// Maximum streams queued for one slot. Beyond it the oldest is dropped, since a peer that opens a
/// new stream has abandoned the old one.
const MAX_WAITING: usize = 4;

/// The destination of a slot's streams.
#[derive(Debug)]
pub(super) enum SlotTarget {
    /// A single unidirectional stream.
    Once(oneshot::Sender<RecvStream>),
    /// Successive bidirectional streams.
    Again(Arc<SlotQueue>),
}

/// Bidirectional streams that have arrived and are not yet accepted.
#[derive(Debug, Default)]
pub(super) struct SlotQueue {
    streams: Mutex<VecDeque<(SendStream, RecvStream)>>,
    arrived: Notify,
}

impl SlotQueue {
    fn push(&self, streams: (SendStream, RecvStream)) {
        let mut waiting = self.streams.lock();
        let oldest = if waiting.len() >= MAX_WAITING { waiting.pop_front() } else { None };
        waiting.push_back(streams);
        drop(waiting);
        self.arrived.notify_one();
        // Dropped outside the lock, because that resets the stream.
        drop(oldest);
    }

    /// Waits for the oldest queued stream. Supports a single receiver. Cancel safe.
    pub(super) async fn next(&self) -> (SendStream, RecvStream) {
        loop {
            let first = self.streams.lock().pop_front();
            match first {
                Some(streams) => return streams,
                None => self.arrived.notified().await,
            }
        }
    }
}

/// The slots of one lane.
#[derive(Debug)]
pub(super) struct Slots {
    expected: Mutex<BTreeMap<u64, SlotTarget>>,
    next: AtomicU64,
    /// The number of slots expected or in use, which determines the peer's stream limit.
    reserved: AtomicU32,
}

impl Slots {
    pub(super) fn new() -> Self {
        Self { expected: Mutex::default(), next: AtomicU64::new(1), reserved: AtomicU32::new(0) }
    }

    pub(super) fn reserved(&self) -> u32 {
        self.reserved.load(Ordering::Relaxed)
    }

    /// Fails the slots that still wait for their single stream, which a lost connection may have carried.
    pub(super) fn fail_waiting(&self) {
        self.expected.lock().retain(|_, target| matches!(target, SlotTarget::Again(_)));
    }

    /// Delivers a stream to its slot, or refuses it with `StreamNotFound`.
    pub(super) fn hand_over(
        &self,
        id: u64,
        mut arrival: SideLaneStream,
    ) -> Result<(), CloseReason> {
        let mut expected = self.expected.lock();
        match (expected.get(&id), arrival.send.take()) {
            (Some(SlotTarget::Again(waiting)), Some(send)) => {
                let waiting = waiting.clone();
                drop(expected);
                waiting.push((send, arrival.recv));
                Ok(())
            }
            (Some(SlotTarget::Once(_)), None) => {
                let slot = expected.remove(&id);
                drop(expected);
                if let Some(SlotTarget::Once(slot)) = slot {
                    // A slot that was dropped meanwhile stops the stream with it.
                    drop(slot.send(arrival.recv));
                }
                Ok(())
            }
            (_, send) => {
                drop(expected);
                arrival.send = send;
                arrival.refuse(CloseReason::StreamNotFound);
                Err(CloseReason::StreamNotFound)
            }
        }
    }
}

/// A stream that the peer has opened on a lane.
#[derive(Debug)]
pub(super) struct SideLaneStream {
    /// `None` for a unidirectional stream.
    send: Option<SendStream>,
    recv: RecvStream,
}

impl SideLaneStream {
    /// Accepts the next stream. Cancel safe.
    pub(super) async fn next(
        side: SideLaneKind,
        connection: &LaneConnection,
    ) -> Result<Self, CloseReason> {
        match side {
            SideLaneKind::Bulk => Ok(Self { send: None, recv: connection.accept_uni().await? }),
            SideLaneKind::Log => {
                let (send, recv) = connection.accept_bi().await?;
                Ok(Self { send: Some(send), recv })
            }
        }
    }

    /// Reads the slot id from the header; `None` if the header is incomplete or invalid.
    pub(super) async fn read_header(&mut self) -> Option<u64> {
        slot_of(self.recv.read_array().await?)
    }

    /// Returns `None` for a unidirectional stream.
    pub(super) fn into_halves(self) -> Option<(SendStream, RecvStream)> {
        Some((self.send?, self.recv))
    }

    pub(super) fn refuse(&mut self, reason: CloseReason) {
        if let Some(send) = &mut self.send {
            send.reset(reason);
        }
        self.recv.stop(reason);
    }
}

/// Writes the header that names the stream's slot.
pub(super) async fn write_header(send: &mut SendStream, id: u64) -> Result<(), OpenError> {
    let mut header = [DATA; HEADER];
    header[1..].copy_from_slice(&id.to_le_bytes());
    Ok(send.write_all_chunks(&mut [Bytes::copy_from_slice(&header)]).await?)
}

/// Parses the slot id from a header.
pub(super) fn slot_of([kind, id @ ..]: [u8; HEADER]) -> Option<u64> {
    (kind == DATA).then(|| u64::from_le_bytes(id))
}

/// Keeps a slot reserved while its streams are in use. Each slot lets the peer open one stream.
#[derive(Debug)]
pub(super) struct SlotReservation {
    id: u64,
    link: Link,
    side: SideLaneKind,
    hold: LinkGuard,
}

impl SlotReservation {
    pub(super) fn id(&self) -> u64 {
        self.id
    }

    pub(super) fn link(&self) -> &Link {
        &self.link
    }

    pub(super) fn hold(&self) -> &LinkGuard {
        &self.hold
    }
}

impl Drop for SlotReservation {
    fn drop(&mut self) {
        let slots = &self.link.0.side(self.side).slots;
        let slot = slots.expected.lock().remove(&self.id);
        // Dropped outside the lock, because that resets the streams still queued.
        drop(slot);
        slots.reserved.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Link {
    /// Reserves an id for streams that the peer is about to open towards us.
    pub(super) fn reserve(&self, side: SideLaneKind, slot: SlotTarget) -> SlotReservation {
        let lane = self.0.side(side);
        let id = lane.slots.next.fetch_add(1, Ordering::Relaxed);
        lane.slots.expected.lock().insert(id, slot);
        let reserved = lane.slots.reserved.fetch_add(1, Ordering::Relaxed) + 1;
        if reserved.is_power_of_two() {
            lane.allow_more();
        }
        SlotReservation { id, link: self.clone(), side, hold: self.hold() }
    }
}
