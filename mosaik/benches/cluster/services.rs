//! Clients, timers, an outbox, topics and locks, on a group of three.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use futures::{FutureExt, StreamExt, future::join_all};
use jiff::Timestamp;
use mosaik::{
    Bytes,
    collections::{Cell, CollectionConfig, Locks, Topic},
    groups::{ApplyContext, Connect, GroupKey, GroupLink, Keep, Offset, Outbox, Quorum, Storage},
};

use super::{load::drive, nodes, nodes_in, online, roles};
use crate::figures::{Figures, Goal, Unit, quantile_of};

#[mosaik::group_state("bench.service", quorum = 3)]
#[derive(Clone, Default)]
struct Service {
    #[outbox(keep = 10_000)]
    items: Outbox<Bytes>,
    deadline: Option<Timestamp>,
}

#[mosaik::group_state]
impl Service {
    pub fn write(&mut self, item: Bytes, emits: bool) {
        if emits {
            self.items.push(item);
        }
    }

    pub fn set_deadline(&mut self, deadline: Timestamp) {
        self.deadline = Some(deadline);
    }

    #[timer(at = self.deadline)]
    fn expire(&mut self, _: &ApplyContext) {
        self.deadline = None;
    }
}

async fn write_rate<L: GroupLink<Machine = Service>>(
    service: &ServiceHandle<Service, L>,
    span: Duration,
    in_flight: usize,
    emits: bool,
) -> f64 {
    let service = service.clone();
    let call = move || {
        let written = service.write(Bytes::from_static(&[7; 64]), emits);
        async { written.await.expect("written") }
    };
    drive(span, in_flight, call).await[0]
}

pub async fn all(figures: &mut Figures) {
    state_machine(figures).await;
    topic_on_disk(figures).await;
    long_topic(figures).await;
    locks(figures).await;
}

async fn state_machine(figures: &mut Figures) {
    let names =
        ["client/1", "client/64", "outbox/64", "timer/p99"].map(|it| format!("services/{it}"));
    if !names.iter().any(|name| figures.wants(name)) {
        return;
    }
    let (nodes, key) = (nodes(4).await, GroupKey::from_secret("bench"));
    let members = Vec::from_iter(nodes[..3].iter().map(|node| Service::join(node, key)));
    let groups = Vec::from_iter(members.iter().map(|member| (**member).clone()));
    online(&groups).await;
    let (leader, follower) = roles(&groups);
    let (leader, follower) = (&members[leader], &members[follower.expect("a follower")]);
    let client = Service::client(&nodes[3], key);
    client.online().await;

    // The twin is a follower.
    for (name, in_flight) in names.iter().zip([1, 64]) {
        let ours = |span| write_rate(&client, span, in_flight, false);
        let twin = |span| write_rate(follower, span, in_flight, false);
        figures.compare(name, Unit::PerSecond, Goal::Ratio(1.0), ours, twin).await;
    }

    // A client subscribes. The twin emits nothing.
    let mut items = client.items().after(Offset::START);
    let subscriber = tokio::spawn(async move { while items.next().await.is_some() {} });
    let rate = |emits| move |span| write_rate(leader, span, 64, emits);
    figures.compare(&names[2], Unit::PerSecond, Goal::Ratio(0.8), rate(true), rate(false)).await;
    subscriber.abort();

    // From the deadline until the leader has applied the timer's command.
    let lateness = async |span: Duration| {
        let (mut times, step) = (Vec::new(), Duration::from_millis(5));
        for _ in 0..span.div_duration_f64(step) as usize {
            let deadline = Timestamp::now() + step;
            leader.set_deadline(deadline).await.expect("set");
            let mut deadlines = leader.watch(|service| service.deadline);
            while deadlines.next().await.flatten().is_some() {}
            times.push(
                Duration::try_from(Timestamp::now().duration_since(deadline))
                    .expect("it is not early"),
            );
        }
        [quantile_of(times, 0.99)]
    };
    figures.alone_all([(&*names[3], Unit::Seconds, Goal::Itself(0.01))], lateness).await;
}

const ITEM: Bytes = Bytes::from_static(&[7; 64]);

fn on_disk() -> CollectionConfig {
    CollectionConfig::default().with_quorum(Quorum::Strict(3)).with_storage(Storage::Disk)
}

/// Runs `measure` on three nodes with data directories, and a fourth for clients.
async fn with_disks<R>(measure: impl AsyncFnOnce(&[mosaik::Network]) -> R) -> R {
    let root = tempfile::tempdir_in(Path::new(env!("CARGO_TARGET_TMPDIR"))).expect("a directory");
    let nodes = nodes_in(4, Some(root.path())).await;
    let measured = measure(&nodes).await;
    join_all(nodes.into_iter().map(mosaik::Network::shutdown)).await;
    measured
}

