//! The server-sent events of the console: the network, a tap, and a collection's values.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{self, Write},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{
    SinkExt, StreamExt,
    channel::mpsc::{self, Sender},
    stream::{self, BoxStream},
};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::{
    sync::{Semaphore, watch},
    time::{MissedTickBehavior, interval, sleep, timeout},
};

use super::{
    taps::{MAX_PRODUCERS, ProducerTaps},
    worker::{NetworkView, NetworkViews, Sections, UPDATE_INTERVAL},
};
use crate::{
    id::{GroupId, PeerId, StreamId},
    inspect::{
        DynamicValue, EntryQuery, GroupOverview, InspectError, Inspector, MemberOverview,
        MemberRole, MemberStatus, TapMode, VersionedEntries,
    },
};

/// The most taps and collections that all pages show at once. Further ones are refused.
pub(super) const MAX_VALUE_FEEDS: usize = 16;
/// The most entries of a field that are shown.
const MAX_ENTRIES: u32 = 200;
/// The most bytes of a value that are shown.
const MAX_TEXT_BYTES: usize = 2048;
/// The silence after which the event `alive` is sent. By it, each side notices that the other is
/// gone.
pub(super) const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Encodes a server-sent event.
pub(super) fn event(name: &str, data: &impl Serialize) -> Bytes {
    format!("event: {name}\ndata: {}\n\n", serde_json::to_string(data).unwrap_or_default()).into()
}

/// The reason why a feed ends.
enum FeedEnd {
    /// The page is closed.
    Closed,
    /// The page shows this text.
    Refused(String),
}

impl From<mpsc::SendError> for FeedEnd {
    fn from(_: mpsc::SendError) -> Self {
        Self::Closed
    }
}

impl From<InspectError> for FeedEnd {
    fn from(error: InspectError) -> Self {
        Self::Refused(error.to_string())
    }
}

/// The reason that the page shows for a feed that sends nothing at present, and tries again.
#[derive(Default)]
struct FeedProblem(Option<String>);

impl FeedProblem {
    async fn show(
        &mut self,
        text: Option<String>,
        page: &mut Sender<Bytes>,
    ) -> Result<(), FeedEnd> {
        if self.0 != text {
            self.0 = text;
            page.send(event("problem", &self.0)).await?;
        }
        Ok(())
    }
}

#[derive(Clone)]
pub(super) struct ConsoleFeeds {
    /// The data of the event `node`.
    pub(super) node: Value,
    pub(super) inspector: Inspector,
    pub(super) views: NetworkViews,
    pub(super) permits: Arc<Semaphore>,
}

impl ConsoleFeeds {
    pub(super) fn network(&self) -> BoxStream<'static, Bytes> {
        let node = event("node", &self.node);
        let mut views = self.views.subscribe();
        feed(move |mut page| async move {
            page.send(node).await?;
            let mut shown = Sections::default();
            let mut logged = None;

            loop {
                let view = views.borrow_and_update().clone();
                if let Some(view) = &view {
                    for (shown, section) in shown.iter_mut().zip(&view.sections) {
                        if shown != section {
                            shown.clone_from(section);
                            page.send(section.clone()).await?;
                        }
                    }

                    let log = view.log.after(logged.unwrap_or(0));
                    if logged.is_none() || !log.is_empty() {
                        logged = Some(log.last().map_or(0, |last| last.seq));
                        page.send(event("log", &log)).await?;
                    }
                }

                views.changed().await.map_err(|_| FeedEnd::Closed)?;
            }
        })
    }

    pub(super) fn tap(&self, stream: StreamId) -> BoxStream<'static, Bytes> {
        let this = self.clone();
        feed(move |mut page| async move {
            let _permit = this.permit()?;
            let mut views = this.views.subscribe();
            let mut taps = ProducerTaps::default();
            let mut problem = FeedProblem::default();
            let mut values = Vec::new();
            let mut missed = 0_u64;
            let mut updates = interval(UPDATE_INTERVAL);
            updates.set_missed_tick_behavior(MissedTickBehavior::Delay);

            loop {
                tokio::select! {
                    _ = updates.tick() => {}
                    Some((producer, batch)) = taps.next() => {
                        missed = missed.saturating_add(batch.missed);
                        let capacity = (10 * MAX_PRODUCERS).saturating_sub(values.len());
                        values.extend(batch.values.iter().take(capacity).map(|value| item_json(producer, value)));
                        continue;
                    }
                }

                if !values.is_empty() || missed > 0 {
                    page.send(event("datums", &json!({ "missed": missed, "values": values })))
                        .await?;
                    values = Vec::new();
                    missed = 0;
                }

                let view = latest(&mut views).await?;
                let streams = view.overview.streams.iter().filter(|known| known.id == stream);
                let mut producers: BTreeSet<_> = streams
                    .flat_map(|known| &known.producers)
                    .map(|producer| producer.peer)
                    .collect();
                if let Some(refusal) = taps.refusal(&producers) {
                    return Err(refusal.clone().into());
                }

                let reported = producers.iter().find_map(|peer| problem_of(&view, peer).cloned());
                producers.retain(|peer| problem_of(&view, peer).is_none());
                taps.follow(&producers, |producer| {
                    let inspector = this.inspector.clone();
                    async move { inspector.tap(producer, stream, TapMode::Sample).await }
                });

                let failure = if taps.is_any_open() {
                    None
                } else {
                    taps.failure().map(ToString::to_string).or(reported)
                };
                problem.show(failure, &mut page).await?;
            }
        })
    }

    pub(super) fn values(&self, group: GroupId) -> BoxStream<'static, Bytes> {
        let this = self.clone();
        feed(move |mut page| async move {
            let _permit = this.permit()?;
            let mut views = this.views.subscribe();
            let query = EntryQuery { limit: MAX_ENTRIES, ..EntryQuery::default() };
            let mut open = BTreeMap::new();
            let mut shown = None;
            let mut problem = FeedProblem::default();

            loop {
                let view = latest(&mut views).await?;
                let known = view.overview.groups.iter().find(|known| known.id == group);
                let known = known.ok_or(FeedEnd::Refused("No node has this collection.".into()))?;

                let mut failure = Some("no member has responded".to_owned());
                if let Some(member) = own_member(&view, known).or_else(|| known.member_to_read()) {
                    let read = async {
                        if !open.contains_key(&member) {
                            let collection =
                                this.inspector.collection(member, group, &query).await?;
                            open = BTreeMap::from([(member, collection)]);
                        }
                        open[&member].read().await
                    };
                    failure = None;
                    match read.await.map(|entries| event("values", &texts(&entries))) {
                        Ok(values) if shown.as_ref() == Some(&values) => {}
                        Ok(values) => page.send(shown.insert(values).clone()).await?,
                        Err(error) if error.is_lasting() => return Err(error.into()),
                        Err(error) => failure = Some(error.to_string()),
                    }
                }

                problem.show(failure, &mut page).await?;
                sleep(UPDATE_INTERVAL).await;
            }
        })
    }

    fn permit(&self) -> Result<impl Sized + '_, FeedEnd> {
        let busy = "Too many pages show values; close one of them.";
        self.permits.try_acquire().map_err(|_| FeedEnd::Refused(busy.into()))
    }
}

