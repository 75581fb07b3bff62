//! Hellos between two catalogs, without a transport.

use iroh::SecretKey;
use jiff::Timestamp;

use super::*;
use crate::{
    discovery::{
        config::Config,
        credential::{Expiration, Verdict},
        entry::PeerEntry,
        gate::CatalogGate,
        ticket_refusals::TicketRefusals,
    },
    id::Tag,
    system::clock::Clock,
};

fn hello(node: &Arc<DiscoveryState>) -> HelloSections {
    HelloSections::new(node.clone())
}

pub(in crate::discovery) fn node(seed: u8, network: &str) -> Arc<DiscoveryState> {
    node_with(seed, network, Clock::system())
}

pub(in crate::discovery) fn node_with(
    seed: u8,
    network: &str,
    clock: Clock,
) -> Arc<DiscoveryState> {
    let key = SecretKey::from_bytes(&[seed; 32]);
    let start = crate::system::clock::micros(clock.now());
    let address = key.public().into();
    let shared =
        DiscoveryState::new(network.into(), key, clock, &Config::default(), start, address, |_| {});
    Arc::new(shared.unwrap())
}

/// Both sides of the sections; what each side says of the other.
pub(in crate::discovery) fn meet(
    a: &Arc<DiscoveryState>,
    b: &Arc<DiscoveryState>,
) -> [Result<(), CloseReason>; 2] {
    let offers = [hello(a).offer(&b.me()), hello(b).offer(&a.me())];
    let bodies_a = hello(a).bodies(&offers[1]).unwrap();
    let bodies_b = hello(b).bodies(&offers[0]).unwrap();
    assert!(offers[0].len() <= 1024);
    [hello(a).admit(&b.me(), &offers[1], &bodies_b), hello(b).admit(&a.me(), &offers[0], &bodies_a)]
}

#[tokio::test]
async fn two_nodes_that_meet_know_each_other() {
    let (a, b) = (node(1, "net"), node(2, "net"));
    assert_eq!(meet(&a, &b), [Ok(()), Ok(())]);
    assert!(a.catalog().get(&b.me()).is_some() && b.catalog().get(&a.me()).is_some());
    // The second time, nothing needs to be told.
    let again = hello(&b).offer(&a.me());
    let nothing = hello(&a).bodies(&again).unwrap();
    assert_eq!(nothing.len(), 2);
    a.edit(|entry| entry.add_tags("new")).unwrap();
    assert_eq!(meet(&a, &b), [Ok(()), Ok(())]);
    assert_eq!(b.catalog().get(&a.me()).unwrap().tags().len(), 1);
}

#[tokio::test]
async fn hello_with_the_record_of_another_peer_is_refused() {
    let (a, b, c) = (node(1, "net"), node(2, "net"), node(3, "net"));
    let offer_of_c = hello(&c).offer(&a.me());
    let bodies_of_c = hello(&c).bodies(&hello(&a).offer(&c.me())).unwrap();
    let refused = hello(&a).admit(&b.me(), &offer_of_c, &bodies_of_c);
    assert_eq!(refused, Err(CloseReason::ProtocolViolation));
    assert_eq!(a.refusals().of(Refusal::Forged), 1);
    assert_eq!(a.catalog().peers_count(), 0);
}

#[tokio::test]
async fn garbage_is_refused_and_missing_bodies_are_not() {
    let (a, b) = (node(1, "net"), node(2, "net"));
    let offer_of_b = hello(&b).offer(&a.me());
    assert_eq!(hello(&a).admit(&b.me(), &offer_of_b, &[]), Ok(()));
    assert!(hello(&a).admit(&b.me(), &offer_of_b, b"\x01garbage").is_err());
    assert!(hello(&a).admit(&b.me(), b"", &[]).is_err());
    // Bytes that a later version appends are ignored.
    let longer = [&offer_of_b, &b"more"[..]].concat();
    assert_eq!(hello(&a).admit(&b.me(), &longer, &[]), Ok(()));
    assert!(hello(&a).bodies(b"garbage").is_err());
}

/// A gate that lets in whoever shows this ticket.
struct Only(Ticket);

impl CatalogGate for Only {
    fn validate(&self, peer: &PeerEntry, _: Timestamp, _: &TicketRefusals) -> Verdict {
        if peer.tickets().contains_key(&self.0.id()) {
            Verdict::Valid(Expiration::Never)
        } else if self.lacks_tickets(peer) {
            Verdict::Pending
        } else {
            Verdict::Invalid
        }
    }

    fn lacks_tickets(&self, peer: &PeerEntry) -> bool {
        peer.lacks_tickets_of(self.0.class)
    }
}

pub(in crate::discovery) fn ticket(data: &'static [u8]) -> Ticket {
    Ticket::new("class".into(), Bytes::from_static(data))
}

fn gated(seed: u8) -> Arc<DiscoveryState> {
    let shared = Arc::into_inner(node(seed, "net")).unwrap();
    Arc::new(shared.with_gate(Some(Box::new(Only(ticket(b"good"))))))
}

#[tokio::test]
async fn tickets_come_with_the_hello_and_only_those_that_are_lacking() {
    let (a, b) = (node(1, "net"), node(2, "net"));
    b.edit(|entry| entry.add_ticket(ticket(b"one"))).unwrap();
    assert_eq!(meet(&a, &b), [Ok(()), Ok(())]);
    let seen = |node: &Arc<DiscoveryState>| node.catalog().get(&b.me()).unwrap().tickets().len();
    assert_eq!(seen(&a), 1);
    b.edit(|entry| entry.add_ticket(ticket(b"two"))).unwrap();
    let bodies = hello(&b).bodies(&hello(&a).offer(&b.me())).unwrap();
    let bodies: Bodies = decode(&bodies).unwrap();
    assert_eq!(bodies.tickets, [ticket(b"two")]);
    assert_eq!(meet(&a, &b), [Ok(()), Ok(())]);
    assert_eq!(seen(&a), 2);
}

