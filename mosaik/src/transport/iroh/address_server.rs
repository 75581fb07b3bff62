//! Address servers that users run themselves.

use std::{borrow::Cow, fmt, str::FromStr};

use iroh::{
    TransportAddr,
    address_lookup::{AddrFilter, DnsAddressLookup, PkarrPublisher, PkarrResolver},
    endpoint,
};
use thiserror::Error;
use url::Url;

use crate::transport::scope::AddressScope;

/// Maximum IP addresses published; the rest are left out. A record holds 1,000 bytes, including the
/// relay's URL.
const MAX_IP_ADDRESSES: usize = 8;
/// The prefix that marks a domain.
const DNS: &str = "dns:";
/// Maximum domain length: the 253 characters of a DNS name, less the node id and `_iroh`.
const MAX_DOMAIN_LENGTH: usize = 253 - 59;

/// A server where nodes publish their addresses and look up those of peers by id.
///
/// It is written as the URL under which it keeps a record for each node, and speaks the protocol of
/// [pkarr relays](https://pkarr.org), as `iroh-dns-server` does at `/pkarr`.
///
/// The same server may also serve DNS. Written as `dns:` followed by its domain, it is used only
/// for look-ups and nothing is published. DNS resolvers cache the responses, so many look-ups cost
/// the server one request.
///
/// ```
/// use mosaik::network::AddressServer;
///
/// let server: AddressServer = "https://addresses.example.org/pkarr".parse()?;
/// let look_up_only: AddressServer = "dns:addresses.example.org".parse()?;
/// assert!("addresses.example.org".parse::<AddressServer>().is_err());
/// # Ok::<_, mosaik::network::AddressServerError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AddressServer(Protocol);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Protocol {
    Pkarr(Url),
    /// The domain.
    Dns(String),
}

/// The text is neither the URL nor the domain of an address server.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error(
    "`{0}` is no URL with http or https, such as https://addresses.example.org/pkarr, and no domain, such as dns:addresses.example.org"
)]
pub struct AddressServerError(String);

impl AddressServer {
    /// Has the endpoint publish its addresses at the server, and look those of others up there.
    pub(super) fn add_to(&self, builder: endpoint::Builder) -> endpoint::Builder {
        let url = match &self.0 {
            Protocol::Pkarr(url) => url,
            Protocol::Dns(domain) => {
                return builder.address_lookup(DnsAddressLookup::builder(domain.clone()));
            }
        };

        let publisher = PkarrPublisher::builder(url.clone());
        builder
            .address_lookup(
                publisher.addr_filter(AddrFilter::new(|addrs| Cow::Owned(published(addrs)))),
            )
            .address_lookup(PkarrResolver::builder(url.clone()))
    }
}

/// Selects the addresses to publish: the relay and the IP addresses of the widest scope.
fn published(addrs: &[TransportAddr]) -> Vec<TransportAddr> {
    let relays = addrs.iter().filter(|addr| addr.is_relay());
    let mut ips: Vec<_> = addrs.iter().filter(|addr| addr.is_ip()).collect();
    ips.sort_by_key(|addr| match addr {
        TransportAddr::Ip(address) => Some(AddressScope::of(address.ip())),
        _ => None,
    });
    relays.chain(ips.into_iter().take(MAX_IP_ADDRESSES)).cloned().collect()
}

impl FromStr for AddressServer {
    type Err = AddressServerError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Some(domain) = text.strip_prefix(DNS) {
            let domain = domain.trim_end_matches('.');
            let protocol = is_domain(domain).then(|| Protocol::Dns(domain.to_lowercase()));
            return protocol.map(Self).ok_or_else(|| AddressServerError(text.to_owned()));
        }

        // The id of a node follows as one more segment.
        let url = text.trim_end_matches('/').parse::<Url>().ok();
        let url = url.filter(|url| matches!(url.scheme(), "http" | "https"));
        url.map(|url| Self(Protocol::Pkarr(url))).ok_or_else(|| AddressServerError(text.to_owned()))
    }
}

fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| {
        let is_letter = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
        (1..=63).contains(&label.len()) && label.chars().all(is_letter)
    };
    text.len() <= MAX_DOMAIN_LENGTH && text.split('.').all(is_label)
}

impl fmt::Display for AddressServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Protocol::Pkarr(url) => url.fmt(f),
            Protocol::Dns(domain) => write!(f, "{DNS}{domain}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trailing_slash_in_url_is_ignored() {
        let server = |text: &str| text.parse::<AddressServer>().unwrap();
        let url = "https://addresses.example.org/pkarr";
        assert_eq!(server(&format!("{url}/")), server(url));
        assert_eq!(server(url).to_string(), url);
    }

    #[test]
    fn a_domain_is_written_behind_dns() {
        let server = |text: &str| text.parse::<AddressServer>();
        let written = server("dns:Addresses.Example.org.").unwrap().to_string();
        assert_eq!(written, "dns:addresses.example.org");
        let long = format!("dns:{}", ["a"; 100].join("."));
        for text in ["dns:", "dns:.", "dns:a..b", "dns:https://a.b", "dns:a b", &long] {
            assert!(server(text).is_err(), "{text}");
        }
    }

    #[test]
    fn addresses_that_reach_furthest_are_published() {
        let ip = |text: &str| TransportAddr::Ip(text.parse().unwrap());
        let mut all: Vec<_> = (0..9).map(|net| ip(&format!("172.17.{net}.1:7"))).collect();
        all.push(ip("203.0.113.5:7"));
        let published = published(&all);
        assert_eq!((published.len(), &published[0]), (MAX_IP_ADDRESSES, &all[9]));
    }
}
