//! An outbox or a topic as server-sent events.

use std::{convert::Infallible, fmt, sync::Arc, time::Duration};

use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use serde::Serialize;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::DropGuard;

use super::{
    LastEventId, Problem,
    cache::{EventCache, Interruption, NextEvents},
    errors::unserializable,
    extract::NO_POSITION,
};
use crate::groups::{Offset, OutboxHandle, StateMachineMessage};

pub(super) const EVENT_STREAM: &str = "text/event-stream";
/// The longest silence on a stream. Proxies close idle connections, and only a write finds a dead browser.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// The mean time after which a browser reconnects. It varies, so that they do not all come at once.
const RETRY: Duration = Duration::from_secs(1);

/// Sends an outbox or a topic to browsers, as server-sent events whose ids are offsets. See the
/// [guide](crate::guide::http#live-views).
///
/// Create one feed when the program starts, and clone it: its streams share one subscription.
///
/// ```
/// use axum::{Router, extract::State, routing::get};
/// use mosaik::collections::Topic;
/// use mosaik::web::{EventFeed, EventStream, LastEventId};
///
/// async fn events(State(feed): State<EventFeed<String>>, last: LastEventId) -> EventStream<String> {
///     feed.stream(last).await
/// }
///
/// # async fn example(network: mosaik::Network) {
/// let news = Topic::<String>::client(&network, "news");
/// let routes = Router::new().route("/events", get(events)).with_state(EventFeed::new(&news));
/// # let _: Router = routes;
/// # }
/// ```
#[derive(Clone, derive_more::Debug)]
#[debug("EventFeed({:?})", cache.outbox)]
pub struct EventFeed<T> {
    cache: Arc<EventCache<T>>,
    _task: Arc<DropGuard>,
}

impl<T: StateMachineMessage> EventFeed<T> {
    /// Creates a feed that sends each item as JSON. `source` is the handle of an outbox, or a reference to
    /// a topic or its client.
    pub fn new(source: impl Into<OutboxHandle<T>>) -> Self {
        Self::with_view(source, T::clone)
    }

    /// Like [`new`](Self::new), but sends what `view` returns, so that private fields stay on this node.
    pub fn with_view<V: Serialize>(
        source: impl Into<OutboxHandle<T>>,
        view: impl Fn(&T) -> V + Send + Sync + 'static,
    ) -> Self {
        let render = move |offset, item: &T| {
            let json = serde_json::to_string(&view(item)).map_err(|error| error.to_string())?;
            Ok(event("message", Some(&offset), &json))
        };

        let cache = Arc::new(EventCache::new(source.into(), Box::new(render)));
        let tasks = cache.outbox.core().tasks().child();
        tasks.spawn("web.feed", cache.clone().run());
        Self { cache, _task: Arc::new(tasks.cancel_on_drop()) }
    }

    /// Returns the events after `last`. A new browser gets those from now on.
    pub async fn stream(&self, last: LastEventId) -> EventStream<T> {
        let start = async {
            let end = self.cache.outbox.end().await?;
            Ok((end, position_only(end)))
        };
        self.resume_or(last, start).await
    }

    /// Like [`stream`](Self::stream), but a new browser first gets the result of a query, as the event
    /// `state`. The query is not awaited for a browser that resumes.
    ///
    /// The query returns its result with [`Outbox::end`](crate::groups::Outbox::end). Both then come from one
    /// state, so the events neither miss nor repeat a change.
    pub async fn stream_with_state<V: Serialize, E: Into<Problem>>(
        &self,
        last: LastEventId,
        query: impl IntoFuture<Output = Result<(V, Offset), E>>,
    ) -> EventStream<T> {
        let start = async {
            let (state, offset) = query.await.map_err(Into::into)?;
            let json = serde_json::to_string(&state).map_err(unserializable)?;
            Ok((offset, event("state", Some(&offset), &json)))
        };
        EventStream { has_state: true, ..self.resume_or(last, start).await }
    }

    async fn resume_or(
        &self,
        LastEventId(last): LastEventId,
        start: impl Future<Output = Result<(Offset, Bytes), Problem>>,
    ) -> EventStream<T> {
        let start = match last {
            Some(last) => Ok((last, position_only(last))),
            None => start.await,
        };

        // A browser never reconnects after an error status, so a failure is an event too.
        let (position, first) = match start {
            Ok((position, first)) => (Some(position), first),
            Err(problem) => (None, problem_event(problem)),
        };

        EventStream {
            feed: self.clone(),
            first,
            position,
            filter: Box::new(|_| true),
            has_state: false,
            reading: None,
        }
    }
}

