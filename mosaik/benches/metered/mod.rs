//! The cost of metrics: nodes that are sampled and scraped each second, beside nodes without a
//! sampler. Both keep the atomic counters that `stats()` reads.

use std::{net::SocketAddr, time::Duration};

use mosaik::{UniqueId, futures::StreamExt};
use rustix::time::{ClockId, clock_gettime};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, interval},
};

use crate::{
    FIRST, Pair, Small, Style, builder,
    figures::{Figures, Goal, Unit},
    pair_of, rate_of_pair, small,
};

/// The time over which processor time is measured.
const WATCHED: Duration = Duration::from_secs(5);

pub async fn compare(figures: &mut Figures) {
    let (ours, twin) = (|span| rate(span, true), |span| rate(span, false));
    figures.compare("metrics-64B", Unit::PerSecond, Goal::Ratio(0.98), ours, twin).await;
    let (ours, twin) = (|_| share(true), |_| share(false));
    figures.compare("metrics-cpu", Unit::Share, Goal::Itself(0.02), ours, twin).await;
}

async fn pair(is_metered: bool) -> (Pair<Small>, Option<SocketAddr>) {
    let name = UniqueId::random();
    let loopback = "127.0.0.1:0".parse().expect("an address");
    let [first, second] = match is_metered {
        true => [builder(name).with_prometheus_addr(loopback), builder(name)],
        false => [builder(name).without_sampler(), builder(name).without_sampler()],
    };
    let nodes = [first.build().await.expect("a node"), second.build().await.expect("a node")];
    nodes[1].discovery().dial(nodes[0].local().addr()).await;
    let exporter = nodes[0].prometheus_addr();
    (pair_of(nodes).await, exporter)
}

/// Runs `work`, and scrapes the exporter each second meanwhile, if there is one.
async fn scraped(exporter: Option<SocketAddr>, work: impl Future<Output = f64>) -> f64 {
    let Some(exporter) = exporter else { return work.await };
    let scrapes = async {
        let mut seconds = interval(Duration::from_secs(1));
        loop {
            seconds.tick().await;
            let mut stream = TcpStream::connect(exporter).await.expect("the exporter");
            let request = b"GET /metrics HTTP/1.1\r\nHost: bench\r\n\r\n";
            stream.write_all(request).await.expect("a request");
            let mut response = Vec::new();
            stream.read_to_end(&mut response).await.expect("a response");
            assert!(response.starts_with(b"HTTP/1.1 200"), "the exporter refuses");
        }
    };
    tokio::select! {
        biased;
        figure = work => figure,
        never = scrapes => never,
    }
}

async fn rate(span: Duration, is_metered: bool) -> f64 {
    let (pair, exporter) = pair(is_metered).await;
    let rate = rate_of_pair(pair, span, Style::Feed, small, |datum| datum.sequence - FIRST);
    scraped(exporter, rate).await
}

/// The share of a core that the whole process takes, scraping client included. Two items a second
/// change the stream's counters, so each round publishes as much as under load. The difference to
/// the twin is the cost of metrics, without the noise of a throughput figure.
async fn share(is_metered: bool) -> f64 {
    let (Pair { producer, mut consumer, _nodes }, exporter) = pair(is_metered).await;
    scraped(exporter, async {
        let (begun, before) = (Instant::now(), processor_seconds());
        let mut datums = interval(Duration::from_millis(500));
        while begun.elapsed() < WATCHED {
            datums.tick().await;
            producer.send(small(0)).await.expect("sent");
            consumer.next().await.expect("a datum");
        }
        (processor_seconds() - before) / begun.elapsed().as_secs_f64()
    })
    .await
}

/// The processor time of this process so far. `/proc` counts in steps of 10 ms, too coarse here.
fn processor_seconds() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
