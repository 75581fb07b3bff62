//! The W3C trace context and its encodings.

use std::{
    collections::{HashMap, HashSet},
    fmt,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    schema,
    util::hex::{array_from_hex, hex},
};

/// The longest `tracestate` that travels, in bytes. A longer one loses whole entries.
const MAX_STATE_BYTES: usize = 512;
/// The most entries of a `tracestate`, by the standard. Further ones are dropped.
const MAX_STATE_ENTRIES: usize = 32;
/// Longer entries are the first that a `tracestate` loses.
const LARGE_ENTRY_BYTES: usize = 128;
/// The size of the longest encoded context: both ids, the flags, and the state with its length.
pub(crate) const MAX_ENCODED_BYTES: usize = 16 + 8 + 1 + 2 + MAX_STATE_BYTES;

/// The position of a call in a distributed trace.
///
/// The [current](TraceContext::current) context travels with calls, commands and
/// [`Traced`](super::Traced) items. It follows the W3C recommendation [Trace
/// Context](https://www.w3.org/TR/trace-context/). Without a [`Propagator`](super::Propagator) it
/// is passed on unchanged.
///
/// With `opentelemetry` a `HashMap` of headers is the carrier on both sides:
///
/// ```
/// use std::collections::HashMap;
///
/// use mosaik::trace::TraceContext;
///
/// // propagator.inject_context(&context, &mut headers);
/// let traceparent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
/// let headers = HashMap::from([("traceparent".to_owned(), traceparent.to_owned())]);
/// let trace = TraceContext::from_headers(&headers).expect("it is well formed");
///
/// // In the handler, `call.trace()` is the same, and
/// // `propagator.extract(&trace.to_headers())` reads it.
/// assert_eq!(trace.to_headers(), headers);
/// ```
#[derive(Clone, derive_more::Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[debug("TraceContext({self})")]
pub struct TraceContext {
    trace_id: [u8; 16],
    parent_id: [u8; 8],
    flags: u8,
    state: String,
}

impl TraceContext {
    /// Reads the headers `traceparent` and `tracestate`, whatever their case; none if the first is
    /// missing, malformed, or repeated with another value.
    ///
    /// Several `tracestate` headers are combined in order. The first entry of each key is kept, up
    /// to 32. Beyond 512 bytes, entries are dropped from the end, first those over 128 bytes.
    pub fn from_headers<'a, K, V>(headers: impl IntoIterator<Item = (&'a K, &'a V)>) -> Option<Self>
    where
        K: AsRef<str> + 'a,
        V: AsRef<str> + 'a,
    {
        let mut parent = None;
        let mut states = Vec::new();

        for (name, value) in headers {
            let name = name.as_ref();
            let value = value.as_ref().trim();
            if name.eq_ignore_ascii_case("traceparent") && *parent.get_or_insert(value) != value {
                return None;
            } else if name.eq_ignore_ascii_case("tracestate") {
                states.push(value);
            }
        }

        let this = Self::from_traceparent(parent?)?;
        Some(Self { state: combine_states(&states), ..this })
    }

    fn from_traceparent(text: &str) -> Option<Self> {
        let mut parts = text.split('-');
        let version: [u8; 1] = from_lower_hex(parts.next()?)?;
        let trace_id = from_lower_hex(parts.next()?)?;
        let parent_id = from_lower_hex(parts.next()?)?;
        let [flags] = from_lower_hex(parts.next()?)?;

        // Later versions may append parts; version 0xff is invalid.
        let is_known =
            version == [0] && parts.next().is_none() || version != [0] && version != [0xff];
        let is_valid = is_known && trace_id != [0; 16] && parent_id != [0; 8];
        is_valid.then(|| Self { trace_id, parent_id, flags, state: String::new() })
    }

    /// Returns the context as `traceparent` and `tracestate` headers.
    #[must_use]
    pub fn to_headers(&self) -> HashMap<String, String> {
        let mut headers = HashMap::from([("traceparent".to_owned(), self.traceparent())]);
        if !self.state.is_empty() {
            headers.insert("tracestate".to_owned(), self.state.clone());
        }
        headers
    }

    /// The header `traceparent`.
    #[must_use]
    pub fn traceparent(&self) -> String {
        let Self { trace_id, parent_id, flags, .. } = self;
        format!("00-{}-{}-{flags:02x}", hex(trace_id), hex(parent_id))
    }

    pub(crate) const fn is_sampled(&self) -> bool {
        self.flags & 1 == 1
    }

    /// Validates a context received from a peer; `None` if it is invalid.
    pub(crate) fn checked(self) -> Option<Self> {
        self.is_valid().then_some(self)
    }

    pub(super) fn is_valid(&self) -> bool {
        self.trace_id != [0; 16] && self.parent_id != [0; 8] && is_valid_state(&self.state)
    }

    pub(super) fn is_same_trace(&self, other: &Self) -> bool {
        self.trace_id == other.trace_id
    }

    /// Encodes the context for a log entry; `None` if it is invalid.
    pub(crate) fn encode(&self) -> Option<Bytes> {
        if !self.is_valid() {
            return None;
        }
        schema::encode(self).ok()
    }

    /// Decodes and validates the context of a log entry.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        schema::decode(bytes).ok().and_then(Self::checked)
    }
}

