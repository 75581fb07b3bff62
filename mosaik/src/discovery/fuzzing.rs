//! The decoders of discovery: records, heartbeats, gossip, sync pages, hello sections, the files of
//! the local directory, tickets.

use std::time::Duration;

use bytes::Bytes;
use iroh::{EndpointAddr, SecretKey};

use super::{
    admission,
    beat::{Beat, Departure, Raw},
    bootstrap::Bootstrap,
    catalog::{Summary, SyncItem, Want},
    derived::NetworkTag,
    description::Description,
    entry::{PeerEntry, RawEntry, SignedPeerEntry},
    gossip,
    node_ticket::NodeTicket,
    request::{DiscoveryRequest, DiscoveryResponse},
    sources, sync,
    version::PeerEntryVersion,
};
use crate::{
    discovery::credential::Ticket,
    id::NetworkId,
    schema::{self, fuzzing::encoded, schema_of},
    test_hooks::decoder::{Decoder, parses},
};

const VERSION: PeerEntryVersion = PeerEntryVersion::new(1, 2);

fn network() -> NetworkId {
    NetworkId::from("fuzzing")
}

fn key(seed: u8) -> SecretKey {
    SecretKey::from_bytes(&[seed; 32])
}

fn beat(seed: u8) -> Beat {
    let tag = NetworkTag::of(&network());
    Beat::sign(&key(seed), &tag, VERSION, 3, Duration::from_secs(45))
}

fn departure(seed: u8) -> Raw<Departure> {
    Departure::sign(&key(seed), &NetworkTag::of(&network()), VERSION, 3).into()
}

fn address(seed: u8) -> EndpointAddr {
    EndpointAddr::new(key(seed).public())
        .with_ip_addr("192.0.2.1:4433".parse().expect("an address"))
        .with_ip_addr("[2001:db8::1]:4433".parse().expect("an address"))
        .with_relay_url("https://relay.example.org".parse().expect("an address"))
}

fn entry(seed: u8) -> SignedPeerEntry {
    PeerEntry::starting(network(), address(seed), VERSION)
        .add_tags(["one", "two"])
        .add_labels([("zone", "eu"), ("rack", "7")])
        .add_streams(["a stream"])
        .add_groups(["a group"])
        .sign(&key(seed))
        .expect("it is the key of the entry")
}

fn raw(seed: u8) -> RawEntry {
    entry(seed).with_beat(Some(beat(seed))).to_raw()
}

fn ticket() -> Ticket {
    Ticket::new(network(), Bytes::from_static(b"let me in"))
}

pub(crate) fn decoders() -> Vec<Decoder> {
    let entries = Decoder::new("discovery/entry", |bytes| {
        schema::decode_prefix::<RawEntry>(bytes).is_ok_and(verifies)
    })
    .sample(encoded(&raw(1)))
    .sample(encoded(&entry(2).to_raw()));

    let files = Decoder::new("discovery/local-file", |bytes| {
        schema::decode_prefix::<RawEntry>(bytes).is_ok_and(verifies)
    })
    .sample(encoded(&raw(1)))
    .sample([encoded(&raw(1)), b"of a later version".to_vec()].concat());

    let newer_runs = Decoder::new("discovery/newer-run", |proof| {
        admission::newer_run(proof).is_some_and(proves)
    })
    .sample(encoded(&SyncItem::Entry(raw(1))))
    .sample(encoded(&SyncItem::Departure(departure(3))));

    let names = Decoder::new("discovery/local-file-name", |bytes| {
        std::str::from_utf8(bytes).is_ok_and(|name| sources::peer_of_entry(name).is_some())
    })
    .sample(format!("{}.entry", key(1).public()));

    let bodies = Decoder::new("discovery/hello-bodies", |bytes| {
        let bodies = admission::decode::<admission::Bodies>(bytes);
        bodies.is_ok_and(|bodies| bodies.entry.is_none_or(verifies))
    })
    .sample(encoded(&admission::Bodies { entry: Some(raw(1)), tickets: vec![ticket()] }))
    .sample(encoded(&admission::Bodies { entry: None, tickets: Vec::new() }));

    let mut offers = Decoder::new("discovery/hello-offer", |bytes| {
        admission::decode::<admission::Offer>(bytes).is_ok()
    });
    offers.samples = admission::samples().iter().map(encoded).collect();

    let tickets = Decoder::new("discovery/node-ticket", parses::<NodeTicket>)
        .sample(NodeTicket::from(address(1)).to_string());

    let bootstrap = Decoder::new("discovery/bootstrap", parses::<Bootstrap>)
        .sample(format!("{}@node.example.org:4433", key(1).public()))
        .sample(format!("{}@[::1]:4433", key(1).public()))
        .sample(key(1).public().to_string())
        .sample(NodeTicket::from(address(1)).to_string());

    let peers_file = Decoder::new("discovery/peers-file", parses::<sources::PeersFile>)
        .sample(format!("peer {}\ngroup {}\n", NodeTicket::from(address(1)), network()));

    #[cfg(feature = "mdns")]
    let mdns = {
        let mut mdns = Decoder::new("discovery/mdns", sources::mdns_packets::is_read);
        mdns.samples = sources::mdns_packets::samples(&address(1));
        mdns
    };

    #[cfg(feature = "dht")]
    let dht = {
        let mut dht = Decoder::new("discovery/dht", sources::dht_records::is_read);
        let sample = |seed| sources::dht_records::sample(&key(seed), &address(seed));
        dht.samples = vec![sample(1), [sample(2), sample(3)].concat()];
        dht
    };

    vec![
        #[cfg(feature = "dht")]
        dht,
        #[cfg(feature = "mdns")]
        mdns,
        entries,
        files,
        names,
        newer_runs,
        bodies,
        offers,
        sync_pages(),
        sync_items(),
        requests(),
        responses(),
        gossip_messages(),
        tickets,
        bootstrap,
        peers_file,
    ]
}