#[tokio::test]
async fn forged_tickets_are_counted_and_not_taken_in() {
    let (a, b) = (gated(1), node(2, "net"));
    b.edit(|entry| entry.add_ticket(ticket(b"bad"))).unwrap();
    let offer = hello(&b).offer(&a.me());
    let entry = Some(b.local().to_raw());
    let forged = encode(&Bodies { entry, tickets: vec![ticket(b"good")] });
    let refused = hello(&a).admit(&b.me(), &offer, &forged);
    assert_eq!(refused, Err(CloseReason::TicketsPending), "the real one did not come");
    assert_eq!(a.refusals().of(Refusal::Forged), 1);
    assert_eq!(a.catalog().peers_count(), 0);
    // Alone, for an entry that is known.
    let forged = encode(&Bodies { entry: None, tickets: vec![ticket(b"good")] });
    assert!(hello(&a).admit(&b.me(), &offer, &forged).is_err());
    assert_eq!(a.refusals().of(Refusal::Forged), 2);
}

#[tokio::test]
async fn gate_admits_valid_peers_and_hides_the_others() {
    let (a, b) = (gated(1), node(2, "net"));
    assert_eq!(meet(&a, &b), [Err(CloseReason::NoTicket), Ok(())]);
    assert_eq!(a.catalog().peers_count(), 0);
    b.edit(|entry| entry.add_ticket(ticket(b"good"))).unwrap();
    // Its entry comes by another way, without the ticket: that is wanted.
    assert!(a.take(SyncItem::Entry(b.local().to_raw())).is_ok());
    assert_eq!(a.admits(&b.me()), Err(Denial::Pending));
    assert!(a.take_wanted().tickets.contains(&b.me()));
    let offer = hello(&b).offer(&a.me());
    assert_eq!(hello(&a).admit(&b.me(), &offer, &[]), Err(CloseReason::TicketsPending));
    assert_eq!(meet(&a, &b), [Ok(()), Ok(())]);
    assert_eq!(a.catalog().peers_count(), 1);
    b.edit(|entry| entry.remove_tickets_of(ticket(b"").class)).unwrap();
    assert!(a.take(SyncItem::Entry(b.local().to_raw())).is_ok());
    assert_eq!((a.admits(&b.me()), a.catalog().peers_count()), (Err(Denial::Invalid), 0));
}

/// A node whose entry takes about so many times 32 bytes.
fn large(seed: u8, tags: u64) -> Arc<DiscoveryState> {
    let node = node(seed, "net");
    node.edit(|entry| entry.add_tags((0..tags).map(Tag::from_u64).collect::<Vec<_>>())).unwrap();
    node
}

#[tokio::test]
async fn unadmitted_peers_do_not_evict_admitted_ones() {
    let a = gated(1);
    a.change(|state, _| state.set_max_bytes(8 * 1024));
    let strangers = |seeds: std::ops::Range<u8>, tags| {
        for seed in seeds {
            assert!(meet(&a, &large(seed, tags))[0].is_err());
        }
    };
    // Both those that take much and those that take little.
    strangers(100..120, 60);
    strangers(120..160, 0);
    assert_eq!(a.catalog().peers_count(), 0);
    for seed in 10..13 {
        let member = large(seed, 30);
        member.edit(|entry| entry.add_ticket(ticket(b"good"))).unwrap();
        assert_eq!(meet(&a, &member), [Ok(()), Ok(())]);
    }
    strangers(160..200, 0);
    strangers(200..220, 60);
    assert_eq!(a.catalog().peers_count(), 3);
    // Of whom others tell: the ticket comes by itself.
    let member = large(13, 30);
    member.edit(|entry| entry.add_ticket(ticket(b"good"))).unwrap();
    assert!(a.take(SyncItem::Entry(member.local().to_raw_with_tickets())).is_ok());
    assert_eq!(a.catalog().peers_count(), 4);
}

#[tokio::test]
async fn connected_peer_evicts_indirectly_known_peers() {
    let (a, newcomer) = (node(1, "net"), large(2, 30));
    a.change(|state, _| state.set_max_bytes(8 * 1024));
    let merge = |seed, tags| a.take(SyncItem::Entry(large(seed, tags).local().to_raw()));
    let merged: Vec<_> = (10..30).map(|seed| merge(seed, 30)).collect();
    assert!(merged[0].is_ok());
    assert_eq!(merged.last(), Some(&Err(Refusal::Full)));
    assert_eq!(meet(&a, &newcomer)[0], Ok(()));
    assert!(a.catalog().get(&newcomer.me()).is_some());
    // However little others take, they do not push it out.
    for seed in 30..200 {
        let _ = merge(seed, 0);
    }
    assert!(a.catalog().get(&newcomer.me()).is_some());
    // Once it is not connected any more, it is one of many.
    a.change(|state, _| state.set_met(&newcomer.me(), false));
    for seed in 200..220 {
        let _ = merge(seed, 0);
    }
    assert!(a.catalog().get(&newcomer.me()).is_none());
}

#[tokio::test]
async fn an_entry_that_changed_during_the_hello_is_taken_in() {
    let (a, b) = (node(1, "net"), node(2, "net"));
    let offer = hello(&b).offer(&a.me());
    b.edit(|entry| entry.add_tags("new")).unwrap();
    let bodies = hello(&b).bodies(&hello(&a).offer(&b.me())).unwrap();
    assert_eq!(hello(&a).admit(&b.me(), &offer, &bodies), Ok(()));
    assert_eq!(a.catalog().get(&b.me()).unwrap().tags().len(), 1);
}
