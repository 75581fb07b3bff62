//! Hostile producers.

use std::time::Duration;

use futures::{StreamExt, stream::FuturesUnordered};
use iroh::endpoint::{Connection, RecvStream, SendStream};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{Aim, garbage, stream_id, streams::header};
use crate::hostile::{
    peer::{Attacker, noise, read_message, write_message},
    wire::{self, Answer, Asked},
};

/// The streams that the attackers advertise: one whose consumer reads, and one whose consumer never
/// does.
const READ: &str = "open";
pub(super) const UNREAD: &str = "unread";
/// The time before the end of the attack at which partial items are aborted.
pub(super) const BROKEN_OFF: Duration = Duration::from_millis(1200);

/// Returns a peer that advertises both streams.
async fn producer(aim: &Aim<'_>) -> anyhow::Result<Attacker> {
    let mut attacker = aim.attacker().await?;
    attacker.streams = [READ, UNREAD].map(stream_id).into();
    Ok(attacker)
}

/// Waits for the next subscription; syncs and gossip never get an answer.
pub(super) async fn accept_subscription(
    conn: &Connection,
) -> anyhow::Result<(SendStream, RecvStream)> {
    let mut held = Vec::new();
    loop {
        let (send, mut recv) = conn.accept_bi().await?;
        let mut kind = [0];
        recv.read_exact(&mut kind).await?;
        if kind[0] == wire::SUBSCRIBE {
            return Ok((send, recv));
        }
        held.push((send, recv));
    }
}

/// Sends invalid data to every subscriber.
pub(super) async fn lying_producer(aim: &Aim<'_>, number: usize) -> u64 {
    let Ok(attacker) = producer(aim).await else { return 0 };
    let mut sent = 0;
    aim.again(async |_| {
        let mut session = attacker.enter().await?;
        let bulk = attacker.bulk(&mut session).await?;
        loop {
            let (send, recv) = accept_subscription(&session.conn).await?;
            sent += 1;
            // The node may have had enough.
            sent += lie_to(aim, &bulk, send, recv, number).await.unwrap_or(0);
        }
    })
    .await;
    sent
}

/// Sends every subscriber an item of the maximum size without its last byte, and aborts it at the
/// end of the attack.
pub(super) async fn begun_datums(aim: &Aim<'_>) -> u64 {
    let Ok(attacker) = producer(aim).await else { return 0 };
    let mut begun = 0;
    aim.again(async |_| {
        let mut session = attacker.enter().await?;
        let bulk = attacker.bulk(&mut session).await?;
        let mut sending = FuturesUnordered::new();
        loop {
            tokio::select! {
                subscribed = accept_subscription(&session.conn) => {
                    let (send, recv) = subscribed?;
                    begun += 1;
                    sending.push(lie_to(aim, &bulk, send, recv, 1));
                }
                // The node has had enough of it.
                Some(_) = sending.next() => {}
            }
        }
    })
    .await;
    begun
}

/// Serves one subscription; returns the number of bytes that the node accepted.
async fn lie_to(
    aim: &Aim<'_>,
    bulk: &Connection,
    mut send: SendStream,
    mut recv: RecvStream,
    number: usize,
) -> anyhow::Result<u64> {
    let asked: Asked = read_message(&mut recv).await?;
    let mut data = bulk.open_uni().await?;
    data.write_all(&header(asked.slot)).await?;
    write_message(&mut send, &Answer::Accepted { epoch: 1, next: 0 }).await?;
    let mut sent = 0;
    match number % 4 {
        // Ten times the window, one number after the other.
        0 => {
            let numbers = [1, 5].repeat(50_000);
            while sent < 12_500_000 && !aim.is_over() {
                let writing = data.write_all(&numbers);
                // The node's reader that never reads takes a window, and not a byte more.
                let limit = if asked.stream == stream_id(UNREAD) { 1 } else { 5 };
                let until = Instant::now() + Duration::from_secs(limit);
                timeout_at(until.min(aim.until), writing).await??;
                sent += numbers.len() as u64;
            }
        }
        1 => sent = begin(aim, &mut data).await?,
        // An oversized frame; then enough undecodable items to end the subscription.
        2 => data.write_all(&wire::length(1 << 40)).await?,
        _ => data.write_all(&[wire::length(20), vec![0xff; 20]].concat().repeat(16)).await?,
    }
    // An answer that nobody asked for.
    send.write_all(&garbage(number as u64)).await?;
    Ok(sent)
}

/// Sends an item of the maximum size without its last byte.
async fn begin(aim: &Aim<'_>, data: &mut SendStream) -> anyhow::Result<u64> {
    let broken_off = aim.until - BROKEN_OFF;
    let mut sent = 0;
    let sending = async {
        data.write_all(&wire::length(16 * 1024 * 1024)).await?;
        let part = noise(256 * 1024);
        for number in 1..=64 {
            let part = if number < 64 { &part[..] } else { &part[1..] };
            data.write_all(part).await?;
            sent += part.len() as u64;
        }
        data.stopped().await?;
        anyhow::Ok(())
    };
    if let Ok(ended) = timeout_at(broken_off, sending).await {
        ended?;
    }
    data.finish()?;
    sleep_until(aim.until).await;
    Ok(sent)
}
