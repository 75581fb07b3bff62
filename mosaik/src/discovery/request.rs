//! Discovery requests: one request and its response per stream.
//!
//! An older peer responds to a request that it does not know with `Unknown`.

use std::{collections::BTreeSet, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    catalog::SyncItem, description::Description, entry::RawEntry, refusal::Refusal,
    shared::DiscoveryState, skew::ClockSkew, version::PeerEntryVersion,
};
use crate::{
    discovery::credential::Ticket,
    id::{PeerId, UniqueId},
    schema,
    system::clock::from_micros,
    transport::{
        CloseReason, Exchange, Link, MessageError, OpenError, ReceiveLimits, RecvStream,
        RequestError, SendStream, StreamKind, decode_message,
    },
};

/// The timeout for each side of a request. Callers get `Error::Timeout` beyond it.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The largest request, in bytes: enough for the ids of all tickets of a peer. A larger one is not
/// read, and counts as a refusal.
const REQUEST_LIMIT: usize = 40 * 1024;
/// The largest response, in bytes: a record of the largest size with its attachments. A larger one
/// is not read, and counts as a refusal.
const RESPONSE_LIMIT: usize = 320 * 1024;
/// The largest response to `Describe`, in bytes. A larger one is not read, and counts as a refusal.
const DESCRIPTION_LIMIT: usize = 64 * 1024;
/// The largest acknowledgement, in bytes; a later version may add fields. A larger one is not read,
/// and counts as a refusal.
const ACK_LIMIT: usize = 1024;

/// A request to a peer. Later versions append variants, and fields to variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum DiscoveryRequest {
    /// Measures the round-trip time.
    Ping,
    /// Requests the description of an id.
    Describe(UniqueId),
    /// Requests the newest record of a peer.
    Fetch(PeerId),
    /// Reports clock skew, with both clock readings in microseconds since 1970.
    Skew { ours: u64, yours: u64 },
    /// Requests the bodies of these tickets of the receiver.
    Tickets(BTreeSet<UniqueId>),
    /// Reports that the sender's tickets changed in this version of its record.
    TicketsChanged(PeerEntryVersion),
}

/// The response to a [`DiscoveryRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum DiscoveryResponse {
    /// The receiver does not know the request, which is from a later version.
    Unknown,
    /// Acknowledges a ping or a report.
    Ack,
    Description(Option<Description>),
    Entry(Option<RawEntry>),
    /// The requested tickets that the peer still has.
    Tickets(Vec<Ticket>),
}

/// The variants of [`DiscoveryResponse`] without their payloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
enum DiscoveryResponseKind {
    Unknown,
    Ack,
    Description,
    Entry,
    Tickets,
}

impl DiscoveryRequest {
    /// Returns the kind of response expected from a peer that knows this request.
    fn response_kind(&self) -> DiscoveryResponseKind {
        match self {
            Self::Ping | Self::Skew { .. } | Self::TicketsChanged(_) => DiscoveryResponseKind::Ack,
            Self::Describe(_) => DiscoveryResponseKind::Description,
            Self::Fetch(_) => DiscoveryResponseKind::Entry,
            Self::Tickets(_) => DiscoveryResponseKind::Tickets,
        }
    }

    /// Returns the size limit of the response, in bytes.
    fn response_limit(&self) -> usize {
        match self.response_kind() {
            DiscoveryResponseKind::Unknown | DiscoveryResponseKind::Ack => ACK_LIMIT,
            DiscoveryResponseKind::Description => DESCRIPTION_LIMIT,
            DiscoveryResponseKind::Entry | DiscoveryResponseKind::Tickets => RESPONSE_LIMIT,
        }
    }
}

/// The reason why a request failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum DiscoveryRequestError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Message(#[from] MessageError),
    #[error("the peer aborted the request: {0}")]
    GivenUp(CloseReason),
    #[error("the peer closed the stream without a response")]
    NoResponse,
    #[error("the peer does not know this request")]
    Unknown,
    #[error("the peer responded to another request")]
    Mismatch,
    #[error("the peer did not answer in time")]
    TimedOut,
}

