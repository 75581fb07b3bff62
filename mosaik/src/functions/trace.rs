//! W3C Trace Context propagation for calls.

use std::{collections::HashMap, fmt, future::Future};

use serde::{Deserialize, Serialize};

/// The longest `tracestate` that travels, in bytes; a longer one is left out, as the standard
/// allows.
const MAX_STATE_BYTES: usize = 512;

tokio::task_local! {
    static CURRENT: TraceContext;
}

/// The position of a call in a distributed trace.
///
/// It propagates to calls made within [`scope`](TraceContext::scope), and to the calls that their
/// handlers make. It follows the W3C recommendation [Trace
/// Context](https://www.w3.org/TR/trace-context/) and is passed on unchanged; code that records
/// spans inserts its own id.
///
/// With `opentelemetry` a `HashMap` of headers is the carrier on both sides:
///
/// ```
/// use std::collections::HashMap;
///
/// use mosaik::functions::TraceContext;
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
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TraceContext {
    trace_id: [u8; 16],
    parent_id: [u8; 8],
    flags: u8,
    state: String,
}

impl TraceContext {
    /// Reads the headers `traceparent` and `tracestate`, whatever their case; none if the first is
    /// missing or malformed.
    pub fn from_headers<'a, K, V>(headers: impl IntoIterator<Item = (&'a K, &'a V)>) -> Option<Self>
    where
        K: AsRef<str> + 'a,
        V: AsRef<str> + 'a,
    {
        let (mut parent, mut state) = (None, "");
        for (name, value) in headers {
            let (name, value) = (name.as_ref(), value.as_ref().trim());
            if name.eq_ignore_ascii_case("traceparent") {
                parent = Some(value);
            } else if name.eq_ignore_ascii_case("tracestate") && value.len() <= MAX_STATE_BYTES {
                state = value;
            }
        }
        let this = Self::from_traceparent(parent?)?;
        Some(Self { state: state.to_owned(), ..this })
    }

    fn from_traceparent(text: &str) -> Option<Self> {
        let mut parts = text.split('-');
        let version: [u8; 1] = hex(parts.next()?)?;
        let [trace_id, parent_id] = [parts.next()?, parts.next()?];
        let (trace_id, parent_id, [flags]) = (hex(trace_id)?, hex(parent_id)?, hex(parts.next()?)?);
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
        format!("00-{}-{}-{flags:02x}", Hex(trace_id), Hex(parent_id))
    }

    /// The context in which this is called, if there is one: that of the call that a handler works
    /// on, or of the innermost [`scope`](Self::scope).
    #[must_use]
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok()
    }

    /// Runs `work` in this context: the calls that it makes take it along.
    pub async fn scope<F: Future>(self, work: F) -> F::Output {
        CURRENT.scope(self, work).await
    }

    /// Validates a context received from a peer; `None` if it is invalid.
    pub(super) fn checked(self) -> Option<Self> {
        let is_valid = self.trace_id != [0; 16]
            && self.parent_id != [0; 8]
            && self.state.len() <= MAX_STATE_BYTES;
        is_valid.then_some(self)
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.traceparent())
    }
}

impl fmt::Debug for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TraceContext").field(&format_args!("{self}")).finish()
    }
}

struct Hex<'a>(&'a [u8]);

impl fmt::Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Lower-case digits of exactly this many bytes.
fn hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let digit = |digit: u8| match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'a'..=b'f' => Some(digit - b'a' + 10),
        _ => None,
    };
    let mut bytes = [0; N];
    let (pairs, rest) = text.as_bytes().as_chunks::<2>();
    if pairs.len() != N || !rest.is_empty() {
        return None;
    }
    for (byte, [high, low]) in bytes.iter_mut().zip(pairs) {
        *byte = digit(*high)? << 4 | digit(*low)?;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    fn read(headers: &[(&str, &str)]) -> Option<TraceContext> {
        TraceContext::from_headers(headers.iter().map(|(name, value)| (name, value)))
    }

    #[test]
    fn headers_come_out_as_they_went_in() {
        let trace = read(&[("TraceParent", PARENT), ("tracestate", "rojo=00f067aa0ba902b7")]);
        let headers = trace.unwrap().to_headers();
        assert_eq!(headers["traceparent"], PARENT);
        assert_eq!(headers["tracestate"], "rojo=00f067aa0ba902b7");
        assert_eq!(read(&[("traceparent", &format!(" {PARENT} "))]).unwrap().to_string(), PARENT);
        let long = "x".repeat(MAX_STATE_BYTES + 1);
        let trace = read(&[("traceparent", PARENT), ("tracestate", &long)]).unwrap();
        assert_eq!(trace.to_headers().len(), 1);
    }

    #[test]
    fn a_later_version_is_read_and_what_is_malformed_is_not() {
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
