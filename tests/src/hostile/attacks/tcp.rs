//! Misuse of the TCP port, of the lanes on it, and of kept streams.

use std::time::Duration;

use futures::future::join_all;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{sleep, timeout},
};

use super::{
    Aim, garbage,
    producers::{UNREAD, accept_subscription},
    stream_id,
    streams::{header, subscribe},
};
use crate::hostile::{
    peer::{Attacker, Session, noise, read_message, write_message},
    tcp::{
        BIDIRECTIONAL, RECORD_BYTES, TcpLane, UNIDIRECTIONAL, connect, integer, parameters,
        stream_frame, with_length,
    },
    wire::{self, Answer, Asked, Signal},
};

/// The time for the node to react, after which an attacker begins again.
const REACTION: Duration = Duration::from_millis(200);
/// Each lane, and the direction of its streams.
const LANES: [(&[u8], u64); 2] = [(wire::BULK, UNIDIRECTIONAL), (wire::LOG, BIDIRECTIONAL)];
/// A slot that the node has not reserved. The id 0 would mean the control lane.
const NO_SLOT: u64 = u64::MAX;
/// The streams that a node's QMux allows at first.
const STREAM_LIMIT: u64 = 1 << 17;
/// The streams that one record of a flood opens.
const STREAMS_PER_RECORD: u64 = 100;

/// Repeats `once` as a peer that announces TCP lanes and these streams, with a new session each time.
async fn admitted(
    aim: &Aim<'_>,
    streams: &[&str],
    mut once: impl AsyncFnMut(&Attacker, Session, u64) -> anyhow::Result<()>,
) -> u64 {
    let Ok(mut attacker) = aim.attacker().await else { return 0 };
    attacker.capabilities = wire::KEPT_CALLS_AND_TCP_LANES;
    attacker.streams = streams.iter().copied().map(stream_id).collect();

    let mut begun = 0;
    aim.again(async |round| {
        let session = attacker.enter().await?;
        begun += 1;
        once(&attacker, session, round).await
    })
    .await;
    begun
}

pub(super) async fn tls_garbage(aim: &Aim<'_>) -> u64 {
    aim.again(async |round| {
        // Nothing, the header of a handshake record, and that of a record beyond the limit of TLS.
        let start: &[u8] =
            [&b""[..], b"\x16\x03\x01\x07\xd0", b"\x16\x03\x01\xff\xff"][round as usize % 3];
        let mut socket = connect(&aim.victim.address).await?;
        socket.write_all(&[start, &noise(2000)].concat()).await?;

        socket.shutdown().await?;
        socket.read_to_end(&mut Vec::new()).await?;
        Ok(())
    })
    .await
}

pub(super) async fn silence(aim: &Aim<'_>) -> u64 {
    let silences = (0..100).map(|_| {
        aim.again(async |_| {
            let _ = connect(&aim.victim.address).await?.read_u8().await;
            // Without a pause, refused connections would use up the machine's ports.
            sleep(REACTION).await;
            Ok(())
        })
    });
    join_all(silences).await.into_iter().sum()
}

pub(super) async fn wrong_token(aim: &Aim<'_>) -> u64 {
    aim.alone(async |attacker, round| {
        let (alpn, _) = LANES[round as usize % 2];
        let token_and_record = [noise(16), with_length(&parameters())].concat();
        TcpLane::dial(attacker, alpn, &token_and_record).await?.closed().await;
        Ok(())
    })
    .await
}

pub(super) async fn record_garbage(aim: &Aim<'_>) -> u64 {
    admitted(aim, &[], async |attacker, mut session, round| {
        let (alpn, _) = LANES[round as usize % 2];
        let mut lane = TcpLane::open(attacker, &mut session, alpn).await?;

        let bytes = match round % 7 {
            0 => with_length(&[0; RECORD_BYTES + 1]),
            1 => vec![0xff; 64],
            2 => with_length(&noise(2000)),
            // A frame of no known type, and one that is longer than its record.
            3 => with_length(&integer(0x3fff)),
            4 => with_length(&stream_frame(BIDIRECTIONAL, 0, &[0; 100])[..50]),
            5 => with_length(&parameters()),
            _ => with_length(&stream_frame(UNIDIRECTIONAL, 1 << 59, &[0])),
        };
        lane.write(&bytes).await?;
        Ok(timeout(REACTION, lane.closed()).await?)
    })
    .await
}

/// Returns the frames that open the streams of one round, each with the same first bytes and no end.
fn new_streams(direction: u64, round: u64, start: &[u8]) -> Vec<u8> {
    let indices = round * STREAMS_PER_RECORD..(round + 1) * STREAMS_PER_RECORD;
    indices.flat_map(|index| stream_frame(direction, index, start)).collect()
}

/// No stream is ever finished or reset, not even after the node has stopped it.
pub(super) async fn stream_flood(aim: &Aim<'_>, number: usize) -> u64 {
    let (alpn, direction) = LANES[number % 2];
    let start = [&header(NO_SLOT)[..], &header(NO_SLOT), &[0xff; 9], &[]][number % 4].to_vec();

    admitted(aim, &[], async |attacker, mut session, _| {
        let mut lane = TcpLane::open(attacker, &mut session, alpn).await?.drained();
        for round in 0.. {
            lane.send(&new_streams(direction, round, &start)).await?;
        }
        Ok(())
    })
    .await
}

