//! The mDNS packets: a query for a network's nodes, and a response with a node's addresses. They
//! follow DNS service discovery (RFC 6763), so other programs on the LAN understand them.

use std::{collections::BTreeMap, iter, net::IpAddr};

use hickory_proto::{
    op::{Message as Packet, MessageType, OpCode, Query},
    rr::{
        DNSClass, Name, RData, Record, RecordType,
        rdata::{A, AAAA, PTR, SRV, TXT},
    },
};
use iroh::EndpointAddr;

use crate::{discovery::node_ticket::to_base32, id::PeerId};

/// The largest packet that is read, in bytes: there are no larger ones.
pub(super) const MAX_BYTES: usize = 9000;
/// The largest packet sent, in bytes, so that no LAN fragments it. Addresses that do not fit are
/// left out.
const MAX_SENT_BYTES: usize = 1400;
/// The time for which a response may be cached, in seconds.
const TTL: u32 = 120;
/// The attribute that names a node's relay.
const RELAY: &str = "relay=";

/// The content of a packet that concerns this network's service.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum MdnsMessage {
    /// A query for the network's nodes.
    Question,
    /// A response with the addresses of nodes.
    Answer(Vec<EndpointAddr>),
}

/// The DNS service under which the nodes of one network advertise themselves.
#[derive(Debug)]
pub(super) struct MdnsService {
    name: Name,
    question: Vec<u8>,
}

impl MdnsService {
    /// The service of this label, which has at most 62 letters and digits.
    pub(super) fn new(label: &str) -> Self {
        let name = name(&[&format!("_{label}"), "_udp", "local"]);
        let mut query = Query::query(name.clone(), RecordType::PTR);
        query.set_query_class(DNSClass::IN);
        let mut packet = Packet::new(0, MessageType::Query, OpCode::Query);
        packet.add_query(query);
        Self { name, question: encode(&packet) }
    }

    pub(super) fn question(&self) -> &[u8] {
        &self.question
    }

    /// Encodes a response with as many of the node's addresses as fit in one packet.
    pub(super) fn response(&self, node: &EndpointAddr) -> Vec<u8> {
        let mut node = node.clone();
        node.addrs.retain(|address| !is_loopback(address));
        loop {
            let answer = encode(&self.packet(&node));
            if answer.len() <= MAX_SENT_BYTES || node.addrs.pop_last().is_none() {
                return answer;
            }
        }
    }

    fn packet(&self, node: &EndpointAddr) -> Packet {
        let id = to_base32(node.id.as_bytes());
        let instance = below(&id, &self.name);
        let mut packet = Packet::new(0, MessageType::Response, OpCode::Query);
        packet.metadata.authoritative = true;
        let pointer = RData::PTR(PTR(instance.clone()));
        packet.add_answer(Record::from_rdata(self.name.clone(), TTL, pointer));

        let mut ports: BTreeMap<u16, Vec<IpAddr>> = BTreeMap::new();
        for address in node.ip_addrs() {
            ports.entry(address.port()).or_default().push(address.ip());
        }
        for (port, addresses) in ports {
            let host = name(&[&format!("{id}-{port}"), "local"]);
            let service = RData::SRV(SRV::new(0, 0, port, host.clone()));
            packet.add_answer(Record::from_rdata(instance.clone(), TTL, service));
            for address in addresses {
                let address = match address {
                    IpAddr::V4(address) => RData::A(A(address)),
                    IpAddr::V6(address) => RData::AAAA(AAAA(address)),
                };
                packet.add_additional(Record::from_rdata(host.clone(), TTL, address));
            }
        }

        let relay = node.relay_urls().next().map(|relay| format!("{RELAY}{relay}").into_bytes());
        // An address that is too long for an attribute is left out.
        if let Some(Ok(attributes)) = relay.map(|relay| TXT::try_new(iter::once(relay))) {
            packet.add_answer(Record::from_rdata(instance, TTL, RData::TXT(attributes)));
        }
        packet
    }

    /// Decodes a packet. Returns `None` if it has nothing about this service.
    pub(super) fn read(&self, packet: &[u8]) -> Option<MdnsMessage> {
        let packet = Packet::from_vec(packet).ok()?;
        let is_queried = |query: &Query| {
            let is_any = matches!(query.query_type(), RecordType::PTR | RecordType::ANY);
            is_any && is_internet(query.query_class()) && *query.name() == self.name
        };
        if packet.queries.iter().any(is_queried) {
            return Some(MdnsMessage::Question);
        }

        let nodes = self.nodes(&packet);
        (!nodes.is_empty()).then_some(MdnsMessage::Answer(nodes))
    }

    fn nodes(&self, packet: &Packet) -> Vec<EndpointAddr> {
        let records = || {
            let records = packet.answers.iter().chain(&packet.additionals);
            records.filter(|record| is_internet(record.dns_class))
        };

        // Each host name maps to one node, however often it appears.
        let mut hosts: BTreeMap<&Name, (PeerId, u16)> = BTreeMap::new();
        let mut nodes: BTreeMap<PeerId, EndpointAddr> = BTreeMap::new();
        for record in records() {
            let Some(id) = self.node_of(&record.name) else { continue };
            let node = nodes.entry(id).or_insert_with(|| EndpointAddr::new(id));
            match &record.data {
                RData::SRV(service) => {
                    hosts.entry(&service.target).or_insert((id, service.port));
                }
                RData::TXT(attributes) => {
                    let attributes = attributes.txt_data.iter();
                    let relays = attributes.filter_map(|attribute| {
                        std::str::from_utf8(attribute).ok()?.strip_prefix(RELAY)?.parse().ok()
                    });
                    relays.take(1).for_each(|relay| *node = node.clone().with_relay_url(relay));
                }
                _ => {}
            }
        }

        for record in records() {
            let address: IpAddr = match &record.data {
                RData::A(address) => address.0.into(),
                RData::AAAA(address) => address.0.into(),
                _ => continue,
            };
            if let Some((id, port)) = hosts.get(&record.name)
                && let Some(node) = nodes.get_mut(id)
            {
                *node = node.clone().with_ip_addr((address, *port).into());
            }
        }

        nodes.into_values().filter(|node| !node.is_empty()).collect()
    }

