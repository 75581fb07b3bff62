//! mosaik: two nodes for streams and calls, and a client of a strict collection with three members.

use std::{
    future::{pending, ready},
    net::SocketAddr,
    path::Path,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use futures::{FutureExt, SinkExt, StreamExt};
use mosaik::{
    Bytes, Network, SecretKey,
    collections::{CollectionClient, CollectionConfig, Locks, Map, Topic},
    discovery,
    functions::Caller,
    groups::{self, Connect, GroupKey, Quorum},
    inspect::Survey,
    iroh::EndpointAddr,
    network::NetworkBuilder,
    streams::{Consumer, Producer},
};

use crate::{
    load::{self, Received},
    server::{Cluster, Member, SETTLE, Server, failovers, ports, report_ready},
    workload::{Case, PAYLOAD, Samples, Storage, Workload},
};

/// The variable that turns on TCP lanes in the process of a cell, and so in its members.
pub const TCP_LANES: &str = "COMPARISON_TCP_LANES";

type Store = Map<String, Bytes>;

#[mosaik::data]
struct VecItem {
    data: Vec<u8>,
}

/// Keeps every item, as a stream of JetStream does.
#[mosaik::group_state("results", quorum = 3)]
#[derive(Clone, Default)]
struct Results(mosaik::imbl::Vector<Bytes>);

#[mosaik::group_state]
impl Results {
    pub fn push(&mut self, item: Bytes) {
        self.0.push_back(item);
    }
}

#[mosaik::function("work")]
async fn work(item: Bytes) -> Bytes {
    item
}

#[mosaik::pipeline("items", through(work), into = Results::push)]
async fn items(item: Bytes);

pub async fn measure(case: &Case) -> Result<Option<Samples>> {
    let samples = match case.workload {
        Workload::Stream { bytes } => stream(case, bytes).await,
        Workload::SinkStream => sink_stream(case).await,
        Workload::VecStream => vec_stream(case).await,
        Workload::Calls { in_flight } => calls(case, in_flight).await,
        Workload::Writes { storage, in_flight } => {
            let role = if storage == Storage::Disk { "disk" } else { "memory" };
            let members = Members::start(&case.dir, role).await?;
            load::calls(case.span, in_flight, members.client(), |client, key| {
                async move { Ok(client.insert(key.clone(), PAYLOAD.into()).await.map(drop)?) }
                    .boxed()
            })
            .await
        }
        Workload::Reads { in_flight, is_weak } => {
            let members = Members::start(&case.dir, "disk").await?;
            let client = if is_weak { members.client().weak() } else { members.client() };
            client.extend((0..in_flight).map(|number| (load::key(number), PAYLOAD.into()))).await?;
            load::calls(case.span, in_flight, client, |client, key| {
                async move { client.get(key).await?.map(drop).context("no value") }.boxed()
            })
            .await
        }
        Workload::Once { in_flight } => {
            let members = Members::start(&case.dir, "disk").await?;
            load::calls(case.span, in_flight, members.client(), |client, key| {
                let write = client.once(load::request_key()).insert(key.clone(), PAYLOAD.into());
                async move { Ok(write.await.map(drop)?) }.boxed()
            })
            .await
        }
        Workload::Topic { in_flight } => topic(case, in_flight).await,
        Workload::Pipeline { in_flight } => pipeline(case, in_flight).await,
        Workload::Locks { in_flight } => {
            let members = Members::start(&case.dir, "locks").await?;
            let locks = Locks::<String>::client(&members.network, "locks");
            load::calls(case.span, in_flight, locks, |locks, key| {
                async move { Ok(locks.lock(key.clone()).await?.unlock().await?) }.boxed()
            })
            .await
        }
        Workload::Latency => latencies(case, "disk").await,
        Workload::LatencyWithSnapshot => latencies_with_snapshot(case).await,
        Workload::OverLink(_) => unreachable!("a case has the inner workload"),
        Workload::Failover => failovers::<Members>(&case.dir).await,
    };
    samples.map(Some)
}

fn node(port: u16, bootstrap: Vec<EndpointAddr>) -> NetworkBuilder {
    let discovery = discovery::Config::builder().with_local(false).with_bootstrap(bootstrap);
    let builder = Network::builder("comparison").offline().with_discovery(discovery);
    let builder = builder.with_tcp_lanes(std::env::var_os(TCP_LANES).is_some());
    builder.bind(SocketAddr::from(([127, 0, 0, 1], port)))
}

/// Starts a consumer or a handler, and a node in this process that knows its address.
async fn start_peer(dir: &Path, role: &str) -> Result<(Server, Network)> {
    let [port] = ports()?;
    let peer = Member::start_one(dir, "mosaik", role, port).await?;
    Ok((peer, node(0, addresses(&[port])).build().await?))
}

async fn stream(case: &Case, bytes: usize) -> Result<Samples> {
    let (_consumer, network) = start_peer(&case.dir, "consumer").await?;
    let producer = network.streams().producer::<Bytes>().with_stream_id("stream").build()?;
    producer.when().online().await;

    load::stream(case, bytes, producer, |producer, payload, count| {
        async move {
            for _ in 0..count {
                // On a `&mut`, the method call would choose `SinkExt::send`.
                Producer::send(producer, payload.clone()).await?;
            }
            Ok(())
        }
        .boxed()
    })
    .await
}

async fn sink_stream(case: &Case) -> Result<Samples> {
    let (_consumer, network) = start_peer(&case.dir, "consumer").await?;
    let producer = network.streams().producer::<Bytes>().with_stream_id("stream").build()?;
    producer.when().online().await;

    load::stream(case, 64, producer, |producer, payload, count| {
        async move {
            for _ in 0..count {
                SinkExt::send(producer, payload.clone()).await?;
            }
            Ok(())
        }
        .boxed()
    })
    .await
}

async fn vec_stream(case: &Case) -> Result<Samples> {
    let (_consumer, network) = start_peer(&case.dir, "vec-consumer").await?;
    let producer = network.streams().producer::<VecItem>().with_stream_id("stream").build()?;
    producer.when().online().await;

    load::stream(case, 1 << 10, producer, |producer, payload, count| {
        async move {
            for _ in 0..count {
                Producer::send(producer, VecItem { data: payload.to_vec() }).await?;
            }
            Ok(())
        }
        .boxed()
    })
    .await
}

async fn calls(case: &Case, in_flight: usize) -> Result<Samples> {
    let (_handler, calling) = start_peer(&case.dir, "handler").await?;
    let caller = calling.functions().caller::<Bytes, Bytes, ()>().with_function_id("echo").build();
    caller.when().online().await;

    load::calls(case.span, in_flight, caller, |caller, _| {
        async move {
            ensure!(caller.call(PAYLOAD.into()).await? == PAYLOAD, "wrong response");
            Ok(())
        }
        .boxed()
    })
    .await
}

async fn topic(case: &Case, in_flight: usize) -> Result<Samples> {
    let members = Members::start(&case.dir, "topic").await?;
    let topic = Topic::<Bytes>::client(&members.network, "topic");
    let mut items = topic.subscribe("subscriber");
    let subscriber = async move {
        loop {
            items.next().await.context("no item")??.done().await?;
            load::ACKNOWLEDGED.add_permits(1);
        }
    };
    load::topic(case.span, in_flight, subscriber, topic, |topic, _| {
        async move { Ok(topic.push(PAYLOAD.into()).await.map(drop)?) }.boxed()
    })
    .await
}

async fn pipeline(case: &Case, in_flight: usize) -> Result<Samples> {
    let members = Members::start(&case.dir, "pipeline").await?;
    let worker = node(0, vec![members.network.local().addr()]).build().await?;
    let _handler = work::serve(&worker)?;

    let results = Results::client(&members.network, GroupKey::from_secret("results"));
    load::calls(case.span, in_flight, items::open(&members.network, &results), |items, _| {
        async move { Ok(items.submit(PAYLOAD.into()).await?.await?) }.boxed()
    })
    .await
}

async fn latencies(case: &Case, role: &str) -> Result<Samples> {
    let members = Members::start(&case.dir, role).await?;
    load::latencies(case.span, members.client(), |client, key, value| {
        async move { Ok(client.insert(key, value.into()).await.map(drop)?) }.boxed()
    })
    .await
}

async fn latencies_with_snapshot(case: &Case) -> Result<Samples> {
    let samples = latencies(case, "snapshots").await?;

    // One is due every 20,000 writes, which take 40 s.
    ensure!(
        case.span.as_secs() < 60 || has_snapshot(&case.dir, case.span)?,
        "no snapshot was taken"
    );
    Ok(samples)
}

/// Returns true if a snapshot under `dir` is younger than `age`.
fn has_snapshot(dir: &Path, age: Duration) -> Result<bool> {
    for file in dir.read_dir()? {
        let path = file?.path();
        if path.is_dir() && has_snapshot(&path, age)?
            || path.extension() == Some("snapshot".as_ref())
                && path.metadata()?.modified()?.elapsed()? < age
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn store_config() -> CollectionConfig {
    CollectionConfig::default().with_quorum(Quorum::Strict(3))
}

fn secret_key(member: usize) -> SecretKey {
    SecretKey::from_bytes(&[member as u8 + 1; 32])
}

fn addresses(ports: &[u16]) -> Vec<EndpointAddr> {
    let address = |(member, port)| {
        EndpointAddr::new(secret_key(member).public()).with_ip_addr(([127, 0, 0, 1], port).into())
    };
    ports.iter().copied().enumerate().map(address).collect()
}

/// Plays its role until the process is killed.
pub async fn run(Member { role, number, ports, .. }: Member) -> Result<()> {
    let mut others = addresses(&ports);
    others.remove(number);
    let mut builder = node(ports[number], others);
    if !["consumer", "vec-consumer", "handler", "memory"].contains(&role.as_str()) {
        builder = builder.data_dir("data").with_storage(groups::Storage::Disk);
    }
    let network = builder.with_secret_key(secret_key(number)).build().await?;

    match role.as_str() {
        "consumer" => {
            consume(network.streams().consumer::<Bytes>().with_stream_id("stream").build()).await
        }
        "vec-consumer" => {
            consume(network.streams().consumer::<VecItem>().with_stream_id("stream").build()).await
        }
        "handler" => respond(network).await,
        _ => hold_collections(network, &role, number).await,
    }
}

async fn consume<D>(mut items: Consumer<D>) -> Result<()> {
    let received = Received::of_parent()?;
    report_ready()?;

    while items.next().await.is_some() {
        received.add(1);
    }
    bail!("the stream has ended")
}

async fn respond(network: Network) -> Result<()> {
    let handler = network.functions().handler::<Bytes, Bytes, ()>().with_function_id("echo");
    let _handler = handler.serve(|request, _| ready(Ok(request)))?;
    report_ready()?;
    pending().await
}

/// Holds the map and the collection of `role`, and serves a function that writes to the map.
async fn hold_collections(network: Network, role: &str, number: usize) -> Result<()> {
    let mut config = store_config();
    if role == "snapshots" {
        config = config.snapshot_every(20_000);
    }
    let store = Store::new_with_config(&network, "store", config);

    let _topic = (role == "topic").then(|| Topic::<Bytes>::new(&network, "topic"));
    let _locks = (role == "locks").then(|| Locks::<String>::new(&network, "locks"));
    let _results =
        (role == "pipeline").then(|| Results::join(&network, GroupKey::from_secret("results")));

    let handler = network.functions().handler::<(), (), ()>();
    let _handler = handler.with_function_id(probe(number)).serve(move |(), _| {
        store.insert("probe".into(), PAYLOAD.into()).map(|it| it.map(drop).map_err(drop))
    })?;
    pending().await
}

fn probe(member: usize) -> String {
    format!("write through {member}")
}

/// The members' processes, and this process's node.
struct Members {
    network: Network,
    probes: [Caller<(), (), ()>; 3],
    processes: Vec<Option<Server>>,
}

impl Members {
    async fn start(dir: &Path, role: &str) -> Result<Self> {
        let ports = ports::<3>()?;
        let processes = Member::start_three(dir, "mosaik", role, &ports)?;
        let network = node(0, addresses(&ports)).build().await?;
        let probes =
            [0, 1, 2].map(|at| network.functions().caller().with_function_id(probe(at)).build());
        let members = Self { network, probes, processes };
        load::first_write(&[0], |member| members.write_through(member)).await?;
        tokio::time::sleep(SETTLE).await;
        Ok(members)
    }

    fn client(&self) -> CollectionClient<Store> {
        Store::client_with_config(&self.network, "store", store_config())
    }
}

impl Cluster for Members {
    async fn start_on_disk(dir: &Path) -> Result<Self> {
        Self::start(dir, "disk").await
    }

    async fn leader(&self) -> Result<usize> {
        let (inspector, mut survey) = (self.network.inspector(), Survey::default());
        survey.refresh_all(inspector, Duration::from_secs(1)).await;
        let leader = inspector.overview(&survey).groups.first().and_then(|group| group.leader);
        (0..3).find(|member| Some(secret_key(*member).public()) == leader).context("no leader")
    }

    fn kill(&mut self, member: usize) {
        self.processes[member] = None;
    }

    async fn write_through(&self, member: usize) -> Result<()> {
        Ok(self.probes[member].call(()).await?)
    }
}
