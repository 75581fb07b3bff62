//! Peers that do as they please: whatever they send, their bond ends and nothing else.

use super::{
    super::{establish, handshake::Proofs, protocol::VERSION, stream::BondStream},
    *,
};
use crate::{
    groups::consensus::bonds::protocol::{RequestHeader, RequestKind, encode},
    schema,
    transport::{MessageReader, MessageWriter, RequestError, StreamKind},
};

/// A bond of the first node that is not served there, to a second node that is honest, which has
/// an honest bond with a third one.
struct Raw {
    nodes: Vec<Node>,
    a: Member,
    b: Member,
    _c: Member,
    session: BondStream,
}

async fn raw() -> Raw {
    let nodes = nodes(&net(1), 3);
    let (a, mut b, mut c) =
        (nodes[0].join(spec(1)), nodes[1].join(spec(2)), nodes[2].join(spec(3)));
    b.set_peers(&[c.id]);
    b.up().await;
    c.up().await;
    let link = nodes[0].link(&nodes[1]).await;
    let session = soon(establish::open(a.bonds.group(), link)).await.unwrap();
    b.up().await;
    Raw { nodes, a, b, _c: c, session }
}

async fn ends_with(chunk: Bytes, expected: CloseReason) {
    let mut raw = raw().await;
    raw.session.writer.send_bytes(chunk).await.ok();
    let (bond, reason) = raw.b.down().await;
    assert_eq!((bond.peer(), reason), (raw.a.id, expected));
    assert_eq!(raw.b.bonds.bonds().len(), 1, "the others go on");
    // The link goes on, too.
    assert!(raw.nodes[0].transport.link(&raw.b.id).is_some());
    drop(raw.session);
    let link = raw.nodes[0].link(&raw.nodes[1]).await;
    let session = soon(establish::open(raw.a.bonds.group(), link)).await.unwrap();
    assert_eq!(raw.b.up().await.id(), session.bond.id());
}

#[tokio::test(start_paused = true)]
async fn oversized_frames_and_garbage_end_the_bond() {
    let violation = CloseReason::ProtocolViolation;
    ends_with(vec![0xff; 100].into(), violation).await;
    // Too long, empty, and cut off.
    for message in [vec![3; 65_537], vec![], vec![3, 9, 1]] {
        ends_with(message.into(), violation).await;
    }
}

#[tokio::test(start_paused = true)]
async fn unknown_messages_of_later_versions_are_ignored() {
    let mut raw = raw().await;
    let later = Bytes::from_static(&[99, 5]);
    raw.session.writer.send_bytes(later).await.unwrap();
    raw.session.bond.send("still here".into()).unwrap();
    let message = raw.session.frames.recv().await.unwrap();
    raw.session.writer.send_bytes(message).await.unwrap();
    assert_eq!(raw.b.message().await.1, "still here");
}

#[tokio::test(start_paused = true)]
async fn a_request_needs_a_bond_of_its_sender() {
    let raw = raw().await;
    let bond = raw.session.bond.state().their_number;
    let header = encode(&RequestHeader { bond, kind: RequestKind::Member });
    let request = async |from: usize, header: &[u8]| {
        let link = raw.nodes[from].link(&raw.nodes[1]).await;
        soon(link.short_request(StreamKind::Group, Some(header), "x".into())).await
    };
    let refused = Err(RequestError::Refused(CloseReason::GroupRefused));
    assert_eq!(request(2, &header).await, refused);
    assert_eq!(request(0, &[0xff; 20]).await, refused);
    assert_eq!(request(0, &header).await.unwrap(), "1 bytes of 1");
}

#[tokio::test(start_paused = true)]
async fn a_handshake_of_garbage_is_refused() {
    let nodes = nodes(&net(1), 2);
    let (a, mut b) = (nodes[0].join(spec(1)), nodes[1].join(spec(2)));
    let link = nodes[0].link(&nodes[1]).await;
    let group = a.bonds.group();
    let proofs = Proofs::new(&group.secret, group.id, &link, a.id, b.id);
    let claim = |version| schema::encode(&opener_claim(version, group.id, &proofs)).unwrap();
    let cases: [(Vec<Bytes>, CloseReason); 5] = [
        (vec![Bytes::from_static(&[0xff; 40])], CloseReason::ProtocolViolation),
        (vec![Bytes::from_static(&[VERSION as u8])], CloseReason::ProtocolViolation),
        (vec![claim(VERSION + 1)], CloseReason::UnsupportedVersion),
        (vec![claim(VERSION), Bytes::from_static(&[0x80; 7])], CloseReason::ProtocolViolation),
        (vec![claim(VERSION)], CloseReason::Timeout),
    ];
    for (messages, expected) in cases {
        let (send, recv) = link.open(StreamKind::Bond).await.unwrap();
        let (mut writer, mut reader) =
            (MessageWriter::new(send), MessageReader::new(recv, 1 << 16));
        for message in messages {
            writer.send_bytes(message).await.unwrap();
        }
        let ended = soon(async {
            loop {
                match reader.next_bytes().await {
                    Ok(Some(_)) => {}
                    Ok(None) => panic!("it is refused without a reason"),
                    Err(error) => return error,
                }
            }
        })
        .await;
        assert_eq!(super::super::stream::reason_of(&ended), expected);
    }
    b.stays_silent(Duration::from_secs(10)).await;
    assert!(b.bonds.bonds().is_empty() && !link.is_closed());
}