/// The response of an [`EventFeed`] to one browser. It ends when the node drains.
///
/// It sends a keep-alive every 15 s, and tells nginx not to buffer it. The event `problem` follows a
/// read of the group that fails or takes 20 s, and the browser reconnects about a second later.
///
/// A browser gets `reset` if the outbox has trimmed the next item, or if a restore has undone the last
/// item that it received. An item that this node cannot decode or write as JSON also causes a `reset`,
/// and a warning in the log.
///
/// ```
/// use axum::extract::{Path, State};
/// use mosaik::web::{EventFeed, EventStream, LastEventId};
///
/// #[mosaik::data]
/// #[derive(Clone)]
/// struct Message {
///     room: String,
///     text: String,
/// }
///
/// async fn room_events(
///     State(feed): State<EventFeed<Message>>,
///     Path(room): Path<String>,
///     last: LastEventId,
/// ) -> EventStream<Message> {
///     feed.stream(last).await.filter(move |message| message.room == room)
/// }
/// # let _: axum::routing::MethodRouter<EventFeed<Message>> = axum::routing::get(room_events);
/// ```
#[derive(derive_more::Debug)]
#[debug("EventStream({position:?})")]
#[must_use = "return it from the handler"]
pub struct EventStream<T> {
    feed: EventFeed<T>,
    first: Bytes,
    /// The offset of the last item that was sent or left out; `None` once the stream has ended.
    position: Option<Offset>,
    filter: Box<dyn FnMut(&T) -> bool + Send>,
    has_state: bool,
    /// The read that a keep-alive has interrupted.
    reading: Option<BoxFuture<'static, NextEvents<T>>>,
}

impl<T: StateMachineMessage> EventStream<T> {
    /// Sends only the items for which `keep` returns true, such as those of one user.
    pub fn filter(mut self, mut keep: impl FnMut(&T) -> bool + Send + 'static) -> Self {
        Self { filter: Box::new(move |item| (self.filter)(item) && keep(item)), ..self }
    }

    /// Waits for the next part of the body.
    async fn next(&mut self) -> Option<Vec<Bytes>> {
        let cache = &self.feed.cache;
        let core = cache.outbox.core();
        let deadline = Instant::now() + KEEP_ALIVE;
        let mut position = self.position.take()?;
        let mut texts = Vec::new();

        while texts.is_empty() {
            tokio::task::consume_budget().await;
            let reading = self.reading.get_or_insert_with(|| cache.clone().next(position).boxed());
            let events = tokio::select! {
                biased;
                () = core.shutdown().started() => return None,
                () = core.tasks().token().cancelled() => return None,
                () = sleep_until(deadline) => {
                    texts.push(position_only(position));
                    break;
                }
                events = reading => events,
            };
            self.reading = None;

            let outcome = events.and_then(|events| {
                for next in events {
                    position = next.offset;
                    match &next.text {
                        _ if next.item.as_ref().is_some_and(|item| !(self.filter)(item)) => {}
                        Some(text) => texts.push(text.clone()),
                        None if self.has_state => return Err(Interruption::Gap),
                        // Beginning anew would only lose the items that follow.
                        None => texts.push(event("reset", Some(&position), "null")),
                    }
                }
                Ok(())
            });

            if let Err(interruption) = outcome {
                texts.push(match interruption {
                    Interruption::Gap if self.has_state => {
                        event("reset", Some(&NO_POSITION), "null")
                    }
                    // The page reloads its view at this event, and must get all that follows.
                    Interruption::Gap => match cache.outbox.end().await {
                        Ok(end) => event("reset", Some(&end), "null"),
                        Err(error) => problem_event(error.into()),
                    },
                    Interruption::Failed(error) => problem_event(error.into()),
                });
                return Some(texts);
            }
        }

        self.position = Some(position);
        Some(texts)
    }
}

impl<T: StateMachineMessage> IntoResponse for EventStream<T> {
    fn into_response(mut self) -> Response {
        let retry = self.feed.cache.outbox.core().random().jittered(RETRY, 0.5).as_millis();
        let first =
            stream::iter([format!("retry: {retry}\n").into(), std::mem::take(&mut self.first)]);

        let rest = stream::unfold(self, |mut this| async {
            // A single event may be large, and all streams then share its bytes.
            let part = match &this.next().await?[..] {
                [only] => only.clone(),
                texts => texts.concat().into(),
            };
            Some((part, this))
        });

        let headers = [
            ("content-type", EVENT_STREAM),
            ("cache-control", "no-store"),
            // Nginx would otherwise hold events back.
            ("x-accel-buffering", "no"),
        ];
        (headers, Body::from_stream(first.chain(rest).map(Ok::<_, Infallible>))).into_response()
    }
}

fn event(name: &str, id: Option<&dyn fmt::Display>, json: &str) -> Bytes {
    let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
    // JSON escapes the line breaks in its strings, but a `RawValue` may have some between them.
    format!("event: {name}\n{id}data: {}\n\n", json.replace(['\r', '\n'], " ")).into()
}

fn problem_event(problem: Problem) -> Bytes {
    event("problem", None, &problem.report().to_string())
}

/// Returns the event that only sets a browser's last event id. Firefox ignores an id without a line of data.
fn position_only(position: Offset) -> Bytes {
    format!("event: position\nid: {position}\ndata:null\n\n").into()
}
