//! `tap`.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    convert::Infallible,
    time::Duration,
};

use anyhow::{Context, ensure};
use mosaik::{
    Bytes, Datum, PeerId, StreamId,
    futures::{StreamExt, TryFutureExt, stream::SelectAll},
    inspect::{DynamicValue, InspectRefusal, TapMode},
    primitives::datum::Schema,
    streams::{SubscribeError, consumer::Event},
};
use serde::Serialize;
use tokio::{
    sync::broadcast::{Receiver, error::TryRecvError},
    time::interval,
};

use super::outbox;
use crate::{
    args::OutboxArgs,
    keys::GroupKeys,
    observer::Observer,
    output::{Output, Tone},
    select,
};

/// The time between two searches for new producers.
const SEARCH: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct TapOptions {
    pub from: Option<String>,
    pub count: Option<u64>,
    pub subscribe: bool,
    pub outbox: OutboxArgs,
}

/// A line of `--json`.
#[derive(Serialize)]
struct TappedItem<'a> {
    producer: PeerId,
    value: &'a DynamicValue,
}

struct StreamTap<'a> {
    observer: &'a Observer,
    out: &'a Output,
    stream: StreamId,
    from: Option<PeerId>,
    /// The peers that were silent at the start. One note has named them all.
    silent: BTreeSet<PeerId>,
    /// The number of items still to print.
    left: u64,
}

pub async fn run(
    observer: &Observer,
    stream: &str,
    options: TapOptions,
    out: &Output,
) -> anyhow::Result<()> {
    let survey = observer.survey().await;
    let overview = observer.overview_with_notes(&survey, out);
    let name = stream;
    let left = options.count.unwrap_or(u64::MAX);
    let stream = select::one("stream", name, &overview.streams, |stream| {
        (stream.id.to_string(), stream.name.clone())
    });

    if options.outbox.field.is_some() || options.outbox.after.is_some() || stream.is_err() {
        if select::has_group(&overview, name) && options.from.is_none() && !options.subscribe {
            let keys = GroupKeys::read(observer, &options.outbox.keys, out)?;
            let group = keys.select(&overview, name)?;
            return outbox::tap(observer, &survey, group, keys, &options.outbox, left, out).await;
        }
        ensure!(
            stream.is_err(),
            "--field and --after are for outboxes and topics, and {name} is a stream"
        );
    }

    let stream = stream?;
    let mut declared = survey.reports().flat_map(|(_, report)| report.streams());
    ensure!(
        !declared.any(|declaration| declaration.id == stream.id && declaration.zone.is_some()),
        InspectRefusal::InTrustZone
    );

    let producers = stream.producers.iter().map(|producer| producer.peer).collect();
    let from = match &options.from {
        Some(peer) => Some(select::peer_among(observer, "producer", peer, producers).await?),
        None => None,
    };
    let silent = overview.peers.iter().filter(|peer| peer.is_silent).map(|peer| peer.id).collect();
    let mut tap = StreamTap { observer, out, stream: stream.id, from, silent, left };

    if stream.producers.is_empty() {
        out.note("the stream has no producer; waiting for one");
    } else if stream.flows.is_empty() && !options.subscribe {
        out.note("the stream has no consumer, so it may send nothing; --subscribe makes this one");
    }

    while tap.left > 0 {
        if options.subscribe { tap.subscribe().await? } else { tap.copy().await? }
    }
    Ok(())
}

