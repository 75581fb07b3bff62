//! Consumers that do as they please: they speak the protocol, but are no `Consumer`.

use tokio::time::Instant;

use super::*;
use crate::{
    id::UniqueId,
    streams::{
        producer::OnLag,
        protocol::{ConsumerMessage, From, ProducerMessage, RESPONSE_LIMIT, Subscribe, VERSION},
    },
    transport::{
        BulkSlot, CloseReason, Link, MessageReader, MessageWriter, RecvStream, StreamKind,
    },
};

struct Raw {
    _link: Link,
    slot: BulkSlot,
    writer: MessageWriter,
    reader: MessageReader,
}

impl Raw {
    /// Asks for a stream, and says what the producer answered.
    async fn send_subscribe(
        n: &[Network],
        stream: StreamId,
        consumer: u64,
        from: From,
    ) -> (Self, ProducerMessage) {
        Self::send_subscribe_in(n, stream, consumer, from, None).await
    }

    /// The same as a member of a share group.
    async fn send_subscribe_in(
        n: &[Network],
        stream: StreamId,
        consumer: u64,
        from: From,
        group: Option<UniqueId>,
    ) -> (Self, ProducerMessage) {
        let transport = &n[1].streams().0.transport;
        let link = transport.connect(n[0].local().addr()).await.unwrap();
        let slot = link.reserve_bulk();
        let (send, recv) = link.open(StreamKind::Subscribe).await.unwrap();
        let mut writer = MessageWriter::new(send);
        let mut reader = MessageReader::new(recv, RESPONSE_LIMIT);
        let request = Subscribe {
            version: VERSION,
            stream,
            fingerprint: None,
            slot: slot.id(),
            consumer,
            from,
            group,
            layout: None,
            reads_requests: true,
        };
        writer.send(&request).await.unwrap();
        let answer = soon(reader.next()).await.unwrap().unwrap();
        (Self { _link: link, slot, writer, reader }, answer)
    }

    async fn subscribe(n: &[Network], stream: StreamId, consumer: u64, from: From) -> Self {
        let (raw, answer) = Self::send_subscribe(n, stream, consumer, from).await;
        std::assert_matches!(answer, ProducerMessage::Accepted(_));
        raw
    }

    async fn join(n: &[Network], stream: StreamId, consumer: u64, group: Option<UniqueId>) -> Self {
        let (raw, answer) =
            Self::send_subscribe_in(n, stream, consumer, From::Retained, group).await;
        std::assert_matches!(answer, ProducerMessage::Accepted(_));
        raw
    }

    async fn data(&mut self) -> RecvStream {
        soon(self.slot.stream()).await.unwrap()
    }

    /// Reads all data, whatever they are, and says nothing; until the producer has had enough.
    async fn swallow(mut self) -> CloseReason {
        let mut data = self.data().await;
        tokio::spawn(async move { while let Ok(Some(_)) = data.read_chunk().await {} });
        self.ended().await
    }