async fn latest(
    views: &mut watch::Receiver<Option<Arc<NetworkView>>>,
) -> Result<Arc<NetworkView>, FeedEnd> {
    let view = views.wait_for(Option::is_some).await.ok().and_then(|view| view.clone());
    view.ok_or(FeedEnd::Closed)
}

/// Runs `work` for as long as its client reads. It waits while the client is slow.
fn feed<F>(work: impl FnOnce(Sender<Bytes>) -> F) -> BoxStream<'static, Bytes>
where
    F: Future<Output = Result<(), FeedEnd>> + Send + 'static,
{
    let (page, events) = mpsc::channel(0);
    let mut last = page.clone();
    let work = work(page);

    let working = stream::once(async move {
        if let Err(FeedEnd::Refused(text)) = work.await {
            let _ = last.send(event("refused", &json!({ "text": text }))).await;
        }
        None
    });

    let events = stream::select(events.map(Some), working).filter_map(std::future::ready).boxed();
    let kept_alive = stream::unfold(events, |mut events| async move {
        let alive = Some(event("alive", &()));
        Some((timeout(KEEP_ALIVE, events.next()).await.unwrap_or(alive)?, events))
    });
    kept_alive.boxed()
}

fn problem_of<'a>(view: &'a NetworkView, peer: &PeerId) -> Option<&'a String> {
    let peers = &view.overview.peers;
    let index = peers.binary_search_by_key(peer, |known| known.id).ok()?;
    peers[index].problem.as_ref()
}

/// Returns this node if it has a copy of the collection, which it reads without key or ticket.
fn own_member(view: &NetworkView, group: &GroupOverview) -> Option<PeerId> {
    let local = view.overview.peers.iter().find(|peer| peer.is_local)?.id;
    let has_copy = |member: &MemberOverview| {
        let runs = matches!(member.status, MemberStatus::Online | MemberStatus::Offline);
        member.peer == local && member.role != MemberRole::Joining && runs
    };
    group.members.iter().any(has_copy).then_some(local)
}

fn item_json(producer: PeerId, value: &DynamicValue) -> Value {
    let time_ms = crate::system::clock::now().as_millisecond();
    json!({ "producer": producer, "time_ms": time_ms, "text": text(value) })
}

/// Values are sent as text, since JavaScript would round large numbers.
fn texts(entries: &VersionedEntries) -> Value {
    let fields = entries.fields.iter().map(|field| {
        let rows = field.entries.iter().map(|row| row.iter().map(text).collect::<Value>());
        json!({
            "name": field.name,
            "kind": field.kind,
            "len": field.len,
            "columns": field.columns,
            "entries": rows.collect::<Value>(),
        })
    });
    json!({ "version": entries.version, "fields": fields.collect::<Value>() })
}

/// Returns the start of a value's JSON text.
fn text(value: &DynamicValue) -> String {
    struct Cut(String);
    impl Write for Cut {
        fn write_str(&mut self, more: &str) -> fmt::Result {
            self.0.push_str(more);
            if self.0.len() < MAX_TEXT_BYTES { Ok(()) } else { Err(fmt::Error) }
        }
    }

    let mut text = Cut(String::new());
    if write!(text, "{value}").is_err() {
        text.0.push('…');
    }
    text.0
}
