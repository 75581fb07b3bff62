//! Parses the relay and address service settings from flags and environment variables.

use std::str::FromStr;

use iroh::{RelayMode, RelayUrl};
use thiserror::Error;

use crate::network::AddressServices;

/// One value of `--relay`: a relay, or `none`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Relay(Option<RelayUrl>);

/// The text names no relay.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("a relay is a URL such as https://relay.example.org, or `none`")]
pub(crate) struct RelayError;

impl FromStr for Relay {
    type Err = RelayError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.eq_ignore_ascii_case("none") {
            return Ok(Self(None));
        }
        // In `host:port`, the URL parser would read the host as the scheme.
        let url = text.parse::<RelayUrl>().ok();
        let url = url.filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host());
        url.map(|url| Self(Some(url))).ok_or(RelayError)
    }
}

/// Combines all `--relay` values into one mode.
pub(super) fn mode(relays: Vec<Relay>) -> RelayMode {
    if relays.is_empty() {
        return RelayMode::Default;
    }
    let urls: Vec<_> = relays.into_iter().filter_map(|Relay(url)| url).collect();
    if urls.is_empty() { RelayMode::Disabled } else { RelayMode::custom(urls) }
}

pub(super) fn address_services(are_used: bool) -> AddressServices {
    if are_used { AddressServices::Default } else { AddressServices::Disabled }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relay_has_a_scheme_and_a_host() {
        let own = "https://relay.example.org".parse::<Relay>().unwrap();
        std::assert_matches!(mode(vec![own]), RelayMode::Custom(_));
        assert_eq!("none".parse(), Ok(Relay(None)));
        for text in ["relay.example.org", "relay.example.org:443", "ftp://relay.example.org", ""] {
            assert_eq!(text.parse::<Relay>(), Err(RelayError), "{text}");
        }
    }
}
