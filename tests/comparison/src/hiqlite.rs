//! hiqlite without TLS: a remote client of three members. Its cache is in memory, and SQLite on disk.

use std::{future::pending, path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use futures::{FutureExt, future::try_join_all};
use hiqlite::{CacheVariants, Client, LogSync, Node, NodeConfig};
use tokio::time::{sleep, timeout};

use crate::{
    load,
    server::{Cluster, Member, SETTLE, Server, failovers, ports},
    workload::{Case, PAYLOAD, Samples, Storage, Workload},
};

const SECRET: &str = "only for the comparison";
const CREATE: &str = "CREATE TABLE store (key TEXT PRIMARY KEY, value BLOB)";
const UPSERT: &str = "INSERT INTO store VALUES ($1, $2) ON CONFLICT DO UPDATE SET value = $2";
const SELECT: &str = "SELECT value FROM store WHERE key = $1";

pub async fn measure(case: &Case) -> Result<Option<Samples>> {
    let start = Hiqlite::start_on_disk(&case.dir);
    let samples = match case.workload {
        Workload::Writes { storage: Storage::Memory, in_flight } => {
            let hiqlite = start.await?;
            load::calls(case.span, in_flight, hiqlite.client, |client, key| {
                async move { Ok(client.put_bytes(Cache, key.clone(), PAYLOAD.into(), None).await?) }
                    .boxed()
            })
            .await
        }
        Workload::Writes { storage: Storage::Disk, in_flight } => {
            let hiqlite = start.await?;
            load::calls(case.span, in_flight, hiqlite.client, |client, key| {
                put(client, key.clone(), PAYLOAD).boxed()
            })
            .await
        }
        Workload::Reads { in_flight, is_weak: false } => {
            let hiqlite = start.await?;
            for key in (0..in_flight).map(load::key) {
                put(&hiqlite.client, key, PAYLOAD).await?;
            }
            load::calls(case.span, in_flight, hiqlite.client, |client, key| {
                async move {
                    let rows = client.query_consistent(SELECT, vec![key.into()]).await?;
                    ensure!(rows.len() == 1, "no value");
                    Ok(())
                }
                .boxed()
            })
            .await
        }
        Workload::Latency => {
            let hiqlite = start.await?;
            load::latencies(case.span, hiqlite.client, |client, key, value| {
                put(client, key, value).boxed()
            })
            .await
        }
        Workload::Failover => failovers::<Hiqlite>(&case.dir).await,
        _ => return Ok(None),
    };
    samples.map(Some)
}

async fn put(client: &Client, key: String, value: &[u8]) -> Result<()> {
    Ok(client.execute(UPSERT, vec![key.into(), value.into()]).await.map(drop)?)
}

#[derive(Debug)]
struct Cache;

impl CacheVariants for Cache {
    fn hiqlite_cache_index(&self) -> usize {
        0
    }

    fn hiqlite_cache_variants() -> &'static [(usize, &'static str)] {
        &[(0, "Cache")]
    }
}

/// The first three ports are for clients, and the others for Raft.
fn nodes(ports: &[u16]) -> [Node; 3] {
    let address = |at: usize| format!("127.0.0.1:{}", ports[at]);
    [0, 1, 2].map(|at| Node {
        id: at as u64 + 1,
        addr_api: address(at),
        addr_raft: address(at + 3),
    })
}

/// Holds the cache and the database until the process is killed.
pub async fn run(member: Member) -> Result<()> {
    let config = NodeConfig {
        node_id: member.number as u64 + 1,
        nodes: nodes(&member.ports).into(),
        listen_addr_api: "127.0.0.1".into(),
        listen_addr_raft: "127.0.0.1".into(),
        secret_api: SECRET.into(),
        secret_raft: SECRET.into(),
        wal_sync: LogSync::Immediate,
        cache_storage_disk: false,
        ..Default::default()
    };
    let _client = hiqlite::start_node_with_cache::<Cache>(config).await?;
    pending().await
}

struct Hiqlite {
    client: Client,
    /// One client for each member, which does not look for the leader.
    probes: Vec<Client>,
    members: Vec<Option<Server>>,
}

impl Cluster for Hiqlite {
    async fn start_on_disk(dir: &Path) -> Result<Self> {
        let ports = ports::<6>()?;
        let members = Member::start_three(dir, "hiqlite", "store", &ports)?;
        let addresses = nodes(&ports).map(|node| node.addr_api);
        let connect = |addresses, is_pinned| {
            Client::remote(addresses, false, false, SECRET.into(), is_pinned, None, None)
        };
        let joined = async {
            let client = connect(addresses.to_vec(), false).await?;
            loop {
                let groups = [client.metrics_db().await?, client.metrics_cache().await?];
                sleep(SETTLE).await;
                if groups.iter().all(|it| it.membership_config.voter_ids().count() == 3) {
                    client.execute(CREATE, Vec::new()).await?;
                    return anyhow::Ok(client);
                }
            }
        };
        let client = timeout(Duration::from_secs(60), joined).await.context("too few voters")??;
        let probes = try_join_all(addresses.map(|address| connect(vec![address], true))).await?;
        Ok(Self { client, probes, members })
    }

    async fn leader(&self) -> Result<usize> {
        Ok(self.client.metrics_db().await?.current_leader.context("no leader")? as usize - 1)
    }

    fn kill(&mut self, member: usize) {
        self.members[member] = None;
    }

    /// After a kill, writes only if the member leads. A follower would redirect the client to the
    /// dead leader, and the client would pause for up to 5 s between its attempts.
    async fn write_through(&self, member: usize) -> Result<()> {
        let probe = &self.probes[member];
        if self.members.iter().all(Option::is_some) {
            return put(&self.client, "probe".into(), PAYLOAD).await;
        }
        ensure!(probe.metrics_db().await?.state.is_leader(), "not the leader");
        put(probe, "probe".into(), PAYLOAD).await
    }
}