fn sync_pages() -> Decoder {
    let mut pages = Decoder::new("discovery/sync-page", |bytes| {
        schema::decode_prefix::<sync::Page>(bytes).is_ok()
    });
    pages.samples = sync::samples(vec![
        SyncItem::Entry(raw(1)),
        SyncItem::Beat(beat(2).into()),
        SyncItem::Departure(departure(3)),
    ])
    .iter()
    .map(encoded)
    .collect();
    pages
}

fn sync_items() -> Decoder {
    let mut items = Decoder::new("discovery/sync-item", |bytes| {
        schema::decode_prefix::<SyncItem>(bytes).is_ok_and(proves)
    });
    items.samples = vec![
        encoded(&SyncItem::Entry(raw(1))),
        encoded(&SyncItem::Beat(beat(2).into())),
        encoded(&SyncItem::Departure(departure(3))),
    ];
    items
}

fn gossip_messages() -> Decoder {
    let mut gossip = Decoder::new("discovery/gossip", |bytes| {
        schema::decode_prefix::<gossip::GossipMessage>(bytes).is_ok()
    });
    gossip.samples = gossip::samples(&[SyncItem::Entry(raw(1)), SyncItem::Beat(beat(2).into())])
        .iter()
        .map(encoded)
        .collect();
    gossip
}

fn requests() -> Decoder {
    let mut requests = Decoder::new("discovery/question", |bytes| {
        schema::decode_prefix::<DiscoveryRequest>(bytes).is_ok()
    });
    requests.samples = [
        DiscoveryRequest::Ping,
        DiscoveryRequest::Describe(network()),
        DiscoveryRequest::Fetch(key(1).public()),
        DiscoveryRequest::Skew { ours: 1, yours: u64::MAX },
        DiscoveryRequest::Tickets([network(), ticket().id()].into()),
        DiscoveryRequest::TicketsChanged(VERSION),
    ]
    .iter()
    .map(encoded)
    .collect();
    requests
}

fn responses() -> Decoder {
    let mut responses = Decoder::new("discovery/answer", |bytes| {
        schema::decode_prefix::<DiscoveryResponse>(bytes).is_ok_and(|response| match response {
            DiscoveryResponse::Entry(Some(raw)) => verifies(raw),
            _ => true,
        })
    });

    let described = Description::new("a stream").with_schema(Some(schema_of::<(u8, String)>()));
    responses.samples = [
        DiscoveryResponse::Ack,
        DiscoveryResponse::Description(Some(described)),
        DiscoveryResponse::Description(None),
        DiscoveryResponse::Entry(Some(raw(1))),
        DiscoveryResponse::Tickets(vec![ticket(), ticket()]),
    ]
    .iter()
    .map(encoded)
    .collect();
    responses
}

fn proves(item: SyncItem) -> bool {
    match item {
        SyncItem::Entry(raw) => verifies(raw),
        SyncItem::Beat(raw) => raw.verify(&NetworkTag::of(&network())).is_ok(),
        SyncItem::Departure(raw) => raw.verify(&NetworkTag::of(&network())).is_ok(),
    }
}

fn verifies(raw: RawEntry) -> bool {
    raw.verify(&NetworkTag::of(&network()), |_| None).is_ok()
}

/// Returns sample summaries and requests for the peers with these seeds.
pub(super) fn summaries(seeds: [u8; 2]) -> (Vec<Summary>, Vec<Want>) {
    let summary = |seed| Summary::sample(key(seed).public(), VERSION);
    let want = |seed| Want::sample(key(seed).public(), VERSION);
    (seeds.map(summary).into(), seeds.map(want).into())
}
