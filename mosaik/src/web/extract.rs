//! The extractors of request headers.

use axum::{
    extract::{FromRequestParts, OptionalFromRequestParts},
    http::{StatusCode, request::Parts},
};
use serde::Serialize;

use super::Problem;
use crate::groups::{Offset, OnceKey};

const IDEMPOTENCY_KEY: &str = "idempotency-key";
const LAST_EVENT_ID: &str = "last-event-id";
/// The longest `Idempotency-Key`, in bytes. A longer one gets status 400.
const MAX_KEY_BYTES: usize = 255;
/// The id of a `reset` that a new state follows. An empty id would let a parameter in the URL count again.
pub(super) const NO_POSITION: &str = "none";

/// The `Idempotency-Key` header, with which an HTTP client marks the attempts of one request.
///
/// A request gets status 400 unless it has one such header of 1 to 255 ASCII characters, with or without
/// quotes. `Option<IdempotencyKey>` also accepts a request without the header.
///
/// ```
/// use axum::extract::State;
/// use mosaik::groups::ClientOf;
/// use mosaik::web::{IdempotencyKey, Problem};
///
/// # #[mosaik::group_state("docs.counter", quorum = 3)]
/// # #[derive(Clone, Default)]
/// # struct Counter(u64);
/// # #[mosaik::group_state]
/// # impl Counter {
/// #     pub fn add(&mut self, by: u64) -> u64 {
/// #         self.0 += by;
/// #         self.0
/// #     }
/// # }
/// # #[derive(Clone)]
/// # struct User { id: u64 }
/// // `Counter` is a `#[group_state]`, and your authentication layer has added the `User`.
/// async fn increment(
///     State(counter): State<ClientOf<Counter>>,
///     user: axum::Extension<User>,
///     key: IdempotencyKey,
/// ) -> Result<String, Problem> {
///     let total = counter.once(key.scoped(user.id)).add(1).await?;
///     Ok(total.to_string())
/// }
/// # let _: axum::routing::MethodRouter<ClientOf<Counter>> = axum::routing::post(increment);
/// ```
// It is not `Serialize`, so `once` does not take it without a scope.
#[derive(Clone, Debug)]
pub struct IdempotencyKey(String);

impl IdempotencyKey {
    /// Returns the key for `once`. Equal headers in different scopes are different keys.
    ///
    /// Pass the authenticated user as the scope. Otherwise a user who guesses the header of another gets
    /// the other's response.
    pub fn scoped(&self, scope: impl Serialize) -> OnceKey {
        OnceKey::from((IDEMPOTENCY_KEY, &self.0, scope))
    }

    fn parse(parts: &Parts) -> Result<Self, Problem> {
        let mut values = parts.headers.get_all(IDEMPOTENCY_KEY).iter();
        let text = match (values.next(), values.next()) {
            (Some(only), None) => only.to_str().unwrap_or_default(),
            _ => "",
        };

        let key = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text);
        if key.is_empty() || key.len() > MAX_KEY_BYTES {
            let detail = format!(
                "Send one Idempotency-Key header of 1 to {MAX_KEY_BYTES} ASCII characters, such as a UUID."
            );
            return Err(Problem::new(StatusCode::BAD_REQUEST, detail));
        }
        Ok(Self(key.into()))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for IdempotencyKey {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        Self::parse(parts)
    }
}

impl<S: Send + Sync> OptionalFromRequestParts<S> for IdempotencyKey {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Option<Self>, Problem> {
        parts.headers.contains_key(IDEMPOTENCY_KEY).then(|| Self::parse(parts)).transpose()
    }
}

/// The offset of the last event that a browser has received, if it resumes a stream.
///
/// It comes from the `Last-Event-ID` header, which a browser sends when it reconnects. A new `EventSource`
/// cannot set that header, so `?last-event-id=` in the URL counts without it. Other text than an event's id
/// gets status 400.
///
/// ```
/// use axum::extract::State;
/// use mosaik::web::{EventFeed, EventStream, LastEventId};
///
/// async fn events(State(feed): State<EventFeed<String>>, last: LastEventId) -> EventStream<String> {
///     if let LastEventId(Some(offset)) = last {
///         println!("a browser resumes after {offset}");
///     }
///     feed.stream(last).await
/// }
/// # let _: axum::routing::MethodRouter<EventFeed<String>> = axum::routing::get(events);
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LastEventId(pub Option<Offset>);

impl<S: Send + Sync> FromRequestParts<S> for LastEventId {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let header =
            parts.headers.get(LAST_EVENT_ID).map(|value| String::from_utf8_lossy(value.as_bytes()));
        let mut parameters = parts.uri.query().unwrap_or_default().split('&');
        let parameter =
            parameters.find_map(|pair| pair.strip_prefix(LAST_EVENT_ID)?.strip_prefix('='));

        let id = header.as_deref().or(parameter).filter(|id| !["", NO_POSITION].contains(id));
        id.map(str::parse).transpose().map(Self).map_err(|_| {
            Problem::new(StatusCode::BAD_REQUEST, "Last-Event-ID must be the id of an event.")
        })
    }
}