/// Joins the entries of `tracestate` headers, as far as they are valid and fit.
fn combine_states(headers: &[&str]) -> String {
    let mut keys = HashSet::new();
    let mut entries: Vec<_> = headers
        .iter()
        .flat_map(|header| header.split(',').map(str::trim))
        .filter(|entry| !entry.is_empty() && is_valid_state(entry))
        .filter(|entry| keys.insert(entry.split('=').next()))
        .take(MAX_STATE_ENTRIES)
        .collect();

    loop {
        let state = entries.join(",");
        if state.len() <= MAX_STATE_BYTES {
            return state;
        }
        let large = entries.iter().rposition(|entry| entry.len() > LARGE_ENTRY_BYTES);
        entries.remove(large.unwrap_or(entries.len() - 1));
    }
}

/// Returns true if `state` is short enough, and safe to write into a header.
fn is_valid_state(state: &str) -> bool {
    let is_printable = |byte| matches!(byte, b'\t' | b' '..=b'~');
    state.len() <= MAX_STATE_BYTES && state.bytes().all(is_printable)
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.traceparent())
    }
}

/// Lower-case digits of exactly this many bytes.
fn from_lower_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    if text.bytes().any(|digit| digit.is_ascii_uppercase()) {
        return None;
    }
    array_from_hex(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    fn read(headers: &[(&str, &str)]) -> Option<TraceContext> {
        TraceContext::from_headers(headers.iter().map(|(name, value)| (name, value)))
    }

    #[test]
    fn headers_round_trip() {
        let trace = read(&[("TraceParent", PARENT), ("tracestate", "rojo=00f067aa0ba902b7")]);
        let headers = trace.unwrap().to_headers();
        assert_eq!(headers["traceparent"], PARENT);
        assert_eq!(headers["tracestate"], "rojo=00f067aa0ba902b7");
        assert_eq!(read(&[("traceparent", &format!(" {PARENT} "))]).unwrap().to_string(), PARENT);
        let long = "x".repeat(MAX_STATE_BYTES + 1);
        let trace = read(&[("traceparent", PARENT), ("tracestate", &long)]).unwrap();
        assert_eq!(trace.to_headers().len(), 1);
    }

    fn state(headers: &[&str]) -> String {
        let mut headers: Vec<_> = headers.iter().map(|value| ("tracestate", *value)).collect();
        headers.push(("traceparent", PARENT));
        read(&headers).unwrap().state
    }

    #[test]
    fn tracestate_headers_are_combined_in_order() {
        assert_eq!(state(&["a=1, b=2", "", "c=3,,a=4", "d=\r\nHost: x,e=5"]), "a=1,b=2,c=3,e=5");
    }

    #[test]
    fn long_tracestate_loses_whole_entries() {
        let entry = |key: usize, bytes: usize| format!("k{key:02}={}", "x".repeat(bytes - 4));
        let kept = |sizes: &[usize]| {
            let entries: Vec<_> = (0..).zip(sizes).map(|(key, size)| entry(key, *size)).collect();
            let state = state(&[&entries.join(",")]);
            let position = |kept| entries.iter().position(|entry| entry == kept).unwrap();
            state.split(',').map(position).collect::<Vec<_>>()
        };
        assert_eq!(kept(&[255, 256]), [0, 1]);
        assert_eq!(kept(&[128; 5]), [0, 1, 2]);
        assert_eq!(kept(&[200, 200, 100, 100]), [0, 2, 3]);
        assert_eq!(kept(&[600, 5]), [1]);
        assert_eq!(kept(&[5; 40]), Vec::from_iter(0..32));
    }

    #[test]
    fn conflicting_traceparent_headers_give_no_context() {
        let other = PARENT.replace("4bf", "5bf");
        assert_eq!(read(&[("traceparent", PARENT), ("TraceParent", &other)]), None);
        assert!(read(&[("traceparent", PARENT), ("traceparent", PARENT)]).is_some());
    }

    #[test]
    fn only_a_valid_context_is_decoded() {
        let longest = "x".repeat(MAX_STATE_BYTES);
        let trace = read(&[("traceparent", PARENT), ("tracestate", &longest)]).unwrap();
        let bytes = trace.encode().unwrap();
        assert_eq!(bytes.len(), MAX_ENCODED_BYTES);
        assert_eq!(TraceContext::decode(&bytes).as_ref(), Some(&trace));
        for invalid in [
            TraceContext { trace_id: [0; 16], ..trace.clone() },
            TraceContext { parent_id: [0; 8], ..trace.clone() },
            TraceContext { state: longest + "x", ..trace.clone() },
            TraceContext { state: "a=b\r\nHost: c".into(), ..trace },
        ] {
            assert_eq!(invalid.encode(), None);
            assert_eq!(TraceContext::decode(&schema::encode(&invalid).unwrap()), None);
        }
    }

    #[test]
    fn later_versions_parse_and_malformed_headers_do_not() {
        let later = PARENT.replacen("00", "cc", 1) + "-more";
        assert_eq!(read(&[("traceparent", &later)]).unwrap().traceparent(), PARENT);
        let bad = [
            "".to_owned(),
            "00".to_owned(),
            PARENT.to_uppercase(),
            PARENT.replacen("00", "ff", 1),
            PARENT.replace("4bf92f3577b34da6a3ce929d0e0e4736", &"0".repeat(32)),
            PARENT.replace("00f067aa0ba902b7", &"0".repeat(16)),
            format!("{PARENT}-more"),
            PARENT.replace("-01", "-1"),
            PARENT.replace("4bf", "4b"),
            PARENT.replace("4bf", "4bé"),
        ];
        for text in bad {
            assert_eq!(read(&[("traceparent", &text)]), None, "{text}");
        }
        assert_eq!(read(&[("tracestate", "a=b")]), None);
    }
}