#[tokio::test(start_paused = true)]
async fn heartbeats_of_garbage_end_their_stream_only() {
    let Pair { nodes, mut b, a: _a, .. } = pair().await;
    let link = nodes[0].link(&nodes[1]).await;
    for garbage in [vec![0xff; 60], vec![1, 0xff, 0xff, 0x7f], vec![0; 1 << 20]] {
        let response = soon(link.short_request(StreamKind::Heartbeat, None, garbage.into())).await;
        assert_eq!(response, Err(RequestError::Refused(CloseReason::ProtocolViolation)));
    }
    b.stays_silent(Duration::from_secs(1)).await;
}

#[tokio::test(start_paused = true)]
async fn stalled_member_loses_messages_without_blocking_others() {
    let mut raw = raw().await;
    let bond = raw.b.bonds.get(&raw.a.id).unwrap();
    let sent = (0..2000).take_while(|_| bond.send(vec![0; 60_000].into()).is_ok()).count();
    assert!(sent < 2000, "nothing is bounded");
    assert_eq!(bond.send(Bytes::new()), Err(BondSendError::Full));
    raw.b.stays_silent(Duration::from_secs(60)).await;
    // A status that cannot be queued ends the bond.
    while bond.send(vec![0; 60_000].into()).is_ok() {}
    raw.b.bonds.publish_status("news".into());
    assert_eq!(raw.b.down().await.0.peer(), raw.a.id);
    assert_eq!(raw.b.bonds.bonds().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_peer_has_a_limited_time_for_each_step_of_the_handshake() {
    let nodes = nodes(&net(1), 2);
    let (a, _b) = (nodes[0].join(spec(1)), nodes[1].join(spec(2)));
    let link = nodes[0].link(&nodes[1]).await;
    let group = a.bonds.group();
    let proofs = Proofs::new(&group.secret, group.id, &link, a.id, nodes[1].id);
    let claim = schema::encode(&opener_claim(VERSION, group.id, &proofs)).unwrap();
    // For the first message, and for the second, before which tickets may have to be judged.
    for (messages, limit) in [(0, STEP), (1, STEP + Duration::from_secs(3))] {
        let (send, recv) = link.open(StreamKind::Bond).await.unwrap();
        let (mut writer, mut reader) =
            (MessageWriter::new(send), MessageReader::new(recv, 1 << 16));
        let begun = Instant::now();
        for _ in 0..messages {
            writer.send_bytes(claim.clone()).await.unwrap();
        }
        let ended = soon(async {
            loop {
                if let Err(error) = reader.next_bytes().await {
                    return error;
                }
            }
        })
        .await;
        assert_eq!(super::super::stream::reason_of(&ended), CloseReason::Timeout);
        let took = begun.elapsed();
        assert!(took >= limit && took < limit + Duration::from_millis(200), "{took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn snapshots_are_validated_by_header_and_received_one_at_a_time() {
    let raw = raw().await;
    raw.b.bonds.serve(Arc::new(Toy::default()));
    let state = raw.session.bond.state();
    let offer = async |head: &'static str, length| {
        let header = encode(&RequestHeader {
            bond: state.their_number,
            kind: RequestKind::Snapshot { length },
        });
        let mut exchange =
            state.link.send_request(StreamKind::Group, Some(&header), head.into()).await?;
        exchange.send_stream().await.map(|parts| (exchange, parts))
    };
    assert!(offer("stranger", 9).await.is_err() && offer("head", u64::MAX).await.is_err());
    let (mut first, _parts) = offer("head", 9).await.unwrap();
    let (mut second, mut parts) = offer("head", 9).await.unwrap();
    assert!(timeout(LIMIT, first.receive(64)).await.unwrap().is_err());
    // More than it has announced.
    parts.push(vec![0; 10].into()).await.unwrap();
    parts.flush().await.unwrap();
    assert!(timeout(LIMIT, second.receive(64)).await.unwrap().is_err());
}
