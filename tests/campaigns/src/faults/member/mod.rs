//! A member's process: one node with its clients. It reports on its standard output, takes
//! requests on its standard input, and logs to its standard error.

mod client;
mod elastic;
mod machine;
mod services;

use std::{
    future::pending,
    io::{self, Write},
    panic, process,
    sync::Arc,
    time::Duration,
};

use anyhow::Result;
use iroh::EndpointAddr;
use mosaik::{
    Bytes, Group, Network, PeerId, SecretKey,
    collections::{CollectionConfig, Map},
    discovery,
    groups::{
        ConsensusConfig, FencingToken, GroupEvent, GroupKey, LeaveReason, MembershipReason, Quorum,
        Storage,
    },
    network::TransportConfig,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    sync::{broadcast::error::RecvError, watch},
    task::JoinSet,
};
use tracing_subscriber::EnvFilter;

use self::{
    client::WorkloadClient,
    machine::{ObjectCommand, ObjectMachine},
    services::ServiceWorkload,
};
use super::{
    elastic::{ElasticSpec, MemberTiming},
    model::WorkloadKind,
    namespaces::{private_address, public_address},
    options::MemberStorage,
    protocol::{HarnessRequest, HistoryEvent, HistoryLine, MemberProcessSpec, RunWorkload, now_us},
};
use crate::{Carrier, secs};

/// The number of concurrent clients; half of them write.
const CLIENTS: u64 = 4;
const QUORUM: Quorum = Quorum::Strict(3);
const SNAPSHOT_EVERY: u64 = 40;

#[tokio::main(flavor = "current_thread")]
pub async fn serve(spec: &MemberProcessSpec) -> Result<()> {
    let node = spec.node;
    report_panics_and_log(node);
    if let Some(bug) = spec.run.inject {
        bug.fault().begin_in_process();
    }
    let network = start_node(spec).await?;
    match spec.run.workload {
        RunWorkload::Strict(workload) => serve_strict(&network, spec, workload).await,
        RunWorkload::Elastic(elastic) => {
            let served = elastic::serve(&network, spec, elastic).await;
            served.inspect_err(|error| report(node, HistoryEvent::Violation(format!("{error:#}"))))
        }
    }
}

async fn serve_strict(
    network: &Network,
    spec: &MemberProcessSpec,
    workload: WorkloadKind,
) -> Result<()> {
    let (node, client) = (spec.node, join(network, spec, workload)?);
    report(node, HistoryEvent::Started);
    tokio::spawn(report_events(client.group.clone(), spec.clone()));
    tokio::spawn(report_leadership(client.group.clone(), node));

    let fail =
        move |error: anyhow::Error| report(node, HistoryEvent::Violation(format!("{error:#}")));
    let services =
        (workload == WorkloadKind::Services).then(|| Arc::new(ServiceWorkload::new(network, spec)));
    if let Some(services) = services.clone() {
        tokio::spawn(async move { services.run().await.map_err(fail) });
    }

    let (mut clients, stop) = (JoinSet::new(), watch::Sender::new(false));
    for number in 1..=CLIENTS {
        let client = WorkloadClient { id: client.id + number, ..client.clone() };
        clients.spawn(client.run(number % 2 == 0, stop.subscribe()));
    }
    let mut requests = BufReader::new(tokio::io::stdin()).lines();
    while let Some(request) = requests.next_line().await? {
        let response = match serde_json::from_str(&request)? {
            HarnessRequest::FillLog => {
                clients.spawn(fill_log(client.clone(), stop.subscribe()));
                continue;
            }
            HarnessRequest::StartClients => continue,
            HarnessRequest::StopClients => {
                stop.send_replace(true);
                while clients.join_next().await.is_some() {}
                HistoryEvent::ClientsStopped
            }
            HarnessRequest::ReportState => {
                if let Some(services) = &services {
                    services.finish().await.unwrap_or_else(fail);
                }
                HistoryEvent::State(client.read_all().await)
            }
        };
        report(node, response);
    }
    Ok(())
}

/// Logs more than the 16 MiB that a log keeps from before a snapshot, then causes a snapshot.
async fn fill_log(client: WorkloadClient, stop: watch::Receiver<bool>) {
    for (commands, bytes) in [(66, 256 << 10), (SNAPSHOT_EVERY, 0)] {
        for _ in (0..commands).take_while(|_| !*stop.borrow()) {
            client.execute(ObjectCommand::Padding(Bytes::from(vec![0; bytes]))).await;
        }
    }
    report(client.spec.node, HistoryEvent::LogFilled);
}

fn secret_key(spec: &MemberProcessSpec, node: usize) -> SecretKey {
    SecretKey::from_bytes(blake3::hash(format!("{}/{node}", spec.run.seed).as_bytes()).as_bytes())
}

fn node_of(spec: &MemberProcessSpec, peer: PeerId) -> Option<usize> {
    (0..spec.nodes).find(|node| secret_key(spec, *node).public() == peer)
}

