//! etcd with three members, with or without TLS. All callers share one connection to the leader.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use etcd_client::{Certificate, Client, ConnectOptions, GetOptions, LockOptions, TlsOptions};
use futures::FutureExt;

use crate::{
    load,
    server::{Cluster, SETTLE, Server, failovers, ports, write_certificate},
    workload::{Case, PAYLOAD, Samples, Storage, Workload},
};

const TLS_ARGUMENTS: &str = "--cert-file ../cert.pem --key-file ../key.pem \
    --peer-cert-file ../cert.pem --peer-key-file ../key.pem --peer-trusted-ca-file ../cert.pem";

pub async fn measure<const TLS: bool>(case: &Case) -> Result<Option<Samples>> {
    let samples = match case.workload {
        Workload::Writes { storage: Storage::Disk, in_flight } => {
            let etcd = Etcd::<TLS>::start_on_disk(&case.dir).await?;
            let client = etcd.clients[etcd.leader().await?].kv_client();
            load::calls(case.span, in_flight, client, |client, key| {
                async move { Ok(client.put(key.as_str(), PAYLOAD, None).await.map(drop)?) }.boxed()
            })
            .await
        }
        Workload::Reads { in_flight, is_weak } => {
            let etcd = Etcd::<TLS>::start_on_disk(&case.dir).await?;
            let mut client = etcd.clients[etcd.leader().await?].kv_client();
            for key in (0..in_flight).map(load::key) {
                client.put(key, PAYLOAD, None).await?;
            }
            let options = is_weak.then(|| GetOptions::new().with_serializable());
            load::calls(case.span, in_flight, (client, options), |(client, options), key| {
                async move {
                    ensure!(
                        client.get(key.as_str(), options.clone()).await?.count() == 1,
                        "no value"
                    );
                    Ok(())
                }
                .boxed()
            })
            .await
        }
        Workload::Locks { in_flight } => {
            let etcd = Etcd::<TLS>::start_on_disk(&case.dir).await?;
            let mut client = etcd.clients[etcd.leader().await?].clone();
            // One lease serves all locks, as in a session of etcd's own client.
            let lease = client.lease_grant(3600, None).await?.id();
            load::calls(case.span, in_flight, (client, lease), |(client, lease), key| {
                async move {
                    let options = LockOptions::new().with_lease(*lease);
                    let lock = client.lock(key.as_str(), Some(options)).await?;
                    Ok(client.unlock(lock.key()).await.map(drop)?)
                }
                .boxed()
            })
            .await
        }
        Workload::Latency => {
            let etcd = Etcd::<TLS>::start_on_disk(&case.dir).await?;
            let client = etcd.clients[etcd.leader().await?].kv_client();
            load::latencies(case.span, client, |client, key, value| {
                async move { Ok(client.put(key, value, None).await.map(drop)?) }.boxed()
            })
            .await
        }
        Workload::Failover => failovers::<Etcd<TLS>>(&case.dir).await,
        _ => return Ok(None),
    };
    samples.map(Some)
}

struct Etcd<const TLS: bool> {
    /// One for each member. It connects on first use.
    clients: Vec<Client>,
    members: Vec<Option<Server>>,
}

impl<const TLS: bool> Cluster for Etcd<TLS> {
    async fn start_on_disk(dir: &Path) -> Result<Self> {
        let [a, b, c, d, e, f, http_ports @ ..] = ports::<9>()?;
        let url = |port: u16| format!("{}://127.0.0.1:{port}", if TLS { "https" } else { "http" });
        let (client_urls, peer_urls) = ([a, b, c].map(url), [d, e, f].map(url));
        let cluster = [0, 1, 2].map(|at| format!("{at}={}", peer_urls[at])).join(",");

        let mut options = ConnectOptions::new();
        if TLS {
            write_certificate(dir)?;
            let certificate = Certificate::from_pem(fs::read(dir.join("cert.pem"))?);
            options = options.with_tls(TlsOptions::new().ca_certificate(certificate));
        }

        let mut etcd = Self { clients: Vec::new(), members: Vec::new() };
        for (at, (client, peer)) in client_urls.iter().zip(&peer_urls).enumerate() {
            let mut arguments = format!(
                "--name {at} --listen-client-urls {client} --advertise-client-urls {client} \
                 --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} \
                 --initial-cluster {cluster} --logger zap --log-level error"
            );
            if TLS {
                // On a port that it shares with HTTPS, gRPC would pass through Go's slower HTTP server.
                let http = url(http_ports[at]);
                arguments += &format!(" {TLS_ARGUMENTS} --listen-client-http-urls {http}");
            }
            etcd.members.push(Some(Server::start(&dir.join(at.to_string()), "etcd", &arguments)?));
            etcd.clients.push(Client::connect([client], Some(options.clone())).await?);
        }

        load::first_write(&[0], |member| etcd.write_through(member)).await?;
        tokio::time::sleep(SETTLE).await;
        Ok(etcd)
    }

    async fn leader(&self) -> Result<usize> {
        let mut client = self.clients[0].clone();
        let (status, list) = (client.status().await?, client.member_list().await?);
        let leader = list.members().iter().find(|member| member.id() == status.leader());
        Ok(leader.context("no leader")?.name().parse()?)
    }

    fn kill(&mut self, member: usize) {
        self.members[member] = None;
    }

    async fn write_through(&self, member: usize) -> Result<()> {
        self.clients[member].kv_client().put("probe", PAYLOAD, None).await?;
        Ok(())
    }
}
