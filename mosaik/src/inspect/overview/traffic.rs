//! Streams and functions in an overview. Rates are known after a node's second report.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{by_name, tenths};
use crate::{
    discovery::Catalog,
    id::{FunctionId, PeerId, StreamId},
    inspect::{Declaration, ProducerReport, Survey},
};

/// One stream.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct StreamOverview {
    /// Its id.
    pub id: StreamId,
    /// Its intent, if a node has reported one.
    pub name: Option<String>,
    /// Its producers, with the items that each sends a second.
    pub producers: Vec<PeerRate>,
    /// The nodes that consume it.
    pub consumers: BTreeSet<PeerId>,
    /// Its channels.
    pub flows: Vec<FlowOverview>,
    /// The items that all producers send a second.
    pub rate: Option<f64>,
}

/// A producer or a handler.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct PeerRate {
    /// Its node.
    pub peer: PeerId,
    /// Its items or calls a second.
    pub rate: Option<f64>,
}

/// The channels of one node to one producer.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct FlowOverview {
    /// The node that sends.
    pub producer: PeerId,
    /// The node that receives.
    pub consumer: PeerId,
    /// Items a second.
    pub rate: Option<f64>,
    /// Their bytes a second.
    pub bytes_rate: Option<f64>,
    /// The items that its slowest consumer has yet to take.
    pub lag: u64,
}

/// One function.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct FunctionOverview {
    /// Its id.
    pub id: FunctionId,
    /// Its intent, if a node has reported one.
    pub name: Option<String>,
    /// Its handlers, with the calls that each serves a second.
    pub handlers: Vec<PeerRate>,
    /// The nodes that have a caller of it.
    pub callers: BTreeSet<PeerId>,
    /// The errors of each handler that has reported.
    pub errors: Vec<HandlerErrors>,
}

/// The calls that have gone wrong at one handler since its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct HandlerErrors {
    /// Its node.
    pub peer: PeerId,
    /// See [`HandlerReport::errors`](crate::inspect::HandlerReport::errors).
    pub returned: Option<u64>,
    /// See [`HandlerReport::failed`](crate::inspect::HandlerReport::failed).
    pub failed: u64,
}

/// Returns the growth of a counter in a second; `None` if it has begun anew.
pub(super) fn rate(now: u64, before: Option<(u64, f64)>) -> Option<f64> {
    let (before, seconds) = before?;
    Some(tenths(now.checked_sub(before)? as f64 / seconds))
}

fn name(known: &mut Option<String>, declaration: &Declaration) {
    if known.is_none() {
        known.clone_from(&declaration.intent);
    }
}

/// Returns items, bytes and lag for each consumer's node.
fn by_consumer(producer: &ProducerReport) -> BTreeMap<PeerId, [u64; 3]> {
    let mut totals = BTreeMap::<PeerId, [u64; 3]>::new();
    for subscription in &producer.subscriptions {
        let [items, bytes, lag] = totals.entry(subscription.consumer).or_default();
        *items = items.saturating_add(subscription.datums);
        *bytes = bytes.saturating_add(subscription.bytes);
        *lag = subscription.lag.max(*lag);
    }
    totals
}

impl StreamOverview {
    fn new(id: StreamId) -> Self {
        let producers = Vec::new();
        let consumers = BTreeSet::new();
        let flows = Vec::new();
        Self { id, name: None, producers, consumers, flows, rate: None }
    }

    fn add(&mut self, peer: PeerId, now: &ProducerReport, before: Option<(&ProducerReport, f64)>) {
        let sent = rate(now.sent, before.map(|(before, seconds)| (before.sent, seconds)));
        self.producers.push(PeerRate { peer, rate: sent });
        self.rate = sent.map(|sent| tenths(sent + self.rate.unwrap_or(0.0))).or(self.rate);

        let before = before.map(|(before, seconds)| (by_consumer(before), seconds));
        for (consumer, totals) in by_consumer(now) {
            let before =
                before.as_ref().and_then(|(earlier, span)| Some((earlier.get(&consumer)?, *span)));
            let of = |at: usize| {
                rate(totals[at], before.map(|(earlier, seconds)| (earlier[at], seconds)))
            };
            let rate = of(0);
            let bytes_rate = of(1);
            let lag = totals[2];

            self.consumers.insert(consumer);
            self.flows.push(FlowOverview { producer: peer, consumer, rate, bytes_rate, lag });
        }
    }
}

pub(super) fn streams(catalog: &Catalog, survey: &Survey) -> Vec<StreamOverview> {
    let mut all = BTreeMap::new();
    for entry in catalog.iter() {
        let peer = *entry.id();
        let Some(Ok(report)) = survey.response(&peer) else {
            for &id in entry.streams() {
                let stream = all.entry(id).or_insert_with(|| StreamOverview::new(id));
                stream.producers.push(PeerRate { peer, rate: None });
            }
            continue;
        };

        let previous = survey.previous(&peer);
        let earlier = previous.iter().flat_map(|(report, seconds)| {
            report.producers.iter().map(|producer| (producer.declaration.id, (producer, *seconds)))
        });
        let earlier: BTreeMap<_, _> = earlier.collect();

        for producer in &report.producers {
            let id = producer.declaration.id;
            let stream = all.entry(id).or_insert_with(|| StreamOverview::new(id));
            name(&mut stream.name, &producer.declaration);
            stream.add(peer, producer, earlier.get(&id).copied());
        }

        for consumer in &report.consumers {
            let id = consumer.declaration.id;
            let stream = all.entry(id).or_insert_with(|| StreamOverview::new(id));
            name(&mut stream.name, &consumer.declaration);
            stream.consumers.insert(peer);
        }
    }

    by_name(all, |stream| &stream.name)
}

impl FunctionOverview {
    fn new(id: FunctionId) -> Self {
        Self { id, name: None, handlers: Vec::new(), callers: BTreeSet::new(), errors: Vec::new() }
    }
}

pub(super) fn functions(catalog: &Catalog, survey: &Survey) -> Vec<FunctionOverview> {
    let mut all = BTreeMap::new();
    for entry in catalog.iter() {
        let peer = *entry.id();
        let Some(Ok(report)) = survey.response(&peer) else {
            for &id in entry.functions() {
                let function = all.entry(id).or_insert_with(|| FunctionOverview::new(id));
                function.handlers.push(PeerRate { peer, rate: None });
            }
            continue;
        };

        let previous = survey.previous(&peer);
        let earlier = previous.iter().flat_map(|(report, seconds)| {
            report
                .handlers
                .iter()
                .map(|handler| (handler.declaration.id, (handler.served, *seconds)))
        });
        let earlier: BTreeMap<_, _> = earlier.collect();

        for handler in &report.handlers {
            let id = handler.declaration.id;
            let function = all.entry(id).or_insert_with(|| FunctionOverview::new(id));
            name(&mut function.name, &handler.declaration);
            let rate = rate(handler.served, earlier.get(&id).copied());
            function.handlers.push(PeerRate { peer, rate });
            function.errors.push(HandlerErrors {
                peer,
                returned: handler.errors,
                failed: handler.failed,
            });
        }

        for caller in &report.callers {
            let id = caller.declaration.id;
            let function = all.entry(id).or_insert_with(|| FunctionOverview::new(id));
            name(&mut function.name, &caller.declaration);
            function.callers.insert(peer);
        }
    }

    by_name(all, |function| &function.name)
}