impl StreamTap<'_> {
    fn print(&mut self, producer: PeerId, value: &DynamicValue) -> anyhow::Result<()> {
        self.left -= 1;
        let title = || Tone::Dim.of(format_args!("{}  ", self.observer.title(&producer)));
        let text = || self.out.parts([title(), value.into()]);
        Ok(self.out.either(&TappedItem { producer, value }, text)?)
    }

    fn producers(&self) -> Vec<PeerId> {
        let catalog = self.observer.network.discovery().catalog();
        let all = catalog.peers().filter(|record| record.streams().contains(&self.stream));
        all.map(|record| *record.id())
            .filter(|peer| self.from.is_none_or(|from| from == *peer))
            .collect()
    }

    /// Taps every producer, also those that come later. It fails when all of them refuse.
    async fn copy(&mut self) -> anyhow::Result<()> {
        let mut taps = SelectAll::new();
        let mut search = interval(SEARCH);
        let mut tapped = BTreeSet::new();
        let mut refused = BTreeSet::new();
        let mut noted = self.silent.clone();

        while self.left > 0 {
            let (producer, batch) = tokio::select! {
                Some(next) = taps.next() => next,
                _ = search.tick() => {
                    for peer in self.producers().into_iter().filter(|peer| tapped.insert(*peer)) {
                        let tap = self.observer.inspector().tap(peer, self.stream, TapMode::All);
                        let tap = tap.try_flatten_stream();
                        taps.push(tap.map(move |batch| (peer, batch)).boxed_local());
                    }
                    continue;
                }
            };

            let title = self.observer.title(&producer);
            match batch {
                Ok(batch) => {
                    noted.remove(&producer);
                    let wanted = usize::try_from(self.left).unwrap_or(usize::MAX);
                    batch
                        .values
                        .iter()
                        .take(wanted)
                        .try_for_each(|value| self.print(producer, value))?;
                    if batch.missed > 0 && self.left > 0 {
                        self.out
                            .note(format_args!("{} items of {title} were left out", batch.missed));
                    }
                }
                Err(error) if error.is_lasting() => {
                    refused.insert(producer);
                    let have_all = self.producers().iter().all(|peer| refused.contains(peer));
                    ensure!(!have_all, "{title} is not tapped: {error}");
                    self.out.note(format_args!("{title} is not tapped: {error}"));
                }
                Err(error) => {
                    tapped.remove(&producer);
                    if noted.insert(producer) {
                        self.out.note(format_args!("the tap of {title} has ended: {error}"));
                    }
                }
            }
        }
        Ok(())
    }

    /// Consumes the stream until a producer changes its type: the items in the buffer do not say
    /// which version they have.
    async fn subscribe(&mut self) -> anyhow::Result<()> {
        let from = self.from;
        let consumer = self.observer.network.streams().consumer::<OpaqueItem>();
        let consumer = consumer.require(move |peer| from.is_none_or(|from| from == *peer.id()));
        let mut consumer = consumer.with_stream_id(self.stream).build();

        let mut schemas = BTreeMap::new();
        let mut search = interval(SEARCH);
        let mut noted = self.silent.clone();
        let mut missed = 0;
        let mut events = consumer.events();

        while self.left > 0 {
            let delivery = tokio::select! {
                delivery = consumer.recv_delivery() => delivery.context("the node has stopped")?,
                _ = search.tick() => {
                    self.note_refusals(&consumer.refusals().collect(), &mut noted)?;
                    continue;
                }
            };

            let earlier = std::mem::replace(&mut missed, consumer.missed());
            if missed > earlier {
                self.out.note(format_args!("{} items were left out", missed - earlier));
            }
            if self.has_changed_type(&mut events, &schemas).await {
                self.out.note("a producer has changed its type; items may be left out");
                return Ok(());
            }

            let schema = match schemas.entry(delivery.producer) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(self.schema(delivery.producer).await),
            };
            self.print(
                delivery.producer,
                &DynamicValue::shown(schema.as_ref(), &delivery.datum.0),
            )?;
        }
        Ok(())
    }

    /// Returns true if a producer has connected again, and may no longer have its known schema.
    async fn has_changed_type(
        &self,
        events: &mut Receiver<Event>,
        known: &BTreeMap<PeerId, Option<Schema>>,
    ) -> bool {
        loop {
            let producers = match events.try_recv() {
                Ok(Event::Connected { producer }) => Vec::from_iter(known.get_key_value(&producer)),
                Ok(_) => continue,
                Err(TryRecvError::Lagged(_)) => known.iter().collect(),
                Err(_) => return false,
            };
            for (producer, schema) in producers {
                if self.schema(*producer).await != *schema {
                    return true;
                }
            }
        }
    }

    /// Notes each producer's first refusal, and fails if none admits this node.
    fn note_refusals(
        &self,
        refusals: &BTreeMap<PeerId, SubscribeError>,
        noted: &mut BTreeSet<PeerId>,
    ) -> anyhow::Result<()> {
        let is_final = |peer| matches!(refusals.get(&peer), Some(SubscribeError::NotAllowed));
        let producers = self.producers();
        let have_all = !producers.is_empty() && producers.into_iter().all(is_final);
        ensure!(!have_all, InspectRefusal::NotAllowed);

        for (peer, error) in refusals.iter().filter(|(peer, _)| noted.insert(**peer)) {
            let title = self.observer.title(peer);
            self.out.note(format_args!("not subscribed to {title}: {error}"));
        }
        Ok(())
    }

    async fn schema(&self, producer: PeerId) -> Option<Schema> {
        let discovery = self.observer.network.discovery();
        match discovery.describe(producer, self.stream).await {
            Ok(Some(description)) => description.schema().cloned(),
            Ok(None) | Err(_) => None,
        }
    }
}

/// An item of any type, as it is encoded.
struct OpaqueItem(Bytes);

impl Datum for OpaqueItem {
    type EncodeError = Infallible;
    type DecodeError = Infallible;

    fn encode(&self) -> Result<Bytes, Infallible> {
        Ok(self.0.clone())
    }

    fn decode(bytes: &[u8]) -> Result<Self, Infallible> {
        Ok(Self(Bytes::copy_from_slice(bytes)))
    }
}