/// A lower id may still be used later, so the node might remember each.
pub(super) async fn skipped_streams(aim: &Aim<'_>) -> u64 {
    admitted(aim, &[], async |attacker, mut session, _| {
        let mut lanes = Vec::new();
        for (alpn, direction) in LANES {
            let mut lane = TcpLane::open(attacker, &mut session, alpn).await?;
            lane.send(&stream_frame(direction, STREAM_LIMIT - 1, &header(NO_SLOT))).await?;
            lanes.push(lane.closed());
        }

        join_all(lanes).await;
        Ok(())
    })
    .await
}

pub(super) async fn wrong_direction(aim: &Aim<'_>) -> u64 {
    admitted(aim, &[], async |attacker, mut session, round| {
        let (alpn, direction) = LANES[round as usize % 2];
        let mut lane = TcpLane::open(attacker, &mut session, alpn).await?;
        lane.send(&new_streams(direction ^ UNIDIRECTIONAL, 0, &header(1))).await?;
        Ok(timeout(REACTION, lane.closed()).await?)
    })
    .await
}

/// Produces for the consumer that never reads, in records that take far more memory than their data.
pub(super) async fn wasteful_records(aim: &Aim<'_>, number: usize) -> u64 {
    let item = stream_frame(UNIDIRECTIONAL, 0, &[1, 5]);
    let frames = match number % 2 {
        0 => item.repeat(RECORD_BYTES / item.len()),
        // A byte of zero is a frame of padding.
        _ => [&item[..], &vec![0; RECORD_BYTES - item.len()]].concat(),
    };

    admitted(aim, &[UNREAD], async |attacker, mut session, _| {
        let mut lane = TcpLane::open(attacker, &mut session, wire::BULK).await?.drained();
        let (mut send, mut recv) = accept_subscription(&session.conn).await?;
        let asked: Asked = read_message(&mut recv).await?;
        lane.send(&stream_frame(UNIDIRECTIONAL, 0, &header(asked.slot))).await?;
        write_message(&mut send, &Answer::Accepted { epoch: 1, next: 0 }).await?;

        loop {
            lane.send(&frames).await?;
        }
    })
    .await
}

/// The subscriptions fill the socket, and the node owes a frame for each stream that it refuses.
pub(super) async fn never_reads(aim: &Aim<'_>, number: usize) -> u64 {
    let pause = if number.is_multiple_of(2) { Duration::ZERO } else { REACTION };

    admitted(aim, &[], async |attacker, mut session, _| {
        let mut lane = TcpLane::open(attacker, &mut session, wire::BULK).await?;
        let mut held = Vec::new();
        for slot in 0..20 {
            held.push(subscribe(aim, &session, slot).await?);
        }

        for round in 0.. {
            lane.send(&new_streams(UNIDIRECTIONAL, round, &header(NO_SLOT))).await?;
            sleep(pause).await;
        }
        Ok(())
    })
    .await
}

/// Acknowledges nothing, so the node keeps all that it has sent, and writes it again to each new socket.
pub(super) async fn resumptions(aim: &Aim<'_>) -> u64 {
    admitted(aim, &[], async |attacker, mut session, _| {
        let token = session.request_token(wire::BULK).await?;
        let _first = TcpLane::open_with(attacker, &mut session, wire::BULK, token).await?.drained();
        let mut held = Vec::new();
        for slot in 0..20 {
            held.push(subscribe(aim, &session, slot).await?);
        }

        for _ in 0..10 {
            for offset in [u64::MAX, 1 << 40, 0] {
                let start = [&token[..], &offset.to_be_bytes()].concat();
                let lane = TcpLane::dial(attacker, wire::BULK, &start).await?;
                let _ = timeout(REACTION, lane.closed()).await;
            }

            session
                .signal(&Signal::TcpReport { token, sent: u64::MAX, received: u64::MAX })
                .await?;
            session.signal(&Signal::TcpLost(token)).await?;
        }
        Ok(())
    })
    .await
}

/// Of 200 streams, every second one stays idle, which is beyond the quota of 32.
pub(super) async fn kept_garbage(aim: &Aim<'_>) -> u64 {
    admitted(aim, &[], async |attacker, mut session, _| {
        let mut lane = TcpLane::open(attacker, &mut session, wire::LOG).await?.drained();
        let mut held = Vec::new();
        for index in 0..100 {
            let calls = if index % 2 == 0 { garbage(index / 2).repeat(2) } else { Vec::new() };
            let start = [&header(0)[..], &[wire::KEPT_CALLS], &calls].concat();
            lane.send(&stream_frame(BIDIRECTIONAL, index, &start)).await?;

            let (mut send, recv) = session.open(wire::KEPT_CALLS).await?;
            let _ = send.write_all(&calls).await;
            held.push((send, recv));
        }

        sleep(REACTION).await;
        Ok(())
    })
    .await
}