impl DiscoveryRequestError {
    /// Returns the refusal to count, if the peer is at fault.
    fn refusal(&self) -> Option<Refusal> {
        match self {
            Self::Message(error) => Refusal::of_message(error),
            Self::Mismatch => Some(Refusal::Malformed),
            Self::Open(_)
            | Self::GivenUp(_)
            | Self::NoResponse
            | Self::Unknown
            | Self::TimedOut => None,
        }
    }
}

impl From<RequestError> for DiscoveryRequestError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Open(error) => Self::Open(error),
            RequestError::Message(error) => Self::Message(error),
            RequestError::NoResponse => Self::NoResponse,
            RequestError::TimedOut => Self::TimedOut,
            RequestError::Refused(reason) | RequestError::Lost(reason) => Self::GivenUp(reason),
        }
    }
}

/// Sends a request. Returns the response and the round-trip time.
pub(super) async fn send_request(
    shared: &DiscoveryState,
    link: &Link,
    request: &DiscoveryRequest,
) -> Result<(DiscoveryResponse, Duration), DiscoveryRequestError> {
    let outcome = round_trip(link, request).await;
    if let Some(refusal) = outcome.as_ref().err().and_then(DiscoveryRequestError::refusal) {
        shared.refusals().count(refusal);
    }
    outcome
}

/// Sends the request and returns the response that matches it, with the time it took.
async fn round_trip(
    link: &Link,
    request: &DiscoveryRequest,
) -> Result<(DiscoveryResponse, Duration), DiscoveryRequestError> {
    let encoded = schema::encode(request).map_err(|_| MessageError::Encoding)?;
    let limits = ReceiveLimits { bytes: request.response_limit(), time: TIMEOUT };
    let (bytes, took) = link.request(StreamKind::Discovery, encoded, limits).await?;

    // Decode the payload only if the response is of the expected kind.
    let kind: DiscoveryResponseKind = decode_message(&bytes)?;
    if kind == DiscoveryResponseKind::Unknown {
        return Err(DiscoveryRequestError::Unknown);
    }
    if kind != request.response_kind() {
        return Err(DiscoveryRequestError::Mismatch);
    }

    let response: DiscoveryResponse = decode_message(&bytes)?;
    match (request, &response) {
        (DiscoveryRequest::Fetch(peer), DiscoveryResponse::Entry(Some(entry)))
            if entry.peer() != Some(*peer.as_bytes()) =>
        {
            Err(DiscoveryRequestError::Mismatch)
        }
        _ => Ok((response, took)),
    }
}

/// Serves one request of a peer. Unreadable and unknown requests count as refusals.
pub(super) async fn serve(
    shared: &DiscoveryState,
    link: &Link,
    send: SendStream,
    recv: RecvStream,
) {
    let count = |refusal: Option<Refusal>| {
        if let Some(refusal) = refusal {
            shared.refusals().count(refusal);
        }
    };

    let limits = ReceiveLimits { bytes: REQUEST_LIMIT, time: TIMEOUT };
    let exchange = async {
        let mut exchange = Exchange::new(StreamKind::Discovery, link.clone(), (send, recv));
        let Some(request) = exchange.receive_within(limits).await? else { return Ok(()) };
        let response = match decode_message(&request) {
            Ok(request) => handle_request(shared, &link.peer(), request),
            Err(error) => {
                count(Refusal::of_message(&error));
                DiscoveryResponse::Unknown
            }
        };

        let response = schema::encode(&response).map_err(|_| CloseReason::ProtocolViolation);
        exchange.respond(response, Instant::now() + TIMEOUT).await
    };

    let outcome: Result<(), RequestError> = exchange.await;
    if let Err(error) = outcome {
        count(match &error {
            RequestError::Message(error) => Refusal::of_message(error),
            RequestError::TimedOut => Some(Refusal::TimedOut),
            _ => None,
        });
        tracing::debug!(peer = %link.peer().fmt_short(), %error, "failed to serve a request");
    }
}

