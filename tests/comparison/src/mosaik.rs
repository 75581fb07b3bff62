//! mosaik: two nodes for streams and calls, and a client of a strict map with three members.

use std::{
    future::{pending, ready},
    net::SocketAddr,
    path::Path,
    str::FromStr,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use futures::{FutureExt, SinkExt, StreamExt};
use mosaik::{
    Bytes, Network, SecretKey,
    collections::{CollectionClient, CollectionConfig, Map},
    discovery,
    functions::Caller,
    groups::{self, Quorum},
    inspect::Survey,
    iroh::EndpointAddr,
    network::NetworkBuilder,
};

use crate::{
    load::{self, Received},
    server::{Cluster, SETTLE, Server, failovers, ports},
    workload::{Case, PAYLOAD, Samples, Storage, Workload},
};

type Store = Map<String, Bytes>;

pub async fn measure(case: &Case) -> Result<Option<Samples>> {
    let samples = match case.workload {
        Workload::Stream { bytes } => stream(case, bytes).await,
        Workload::Calls { in_flight } => calls(case, in_flight).await,
        Workload::Writes { storage, in_flight } => {
            let members = Members::start(&case.dir, storage).await?;
            load::calls(case.span, in_flight, members.client(), |client, key| {
                async move { Ok(client.insert(key.clone(), PAYLOAD.into()).await.map(drop)?) }
                    .boxed()
            })
            .await
        }
        Workload::Reads { in_flight } => {
            let members = Members::start(&case.dir, Storage::Disk).await?;
            let client = members.client();
            client.extend((0..in_flight).map(|number| (load::key(number), PAYLOAD.into()))).await?;
            load::calls(case.span, in_flight, client, |client, key| {
                async move { client.get(key).await?.map(drop).context("no value") }.boxed()
            })
            .await
        }
        Workload::Failover => failovers::<Members>(&case.dir).await,
    };
    samples.map(Some)
}

fn node(port: u16, bootstrap: Vec<EndpointAddr>) -> NetworkBuilder {
    let discovery = discovery::Config::builder().with_local(false).with_bootstrap(bootstrap);
    let builder = Network::builder("comparison").offline().with_discovery(discovery);
    builder.bind(SocketAddr::from(([127, 0, 0, 1], port)))
}

async fn pair() -> Result<[Network; 2]> {
    let first = node(0, Vec::new()).build().await?;
    Ok([node(0, vec![first.local().addr()]).build().await?, first])
}

async fn stream(case: &Case, bytes: usize) -> Result<Samples> {
    let [sending, receiving] = pair().await?;
    let producer = sending.streams().producer::<Bytes>().with_stream_id("stream").build()?;
    let mut items = receiving.streams().consumer::<Bytes>().with_stream_id("stream").build();
    producer.when().online().await;
    let received = Received::default();
    let counter = received.clone();
    // It ends with its node.
    tokio::spawn(async move {
        while items.next().await.is_some() {
            counter.add_one();
        }
    });
    load::stream(case.span, bytes, received, producer, |producer, payload, count| {
        async move {
            for _ in 0..count {
                producer.send(payload.clone()).await?;
            }
            Ok(())
        }
        .boxed()
    })
    .await
}

async fn calls(case: &Case, in_flight: usize) -> Result<Samples> {
    let [calling, serving] = pair().await?;
    let handler = serving.functions().handler::<Bytes, Bytes, ()>().with_function_id("echo");
    let _handler = handler.serve(|request, _| ready(Ok(request)))?;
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

fn store_config() -> CollectionConfig {
    CollectionConfig::default().with_quorum(Quorum::Strict(3))
}

/// The settings of a member's process. As an argument: `NUMBER,PORT,PORT,PORT,memory` or `…,disk`.
#[derive(Clone, Copy)]
pub struct Member {
    number: usize,
    ports: [u16; 3],
    storage: Storage,
}

impl FromStr for Member {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let [number, a, b, c, storage] = Vec::from_iter(text.split(','))[..] else {
            anyhow::bail!("five parts are expected");
        };
        let storage = if storage == "disk" { Storage::Disk } else { Storage::Memory };
        Ok(Self { number: number.parse()?, ports: [a.parse()?, b.parse()?, c.parse()?], storage })
    }
}

fn secret_key(member: usize) -> SecretKey {
    SecretKey::from_bytes(&[member as u8 + 1; 32])
}

fn addresses(ports: [u16; 3]) -> Vec<EndpointAddr> {
    let address = |(member, port)| {
        EndpointAddr::new(secret_key(member).public()).with_ip_addr(([127, 0, 0, 1], port).into())
    };
    ports.into_iter().enumerate().map(address).collect()
}

impl Member {
    /// Holds the map until the process is killed, and serves a function that writes to it.
    pub async fn run(self) -> Result<()> {
        let mut others = addresses(self.ports);
        others.remove(self.number);
        let mut builder = node(self.ports[self.number], others);
        if self.storage == Storage::Disk {
            builder = builder.data_dir("data").with_storage(groups::Storage::Disk);
        }
        let network = builder.with_secret_key(secret_key(self.number)).build().await?;
        let store = Store::new_with_config(&network, "store", store_config());
        let handler = network.functions().handler::<(), (), ()>();
        let _handler = handler.with_function_id(probe(self.number)).serve(move |(), _| {
            store.insert("probe".into(), PAYLOAD.into()).map(|it| it.map(drop).map_err(drop))
        })?;
        pending().await
    }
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
    async fn start(dir: &Path, storage: Storage) -> Result<Self> {
        let (ports @ [a, b, c], program) = (ports()?, std::env::current_exe()?);
        let storage = if storage == Storage::Disk { "disk" } else { "memory" };
        let start = |at: usize| {
            let arguments = format!("--member {at},{a},{b},{c},{storage}");
            Server::start(&dir.join(at.to_string()), &program, &arguments).map(Some)
        };
        let processes = (0..3).map(start).collect::<Result<_>>()?;
        let network = node(0, addresses(ports)).build().await?;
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
        Self::start(dir, Storage::Disk).await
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