async fn start_node(spec: &MemberProcessSpec) -> Result<Network> {
    let mut discovery =
        discovery::Config::builder().with_local(false).with_mdns(false).with_dht(false);
    for peer in (0..spec.nodes).filter(|peer| *peer != spec.node) {
        let address = EndpointAddr::new(secret_key(spec, peer).public());
        discovery = discovery.with_bootstrap(address.with_ip_addr(public_address(peer)));
    }
    let transport = match spec.run.workload {
        RunWorkload::Elastic(ElasticSpec { timing: MemberTiming::Default, .. }) => {
            TransportConfig::default()
        }
        // Faults last about a second, so some connections survive them and some time out.
        _ => TransportConfig::default()
            .with_idle_timeout(secs(1))
            .with_keep_alive(Duration::from_millis(250))
            .with_dial_timeout(secs(1)),
    };
    let mut builder = Network::builder("faults")
        .open()
        .offline()
        .with_secret_key(secret_key(spec, spec.node))
        .bind(private_address(spec.node))
        .advertise(public_address(spec.node))
        .with_discovery(discovery)
        .with_tcp_lanes(spec.run.carrier == Carrier::Tcp)
        .with_transport(transport);
    if spec.run.storage == MemberStorage::Disk {
        let dir = spec.run.dir.join(format!("node{}", spec.node));
        builder = builder.data_dir(dir).with_storage(Storage::Disk);
    }
    Ok(builder.build().await?)
}

/// Joins the group and the workload's map, and returns the first client of this process.
fn join(
    network: &Network,
    spec: &MemberProcessSpec,
    workload: WorkloadKind,
) -> Result<WorkloadClient> {
    let builder = || {
        network
            .groups()
            .with_key(GroupKey::from_secret("faults"))
            .with_state_machine(ObjectMachine::default())
            .with_quorum(QUORUM)
            .with_consensus_config(ConsensusConfig::fast())
            .snapshot_every(SNAPSHOT_EVERY)
    };
    let group = builder().try_join()?;
    let remote = (workload == WorkloadKind::Services).then(|| builder().client());
    let map = (workload == WorkloadKind::Map).then(|| {
        // A collection's write cannot be resumed after a timeout, so it waits out the faults.
        let mut consensus = ConsensusConfig::fast();
        consensus.forward_timeout = secs(60);
        let config =
            CollectionConfig::default().with_quorum(QUORUM).with_consensus_config(consensus);
        Map::<u8, i64>::writer_with_config(
            network,
            "faults.map",
            config.snapshot_every(SNAPSHOT_EVERY),
        )
    });
    Ok(WorkloadClient {
        id: spec.process * (CLIENTS + 1),
        spec: spec.clone(),
        workload,
        group,
        remote,
        map,
    })
}

/// Reports an event in one write, so that a kill cannot leave half a line.
fn report(node: usize, event: HistoryEvent) {
    let line = serde_json::to_string(&HistoryLine { at_us: now_us(), node: Some(node), event });
    if !line.is_ok_and(|line| io::stdout().write_all((line + "\n").as_bytes()).is_ok()) {
        process::exit(2);
    }
}

fn report_panics_and_log(node: usize) {
    let filter =
        EnvFilter::try_from_env("MOSAIK_LOG").unwrap_or_else(|_| "error,mosaik=info".into());
    // The log has the same clock as the history.
    let timer: fn(&mut tracing_subscriber::fmt::format::Writer<'_>) -> _ =
        |out| write!(out, "{}", now_us());
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_timer(timer);
    log.with_ansi(false).with_writer(io::stderr).init();
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        print(panic);
        report(
            node,
            HistoryEvent::Violation(format!("{:.500}", panic.to_string().replace('\n', " "))),
        );
    }));
}

async fn report_leadership(group: Group<ObjectMachine>, node: usize) {
    let lead = |token: FencingToken| {
        report(node, HistoryEvent::Leads { token: token.get() });
        pending::<()>()
    };
    group.while_leader(lead).await;
}

async fn report_events(group: Group<ObjectMachine>, spec: MemberProcessSpec) {
    let mut events = group.events();
    loop {
        let event = match events.recv().await {
            Ok(event) => event,
            Err(RecvError::Lagged(_)) => continue,
            Err(RecvError::Closed) => return,
        };
        tracing::info!(?event);
        match event {
            GroupEvent::MemberRemoved(peer, MembershipReason::Restarted) => {
                if let Some(node) = node_of(&spec, peer) {
                    report(spec.node, HistoryEvent::Replaced(node));
                }
            }
            GroupEvent::Diverged { .. }
            | GroupEvent::Merged { .. }
            | GroupEvent::QuorumUnrecoverable { .. }
            | GroupEvent::StorageFailed(_)
            | GroupEvent::Left { reason: LeaveReason::Failed | LeaveReason::RolledBack } => {
                report(spec.node, HistoryEvent::Violation(format!("the group reported {event:?}")));
            }
            _ => {}
        }
    }
}