/// Handles a request and returns the response.
fn handle_request(
    shared: &DiscoveryState,
    from: &PeerId,
    request: DiscoveryRequest,
) -> DiscoveryResponse {
    match request {
        DiscoveryRequest::Ping => DiscoveryResponse::Ack,
        DiscoveryRequest::Describe(id) => {
            DiscoveryResponse::Description(shared.descriptions.get(&id))
        }
        DiscoveryRequest::Fetch(peer) => {
            let record = shared.read(|state| state.record(&peer));
            DiscoveryResponse::Entry(record.map(|record| record.to_raw()))
        }
        DiscoveryRequest::Skew { ours, yours } => {
            let theirs = from_micros(ours);
            let ours = from_micros(yours);
            shared.compare_clocks(ClockSkew { peer: *from, ours, theirs });
            DiscoveryResponse::Ack
        }
        DiscoveryRequest::Tickets(ids) => {
            let local = shared.read(|state| state.local().clone());
            let wanted = local.tickets().iter().filter(|(id, _)| ids.contains(id));
            DiscoveryResponse::Tickets(wanted.map(|(_, ticket)| ticket.clone()).collect())
        }
        DiscoveryRequest::TicketsChanged(version) => {
            shared.want_newer(*from, version);
            DiscoveryResponse::Ack
        }
    }
}

/// Merges a fetched record. Returns true if it was accepted.
pub(super) fn take_fetched(shared: &DiscoveryState, response: DiscoveryResponse) -> bool {
    match response {
        DiscoveryResponse::Entry(Some(entry)) => shared.take(SyncItem::Entry(entry)).is_ok(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The requests of a later version.
    #[derive(Serialize)]
    enum Later {
        Ping {
            since: u64,
        },
        #[expect(dead_code, reason = "keeps the numbers of the variants")]
        B,
        #[expect(dead_code, reason = "keeps the numbers of the variants")]
        C,
        #[expect(dead_code, reason = "keeps the numbers of the variants")]
        D,
        #[expect(dead_code, reason = "keeps the numbers of the variants")]
        E,
        #[expect(dead_code, reason = "keeps the numbers of the variants")]
        F,
        Weather(String),
    }

    #[test]
    fn requests_of_a_later_version_decode_their_known_prefix() {
        let decode = |later: &Later| {
            schema::decode_prefix::<DiscoveryRequest>(&schema::encode(later).unwrap())
        };
        assert_eq!(decode(&Later::Ping { since: 7 }), Ok(DiscoveryRequest::Ping));
        assert!(decode(&Later::Weather("fine?".into())).is_err());
    }

    #[test]
    fn response_kind_is_its_first_byte() {
        let kind = |response: DiscoveryResponse| {
            schema::decode_prefix::<DiscoveryResponseKind>(&schema::encode(&response).unwrap())
                .unwrap()
        };
        assert_eq!(kind(DiscoveryResponse::Unknown), DiscoveryResponseKind::Unknown);
        assert_eq!(kind(DiscoveryResponse::Ack), DiscoveryResponseKind::Ack);
        let described = Some(Description::new("prices"));
        assert_eq!(
            kind(DiscoveryResponse::Description(described)),
            DiscoveryResponseKind::Description
        );
        assert_eq!(kind(DiscoveryResponse::Entry(None)), DiscoveryResponseKind::Entry);
        assert_eq!(kind(DiscoveryResponse::Tickets(Vec::new())), DiscoveryResponseKind::Tickets);
    }

    proptest! {
        #[test]
        fn no_bytes_make_the_decoders_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = schema::decode_prefix::<DiscoveryRequest>(&bytes);
            let _ = schema::decode_prefix::<DiscoveryResponse>(&bytes);
        }
    }
}
