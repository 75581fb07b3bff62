//! The way to a node's relays: the proxy, and a warning while none of its own is reached.

use std::{env, time::Duration};

use hyper_util::client::proxy::matcher::Matcher;
use iroh::{
    RelayMode, RelayUrl, Watcher,
    endpoint::{Endpoint, RelayStatus},
};
use tokio::time::timeout;
use url::Url;

use super::options::Internet;
use crate::system::tasks::Tasks;

/// The time without a relay after which a node warns.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// Returns the proxy in `HTTPS_PROXY`, unless `NO_PROXY` lists all relays. iroh's own reading of the variables
/// prefers `HTTP_PROXY`, and ignores `NO_PROXY`.
pub(super) fn proxy_from_env(relays: &RelayMode) -> Option<Url> {
    let variable =
        |name: &str| env::var(name).or_else(|_| env::var(name.to_lowercase())).unwrap_or_default();
    proxy(&relays.relay_map().urls::<Vec<_>>(), &variable("HTTPS_PROXY"), &variable("NO_PROXY"))
}

fn proxy(relays: &[RelayUrl], proxy: &str, exceptions: &str) -> Option<Url> {
    let matcher = Matcher::builder().all(proxy).no(exceptions).build_lossy();
    let mut relays = relays.iter().filter_map(|relay| relay.as_str().parse().ok());
    let intercept = relays.find_map(|relay| matcher.intercept(&relay))?;

    let scheme = intercept.uri().scheme_str()?;
    if !matches!(scheme, "http" | "https") {
        tracing::warn!(
            "relays are dialled directly, since HTTPS_PROXY is a proxy of {scheme}; name one of HTTP"
        );
        return None;
    }

    // The matcher completes an address without a scheme, and takes the password out of any.
    let address = proxy.split_once("://").map_or(proxy, |(_, address)| address);
    format!("{scheme}://{address}").parse().ok()
}

/// Warns whenever a node that was given relays has been without one for a while.
pub(super) fn watch_named(endpoint: &Endpoint, internet: &Internet, tasks: &Tasks) {
    let Internet::Used { relays: RelayMode::Custom(relays), .. } = internet else { return };
    if relays.is_empty() {
        return;
    }

    let names = Vec::from_iter(
        relays.urls::<Vec<_>>().iter().map(|url| url.origin().ascii_serialization()),
    );
    let mut status = endpoint.home_relay_status();
    tasks.spawn("transport.relays", async move {
        loop {
            if timeout(WARN_AFTER, until_connected_is(true, &mut status)).await.is_err() {
                let cause = status.get().iter().find_map(|relay| Some(format!("{:#}", relay.last_error()?)));
                tracing::warn!(
                    cause,
                    "no relay is reached ({}), so only peers with a direct path are; check the URL, \
                     HTTPS_PROXY, and for a private authority --tls-root-file",
                    names.join(", ")
                );
                until_connected_is(true, &mut status).await;
                tracing::info!("a relay is reached");
            }
            until_connected_is(false, &mut status).await;
        }
    });
}

async fn until_connected_is(wanted: bool, status: &mut impl Watcher<Value = Vec<RelayStatus>>) {
    while status.get().iter().any(RelayStatus::is_connected) != wanted {
        if status.updated().await.is_err() {
            // The endpoint is gone, and the node's tasks end next.
            std::future::pending::<()>().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxy_is_used_unless_all_relays_are_excepted() {
        let relays = ["https://a.internal", "https://b.example"].map(|url| url.parse().unwrap());
        let chosen = |url, exceptions| proxy(&relays, url, exceptions).map(String::from);

        assert_eq!(
            chosen("http://me:pw@proxy:3128", ".internal").unwrap(),
            "http://me:pw@proxy:3128/"
        );
        assert_eq!(chosen("proxy:3128", "").unwrap(), "http://proxy:3128/");
        assert_eq!(chosen("proxy:3128", ".internal,b.example"), None);
        assert_eq!(chosen("socks5://proxy:1080", ""), None);
        assert_eq!(chosen("", ""), None);
    }
}