    /// Runs `work`, and shows the producer meanwhile that this node is alive.
    async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            output = work => output,
            reason = self.answer_probes() => panic!("{reason:?}"),
        }
    }

    async fn ended(mut self) -> CloseReason {
        self.answer_probes().await
    }

    async fn answer_probes(&mut self) -> CloseReason {
        loop {
            match self.reader.next().await.unwrap() {
                Some(ProducerMessage::Ended { code }) => return CloseReason::from_code(code),
                Some(ProducerMessage::Probe) => {
                    self.writer.send(&ConsumerMessage::Alive).await.unwrap();
                }
                Some(
                    ProducerMessage::Closing
                    | ProducerMessage::ReportIdle
                    | ProducerMessage::Recall(_),
                ) => {}
                other => panic!("{other:?}"),
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn unacknowledging_consumer_blocks_the_producer_once() {
    holds_the_producer_once(|_| None).await;
}

#[tokio::test(start_paused = true)]
async fn unacknowledging_member_of_new_groups_blocks_the_producer_once() {
    holds_the_producer_once(|consumer| Some(UniqueId::from_u64(consumer))).await;
}

#[tokio::test(start_paused = true)]
async fn unacknowledging_sole_member_blocks_the_producer_once() {
    holds_the_producer_once(|_| Some(UniqueId::from("a group"))).await;
}

async fn holds_the_producer_once(group: impl Fn(u64) -> Option<UniqueId>) {
    let n = nodes(2).await;
    let builder = n[0].streams().producer::<String>().online_when(|c| c.minimum_of(0));
    let producer = builder.build().unwrap();
    add_reader(&n, &producer).await;
    for consumer in 0..3 {
        let raw = Raw::join(&n, *producer.stream_id(), consumer, group(consumer)).await;
        let swallowing = tokio::spawn(raw.swallow());
        let started = Instant::now();
        for _ in 0..40 {
            let sending = producer.send("7".repeat(1 << 20));
            timeout(Duration::from_secs(60), sending).await.unwrap().unwrap();
        }
        let held = started.elapsed() > Duration::from_secs(20);
        assert_eq!(held, consumer == 0, "it had another id, and is the same peer");
        if consumer == 0 {
            assert_eq!(soon(swallowing).await.unwrap(), CloseReason::TooSlow);
        } else {
            swallowing.abort();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_member_that_returns_no_items_is_cut_for_another() {
    for (drops_producer, limit) in [(false, 35), (true, 700)] {
        let n = nodes(3).await;
        let producer = n[0].streams().produce::<u64>();
        let finished = scenario::FinishedItems::default();
        finished.read(scenario::member(&n[2]));
        let raw = Raw::join(&n, *producer.stream_id(), 1, Some("workers".into())).await;
        soon(producer.when().subscribed().minimum_of(2)).await;

        scenario::send_at(&producer, 0..100, 1000).await;
        let _kept = (!drops_producer).then_some(producer);
        sleep(Duration::from_secs(25)).await;
        assert!(finished.count() < 100);
        finished.assert_each_once(100, Duration::from_secs(limit)).await;
        assert_eq!(soon(raw.ended()).await, CloseReason::TooSlow);
    }
}

#[tokio::test(start_paused = true)]
async fn acknowledging_ends_a_members_probation() {
    let n = nodes(2).await;
    let builder = n[0].streams().producer::<u64>().online_when(|c| c.minimum_of(0));
    let producer = builder.with_buffer_size(8).build().unwrap();
    let id = *producer.stream_id();
    add_reader(&n, &producer).await;
    let send = async || {
        for i in 0..20 {
            if producer.send_timeout(i, Duration::from_secs(5)).await.is_err() {
                return false;
            }
        }
        true
    };
    let group = Some(UniqueId::from("a group"));
    let mut raw = Raw::join(&n, id, 1, group).await;
    assert!(!raw.during(send()).await, "it is waited for");
    assert_eq!(timeout(Duration::from_secs(40), raw.ended()).await.unwrap(), CloseReason::TooSlow);
    let mut raw = Raw::join(&n, id, 2, group).await;
    assert!(raw.during(send()).await, "nobody waits for it");
    raw.writer.send(&ConsumerMessage::Taken(1)).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert!(!raw.during(send()).await, "it has taken something");
    // The peer is forgotten as well, whatever it comes as.
    drop(raw);
    until(|| producer.consumers().count() == 1).await;
    let mut raw = Raw::join(&n, id, 3, Some(UniqueId::from("another one"))).await;
    assert!(!raw.during(send()).await);
}

#[tokio::test(start_paused = true)]
async fn closed_producer_cuts_a_stalled_consumer() {
    for (on_lag, limit) in [(OnLag::Block, 600), (OnLag::DropOldest, 30)] {
        let n = nodes(2).await;
        let producer = n[0].streams().producer::<Vec<u8>>().on_lag(on_lag).build().unwrap();
        let raw = Raw::subscribe(&n, *producer.stream_id(), 1, From::Retained).await;
        for _ in 0..30 {
            producer.send(vec![7; 100_000]).await.unwrap();
        }
        drop(producer);
        let started = Instant::now();
        let ended = timeout(Duration::from_secs(limit + 10), raw.ended()).await;
        assert!(started.elapsed() >= Duration::from_secs(limit));
        assert_eq!(ended.expect("it is served for ever"), CloseReason::TooSlow);
    }
}

#[tokio::test(start_paused = true)]
async fn closed_producer_times_out_a_silent_consumer() {
    let n = nodes(2).await;
    let producer = n[0].streams().produce::<u64>();
    let before = n[0].running_tasks();
    let raw = Raw::subscribe(&n, *producer.stream_id(), 1, From::Retained).await;
    producer.send(1).await.unwrap();
    drop(producer);
    sleep(Duration::from_secs(700)).await;
    assert!(n[0].running_tasks() < before, "{} and {before}", n[0].running_tasks());
    drop(raw);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stops_waits_for_a_silent_consumer_for_a_second_at_most() {
    let mut n = nodes(2).await;
    let producer = n[0].streams().produce::<u64>();
    let raw = Raw::subscribe(&n, *producer.stream_id(), 1, From::Retained).await;
    producer.send(1).await.unwrap();
    let begun = Instant::now();
    n.remove(0).shutdown().await;
    assert!(begun.elapsed() <= Duration::from_secs(1), "{:?}", begun.elapsed());
    drop(raw);
}

#[tokio::test(start_paused = true)]
async fn closed_producer_still_checks_its_consumers() {
    let n = nodes(2).await;
    let paid = Tag::from("paid");
    let builder = n[0].streams().producer::<Vec<u8>>();
    let producer = builder.require(move |peer| !peer.tags().contains(&paid)).build().unwrap();
    let raw = Raw::subscribe(&n, *producer.stream_id(), 1, From::Retained).await;
    for _ in 0..30 {
        producer.send(vec![7; 100_000]).await.unwrap();
    }
    drop(producer);
    sleep(Duration::from_secs(1)).await;
    n[1].discovery().add_tags(paid);
    assert_eq!(soon(raw.ended()).await, CloseReason::NotAllowed);
}

#[tokio::test(start_paused = true)]
async fn permits_are_limited_per_peer() {
    let n = nodes(3).await;
    let producer = n[0].streams().produce::<u64>();
    let id = *producer.stream_id();
    for round in 0..3 {
        let mut raws = Vec::new();
        for consumer in 0..64 {
            raws.push(Raw::subscribe(&n, id, round * 100 + consumer, From::Retained).await);
        }
        let (_, answer) = Raw::send_subscribe(&n, id, 999, From::Retained).await;
        let ProducerMessage::Refused(refusal) = answer else { panic!("{answer:?}") };
        assert_eq!(refusal.reason(), CloseReason::NoCapacity);
        let other = n[2].streams().consume::<u64>();
        soon(other.when().subscribed()).await;
        for raw in &mut raws {
            // Its place is kept.
            raw.writer.reset(CloseReason::UnexpectedClose);
        }
        until(|| producer.consumers().count() == 1).await;
        drop(other);
        until(|| producer.consumers().count() == 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn reserved_groups_count_against_their_last_members_permits() {
    const GROUPS: u64 = 100;
    let n = nodes(3).await;
    let (sink, mut undelivered) = tokio::sync::mpsc::unbounded_channel();
    let builder = n[0].streams().producer::<u64>().with_undelivered_sink(sink);
    let builder = builder.with_resume_window(Duration::from_secs(3600));
    let producer = builder.build().unwrap();
    let id = *producer.stream_id();
    for number in 0..GROUPS {
        let mut raw = Raw::join(&n, id, number, Some(UniqueId::from_u64(number))).await;
        soon(producer.send(number)).await.unwrap();
        let sent = || producer.consumers().all(|channel| channel.stats().datums() == 1);
        until(sent).await;
        raw.writer.reset(CloseReason::UnexpectedClose);
        until(|| producer.consumers().count() == 0).await;
    }
    // The oldest have given way, each with the item that it had.
    for number in 0..GROUPS - 64 {
        assert_eq!(undelivered.try_recv(), Ok(number));
    }
    assert!(undelivered.try_recv().is_err());
    // Whose group was kept comes back to it.
    let last = Some(UniqueId::from_u64(GROUPS - 1));
    let _raw = Raw::join(&n, id, 1, last).await;
    assert!(undelivered.try_recv().is_err());
}
