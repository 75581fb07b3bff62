//! `streams`.

use std::collections::BTreeSet;

use mosaik::{PeerId, inspect::StreamOverview};

use crate::{
    observer::Observer,
    output::{Output, Styled, Tone, rate},
    select,
};

pub async fn run(observer: &Observer, out: &Output) -> anyhow::Result<()> {
    let streams = observer.overview_with_notes(&observer.survey_rates().await, out).streams;
    let heading = ["stream", "producer", "consumer", "items", "bytes", "lag"];
    let rows = streams.iter().flat_map(|stream| rows(observer, stream));
    Ok(out.either(&streams, || out.table(&heading, rows.collect()))?)
}

/// Returns a row for each flow, and for each end that has none.
fn rows(observer: &Observer, stream: &StreamOverview) -> Vec<Vec<Styled>> {
    let name = Tone::Bold.of(select::name(&stream.id, &stream.name));
    let title = |peer: &PeerId| Styled::from(observer.title(peer));

    let flows = stream.flows.iter().map(|flow| {
        let items = rate(flow.rate, "/s").into();
        let bytes = rate(flow.bytes_rate, "B/s").into();
        vec![
            name.clone(),
            title(&flow.producer),
            title(&flow.consumer),
            items,
            bytes,
            flow.lag.into(),
        ]
    });

    let (sending, receiving): (BTreeSet<_>, BTreeSet<_>) =
        stream.flows.iter().map(|flow| (flow.producer, flow.consumer)).unzip();
    let nobody = || Tone::Warning.of("none");
    let producers = stream.producers.iter().filter(|producer| !sending.contains(&producer.peer));
    let producers = producers.map(|producer| {
        vec![name.clone(), title(&producer.peer), nobody(), rate(producer.rate, "/s").into()]
    });
    let consumers = stream.consumers.difference(&receiving);
    let consumers = consumers.map(|consumer| vec![name.clone(), nobody(), title(consumer)]);

    flows.chain(producers).chain(consumers).collect()
}
