//! The MAC, and a hello with a peer of a later version.

use iroh::SecretKey;

use super::{
    super::{
        Config, LinkEvent, Transport, TransportSetup,
        connection::LaneKind,
        sim::{SimConfig, SimNet},
    },
    *,
};
use crate::{
    schema,
    system::{clock::Clock, random::Random, tasks::Tasks},
};

/// A message as a later version might send it: with more behind the fields that we know.
async fn send_newer<T: Serialize>(writer: &mut MessageWriter, message: &T) {
    let mut bytes = schema::encode(message).expect("it can be encoded").to_vec();
    bytes.extend_from_slice(b"fields of a later version");
    writer.send_bytes(bytes.into()).await.expect("it is read");
}

async fn receive_message(reader: &mut MessageReader) -> HelloMessage {
    reader.next().await.expect("it is whole").expect("there is one")
}

/// Dials `to` as a node of a later version does; the streams of the hello, once admitted.
async fn dial_as_newer(from: &Transport, to: &Transport) -> (Connection, CompletedHello) {
    let connection = from.dial_lane(to.id().into(), LaneKind::Control).await.expect("reached");
    let (send, recv) = connection.open_bi().await.expect("the first stream");
    let mut writer = MessageWriter::new(send);
    let mut reader = MessageReader::new(recv, BODIES_LIMIT);
    let binding = connection.channel_binding(Binding::Hello);
    let key = NetworkKey::new(&NetworkId::from("test"));
    let mac = *key.mac(&binding, HelloRole::Dialler, &from.id(), &to.id()).as_bytes();
    let opening = HelloOpening {
        version: VERSION + 6,
        capabilities: u64::MAX,
        start: 1,
        clock_ms: 0,
        holds: None,
        mac,
    };
    send_newer(&mut writer, &HelloMessage::Opening(opening, None, None)).await;
    let HelloMessage::Opening(answer, verdict, _) = receive_message(&mut reader).await else {
        panic!("an opening is answered with one")
    };
    assert_eq!(answer.version, VERSION);
    let ours = verdict.is_none().then_some(ConnectionVerdict::Keep);
    send_newer(&mut writer, &HelloMessage::Offer(ours, Bytes::new())).await;
    std::assert_matches!(receive_message(&mut reader).await, HelloMessage::Offer(..));
    send_newer(&mut writer, &HelloMessage::Bodies(Bytes::new())).await;
    std::assert_matches!(receive_message(&mut reader).await, HelloMessage::Bodies(_));
    send_newer(&mut writer, &HelloMessage::Admitted).await;
    std::assert_matches!(receive_message(&mut reader).await, HelloMessage::Admitted);
    let tag = tag_of(&connection);
    let clocks = Clocks { ours_ms: 0, theirs_ms: answer.clock_ms };
    let version = answer.version;
    let claim = HelloClaim {
        peer: to.id(),
        version,
        capabilities: 0,
        tag,
        start: answer.start,
        holds: None,
        clocks,
    };
    (connection, CompletedHello { claim, reader, writer })
}

#[tokio::test(start_paused = true)]
async fn later_version_is_admitted_and_its_extra_fields_ignored() {
    let net = SimNet::new(1, SimConfig::default());
    for (old, new) in [(1, 2), (2, 1)] {
        let (old, new) = (node(&net, old, true), node(&net, new, false));
        let (connection, mut greeted) = dial_as_newer(&new, &old).await;
        let mut events = old.events();
        // Signals that are not known: an empty one would be garbage.
        for unknown in [77u32, 78] {
            greeted.writer.send(&(unknown, "what?")).await.expect("it is read");
        }
        greeted.writer.send(&LaneSignal::AskBulk).await.expect("it is read");
        // The one that is known is answered.
        let answer = greeted.reader.next::<LaneSignal>().await;
        std::assert_matches!(answer, Ok(Some(LaneSignal::BulkToken(_))));
        let link = old.link(&new.id()).expect("it stays up");
        assert!(!connection.is_closed());
        assert_eq!(link.version(), VERSION + 6, "to be named where the two do not go together");
        let down = std::iter::from_fn(|| events.try_recv().ok())
            .find(|event| matches!(event, LinkEvent::Down { .. }));
        assert!(down.is_none(), "the link stays up: {down:?}");
        tokio::join!(old.close(), new.close());
    }
}

#[derive(Debug)]
struct Everybody;

impl Admission for Everybody {
    fn offer(&self, _: PeerId) -> Bytes {
        Bytes::new()
    }

    fn bodies(&self, _: PeerId, _: &[u8]) -> Result<Bytes, CloseReason> {
        Ok(Bytes::new())
    }

    fn admit(&self, _: PeerId, _: &[u8], _: &[u8]) -> Result<(), CloseReason> {
        Ok(())
    }
}

fn node(net: &SimNet, seed: u8, listens: bool) -> Transport {
    let parts = TransportSetup {
        keyring: Default::default(),
        network: NetworkId::from("test"),
        secret_key: SecretKey::from_bytes(&[seed; 32]),
        start: 1,
        config: Config::default(),
        clock: Clock::starting_at(jiff::Timestamp::UNIX_EPOCH),
        random: Random::from_seed(u64::from(seed)),
        tasks: Tasks::new(),
    };
    let transport = Transport::simulated(parts, net);
    transport.set_admission(std::sync::Arc::new(Everybody));
    if listens {
        transport.listen();
    }
    transport
}

fn id(seed: u8) -> PeerId {
    SecretKey::from_bytes(&[seed; 32]).public()
}

#[test]
fn the_mac_covers_network_connection_role_and_both_ends() {
    let key = NetworkKey::new(&NetworkId::from("a"));
    let mac = key.mac(&[1; 32], HelloRole::Dialler, &id(1), &id(2));
    let other = NetworkKey::new(&NetworkId::from("b"));
    assert_eq!(mac, key.mac(&[1; 32], HelloRole::Dialler, &id(1), &id(2)));
    assert_ne!(mac, other.mac(&[1; 32], HelloRole::Dialler, &id(1), &id(2)));
    assert_ne!(mac, key.mac(&[2; 32], HelloRole::Dialler, &id(1), &id(2)));
    assert_ne!(mac, key.mac(&[1; 32], HelloRole::Acceptor, &id(1), &id(2)));
    assert_ne!(mac, key.mac(&[1; 32], HelloRole::Dialler, &id(2), &id(1)));
}