/// Returns the writers of a new topic.
async fn topic(nodes: &[mosaik::Network], id: &str) -> Vec<Topic<Bytes>> {
    let config = || on_disk().keep(Keep::Items(u64::MAX));
    let writers =
        Vec::from_iter(nodes[..3].iter().map(|it| Topic::new_with_config(it, id, config())));
    join_all(writers.iter().map(|it| it.when().online())).await;
    writers
}

/// Each of the three writers has 21 or 22 writes in flight, since a collection does not name its leader.
async fn rate_of_all<W: Clone + Send + 'static, F: Future<Output = ()> + Send + 'static>(
    writers: &[W],
    span: Duration,
    write: fn(&W) -> F,
) -> f64 {
    let rates = writers
        .iter()
        .cloned()
        .zip([22, 21, 21])
        .map(|(writer, in_flight)| drive(span, in_flight, move || write(&writer)));
    join_all(rates).await.iter().map(|measured| measured[0]).sum()
}

/// Pushes with 64 in flight and a client as the subscriber. The twin writes a cell.
async fn topic_on_disk(figures: &mut Figures) {
    let name = "services/topic/64";
    if !figures.wants(name) {
        return;
    }
    with_disks(async |nodes| {
        let topics = topic(nodes, "topic").await;
        let cells = Vec::from_iter(
            nodes[..3].iter().map(|it| Cell::new_with_config(it, "cell", on_disk())),
        );
        join_all(cells.iter().map(|it| it.when().online())).await;
        let mut items = Topic::<Bytes>::client(&nodes[3], "topic").subscribe("bench");
        let subscriber = tokio::spawn(async move {
            while let Some(item) = items.next().await {
                item.expect("an item").done().await.expect("done");
            }
        });
        let ours = |span| {
            rate_of_all(&topics, span, |it| {
                FutureExt::map(it.push(ITEM), |it| _ = it.expect("pushed"))
            })
        };
        let twin = |span| {
            rate_of_all(&cells, span, |it| {
                FutureExt::map(it.write(ITEM), |it| _ = it.expect("written"))
            })
        };
        figures.compare(name, Unit::PerSecond, Goal::Ratio(0.8), ours, twin).await;
        subscriber.abort();
    })
    .await;
}

/// Fills a new topic with 1,000,000 items while a client reads them, snapshots included. The twin has 100,000.
async fn long_topic(figures: &mut Figures) {
    let rate = async |count: usize| {
        with_disks(async |nodes| {
            let (topics, begun) = (topic(nodes, "long").await, Instant::now());
            let read =
                Topic::<Bytes>::client(&nodes[3], "long").after(Offset::START).take(count).count();
            let pushes =
                futures::stream::iter(0..count).map(|_| topics[0].push(ITEM)).buffered(1024);
            tokio::join!(read, pushes.for_each(async |pushed| _ = pushed.expect("pushed")));
            count as f64 / begun.elapsed().as_secs_f64()
        })
        .await
    };
    let (ours, twin) = (|_| rate(1_000_000), |_| rate(100_000));
    figures.compare("services/topic/1000000", Unit::PerSecond, Goal::Ratio(0.5), ours, twin).await;
}

/// Handovers of one lock between three nodes, with 1,000 waiters. The twin has one on each node.
async fn locks(figures: &mut Figures) {
    let name = "services/locks/1000";
    if !figures.wants(name) {
        return;
    }
    let nodes = nodes(3).await;
    let locks = &Vec::from_iter(nodes.iter().map(|node| Locks::<u8>::new(node, "locks")));
    let rate = async |waiters: usize, span: Duration| {
        let (begun, handovers) = (Instant::now(), std::cell::Cell::new(0));
        let contend = async |locks: &Locks<u8>| {
            while begun.elapsed() < span {
                drop(locks.lock(1).await.expect("locked"));
                handovers.set(handovers.get() + 1);
            }
        };
        let all = futures::stream::FuturesUnordered::from_iter(
            locks.iter().cycle().take(waiters).map(contend),
        );
        all.count().await;
        f64::from(handovers.get()) / begun.elapsed().as_secs_f64()
    };
    join_all(locks.iter().map(|it| it.when().online())).await;
    figures
        .compare(
            name,
            Unit::PerSecond,
            Goal::Ratio(0.5),
            |span| rate(1000, span),
            |span| rate(3, span),
        )
        .await;
}