    /// Parses the peer id from an instance name of this service.
    fn node_of(&self, name: &Name) -> Option<PeerId> {
        if name.base_name() != self.name {
            return None;
        }
        std::str::from_utf8(name.iter().next()?).ok()?.parse().ok()
    }
}

fn is_loopback(address: &iroh::TransportAddr) -> bool {
    matches!(address, iroh::TransportAddr::Ip(address) if address.ip().is_loopback())
}

/// In multicast DNS the highest bit of a class has a meaning of its own.
fn is_internet(class: DNSClass) -> bool {
    u16::from(class) & 0x7fff == u16::from(DNSClass::IN)
}

fn name(labels: &[&str]) -> Name {
    let labels = labels.iter().map(|label| label.as_bytes());
    let mut name =
        Name::from_labels(labels).expect("labels of letters and digits are short enough");
    name.set_fqdn(true);
    name
}

fn below(label: &str, domain: &Name) -> Name {
    domain.prepend_label(label.as_bytes()).expect("an id is shorter than a label may be")
}

fn encode(packet: &Packet) -> Vec<u8> {
    packet.to_vec().expect("names and addresses can be encoded")
}

#[cfg(any(test, feature = "fuzzing"))]
pub(in crate::discovery) mod fuzzing {
    use super::*;

    const LABEL: &str = "0123456789abcdef";

    /// Returns true if a packet decodes to a message about the service.
    pub(in crate::discovery) fn is_read(packet: &[u8]) -> bool {
        MdnsService::new(LABEL).read(packet).is_some()
    }

    pub(in crate::discovery) fn samples(node: &EndpointAddr) -> Vec<Vec<u8>> {
        let service = MdnsService::new(LABEL);
        vec![service.question().to_vec(), service.response(node)]
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    fn node(seed: u8) -> EndpointAddr {
        EndpointAddr::new(SecretKey::from_bytes(&[seed; 32]).public())
    }

    fn at(node: EndpointAddr, addresses: &[&str]) -> EndpointAddr {
        let addresses = addresses.iter().map(|address| address.parse().unwrap());
        addresses.fold(node, EndpointAddr::with_ip_addr)
    }

    fn service() -> MdnsService {
        MdnsService::new("0123456789abcdef")
    }

    #[test]
    fn packets_round_trip() {
        let relay = "https://relay.example.org".parse().unwrap();
        let advertised = at(node(1), &["192.0.2.1:4433", "192.0.2.2:4434", "[2001:db8::1]:4433"]);
        let advertised = advertised.with_relay_url(relay);
        let with_loopback = at(advertised.clone(), &["127.0.0.1:4433"]);
        let answer = service().response(&with_loopback);
        assert_eq!(service().read(&answer), Some(MdnsMessage::Answer(vec![advertised])));
        assert_eq!(service().read(service().question()), Some(MdnsMessage::Question));
        let other = MdnsService::new("fedcba9876543210");
        assert_eq!((other.read(&answer), other.read(service().question())), (None, None));
    }

    #[test]
    fn labels_and_packets_fit_their_size_limits() {
        let addresses: Vec<_> =
            (1..=64).map(|i| format!("[2001:db8::{i}]:{}", 65535 - i)).collect();
        let addresses: Vec<_> = addresses.iter().map(String::as_str).collect();
        let answer = service().response(&at(node(255), &addresses));
        assert!(answer.len() <= MAX_SENT_BYTES);
        let packet = Packet::from_vec(&answer).unwrap();
        let records = packet.answers.iter().chain(&packet.additionals);
        let longest = records.flat_map(|record| record.name.iter().map(<[u8]>::len)).max();
        assert_eq!(longest, Some("-65535".len() + 52), "RFC 1035 allows 63");
        let Some(MdnsMessage::Answer(nodes)) = service().read(&answer) else { panic!("no answer") };
        assert!(nodes[0].addrs.len() > 5);
    }

    /// As `swarm-discovery` writes it, by which nodes of release 0.1 find each other.
    #[test]
    fn records_match_those_of_earlier_releases() {
        let answer = service().response(&at(node(1), &["192.0.2.1:4433"]));
        let packet = Packet::from_vec(&answer).unwrap();
        let id = to_base32(node(1).id.as_bytes());
        let texts: Vec<_> = packet.answers.iter().map(|record| record.name.to_string()).collect();
        let instance = format!("{id}._0123456789abcdef._udp.local.");
        assert_eq!(texts, ["_0123456789abcdef._udp.local.", &instance]);
        assert_eq!(packet.additionals[0].name.to_string(), format!("{id}-4433.local."));
        assert!(
            packet.answers.iter().all(|record| record.dns_class == DNSClass::IN && record.ttl > 0)
        );
    }
}
