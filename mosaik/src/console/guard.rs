//! Decides which HTTP requests the console serves.

use std::net::{IpAddr, SocketAddr};

use hyper::{
    Method, Request,
    header::{AUTHORIZATION, COOKIE, HOST, HeaderName},
    http::uri::Authority,
};

/// The outcome of checking a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RequestVerdict {
    Allowed,
    /// The URL has the token. The response sets this cookie, and redirects to a URL without it.
    SignedIn(String),
    /// A page elsewhere may have pointed its own name at this address (DNS rebinding).
    UnknownHost,
    /// A script or an element of another site has made the request.
    CrossSite,
    NoToken,
    NotRead,
}

pub(super) struct RequestGuard {
    /// The digest of the token. Digests compare in constant time, whatever the lengths of tokens.
    token: blake3::Hash,
    /// It has the port in it, since browsers share cookies among the ports of a host.
    cookie: String,
    hosts: Vec<String>,
}

impl RequestGuard {
    pub(super) fn new(token: &str, hosts: Vec<String>, address: SocketAddr) -> Self {
        Self {
            token: blake3::hash(token.as_bytes()),
            cookie: format!("mosaik-console-{}", address.port()),
            hosts,
        }
    }

    pub(super) fn check<B>(&self, request: &Request<B>) -> RequestVerdict {
        let all = |name: HeaderName| {
            request
                .headers()
                .get_all(name)
                .into_iter()
                .map(|value| value.to_str().unwrap_or_default())
        };

        if !matches!(all(HOST).collect::<Vec<_>>()[..], [host] if self.is_known_host(host)) {
            return RequestVerdict::UnknownHost;
        }

        let mut sites = all(HeaderName::from_static("sec-fetch-site"));
        if request.uri().path() != "/"
            && sites.any(|site| site == "cross-site" || site == "same-site")
        {
            return RequestVerdict::CrossSite;
        }

        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return RequestVerdict::NotRead;
        }

        let is_token = |given: &&str| blake3::hash(given.as_bytes()) == self.token;
        if request.uri().path() == "/"
            && let Some(token) = parameter(request, "token").filter(is_token)
        {
            let name = &self.cookie;
            return RequestVerdict::SignedIn(format!("{name}={token}; HttpOnly; SameSite=Lax"));
        }

        let cookies = all(COOKIE).flat_map(|line| line.split(';'));
        let cookies = cookies
            .filter_map(|cookie| cookie.trim().strip_prefix(&self.cookie)?.strip_prefix('='));
        let bearers = all(AUTHORIZATION).filter_map(|line| line.strip_prefix("Bearer "));
        match cookies.chain(bearers).find(is_token) {
            Some(_) => RequestVerdict::Allowed,
            None => RequestVerdict::NoToken,
        }
    }

    /// Any port is accepted, since a tunnel changes it.
    fn is_known_host(&self, host: &str) -> bool {
        let Ok(authority) = host.parse::<Authority>() else { return false };
        let name = authority.host();
        let mut known = self.hosts.iter().map(String::as_str).chain(["localhost"]);
        name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || known.any(|known| known.eq_ignore_ascii_case(name))
    }
}

/// Returns the value of a parameter in the URL's query.
pub(super) fn parameter<'a, B>(request: &'a Request<B>, name: &str) -> Option<&'a str> {
    request.uri().query()?.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::{RequestVerdict::*, *};

    const TOKEN: &str = "0123456789abcdef";

    fn check(path: &str, headers: &[(&str, &str)]) -> RequestVerdict {
        let request =
            headers.iter().fold(Request::get(path), |builder, (k, v)| builder.header(*k, *v));
        let hosts = vec!["ops.example.org".to_owned()];
        RequestGuard::new(TOKEN, hosts, ([127, 0, 0, 1], 80).into())
            .check(&request.body(()).unwrap())
    }

    fn check_with_token(path: &str, headers: &[(&str, &str)]) -> RequestVerdict {
        let bearer = format!("Bearer {TOKEN}");
        check(path, &[headers, &[("authorization", bearer.as_str())]].concat())
    }

    #[test]
    fn host_must_be_an_address_or_an_allowed_name() {
        for host in ["localhost", "LOCALHOST:9", "127.0.0.1:80", "[::1]:80", "ops.example.org:1"] {
            assert_eq!(check_with_token("/", &[("host", host)]), Allowed, "{host}");
        }
        for host in ["", "example.org", "localhost.example.org", "127.0.0.1.example.org", "a b"] {
            assert_eq!(check_with_token("/", &[("host", host)]), UnknownHost, "{host}");
        }
        assert_eq!(check_with_token("/", &[]), UnknownHost);
        assert_eq!(check_with_token("/", &[("host", "localhost"), ("host", "x.org")]), UnknownHost);
    }

    #[test]
    fn cross_site_requests_are_refused_except_navigation() {
        let headers = [("host", "localhost"), ("sec-fetch-site", "cross-site")];
        assert_eq!(check_with_token("/", &headers), Allowed);
        assert_eq!(check_with_token("/events", &headers), CrossSite);
    }

    #[test]
    fn token_is_taken_from_the_url_a_cookie_or_a_header() {
        let with = |path: &str, name: &str, value: &str| {
            check(path, &[("host", "localhost"), (name, value)])
        };
        let cookie = format!("mosaik-console-80={TOKEN}");
        let signed_in = SignedIn(format!("{cookie}; HttpOnly; SameSite=Lax"));
        assert_eq!(with(&format!("/?token={TOKEN}"), "accept", "*"), signed_in);
        assert_eq!(with("/events", "cookie", &format!("a=b; {cookie}")), Allowed);
        assert_eq!(with("/events", "authorization", &format!("Bearer {TOKEN}")), Allowed);
        for wrong in ["", &TOKEN[..15], &format!("{TOKEN}0"), &TOKEN.to_uppercase()] {
            assert_eq!(with(&format!("/?token={wrong}"), "accept", "*"), NoToken);
            assert_eq!(with("/", "cookie", &format!("mosaik-console-80={wrong}")), NoToken);
            assert_eq!(with("/", "authorization", &format!("Bearer {wrong}")), NoToken);
        }
    }
}
