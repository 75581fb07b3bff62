//! The service that is rolled out: a group, a map, a function and a stream, with clients. It reports
//! on its standard output, and takes requests on its standard input.
//!
//! `tests/released.sh` also compiles this file against the newest release. So it uses nothing else
//! of the harness, and nothing of mosaik that is newer.

use std::{
    collections::{BTreeMap, HashMap},
    io::{self, Write},
    panic,
    process::{self, ExitCode},
    time::{Duration, SystemTime},
};

use anyhow::Result;
use clap::{Parser, ValueEnum};
use mosaik::{
    Bytes, Network, PeerId,
    collections::{CollectionConfig, Map},
    functions::Preference,
    futures::StreamExt,
    groups::{Group, GroupKey, OnRivals, Quorum, StateMachine},
};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    sync::watch,
    task::JoinSet,
    time::sleep,
};

/// The length of the values that make a state large.
const LARGE_VALUE: u64 = 50_000;
/// The time that a call takes, so that each stop finds some in progress.
const CALL_TIME: Duration = Duration::from_millis(200);
const RETRY_PAUSE: Duration = Duration::from_millis(10);
const TICK: Duration = Duration::from_millis(50);
/// The consecutive items that show a stream to work.
const TICKS_IN_A_ROW: u64 = 5;

#[derive(Debug, Parser)]
struct RolloutNodeArgs {
    /// The number of this process among all that the run has started
    process: u64,
    #[arg(long)]
    elastic: bool,
    #[arg(long)]
    change: Option<TypeChange>,
}

/// A change of the program that its running nodes cannot accept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum TypeChange {
    /// The map's value has one more field
    Field,
    /// The group's command has one more argument
    Command,
}

impl TypeChange {
    /// Returns the name of the group that no longer fits, and that of its field or command.
    pub const fn names(self) -> [&'static str; 2] {
        match self {
            Self::Field => [MAP, "discount"],
            Self::Command => ["rollout.journal", "record"],
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ClientTarget {
    Group,
    Map,
    Function,
}

/// A thing that one node gets from another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Exchange {
    Items,
    Response,
    Report,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum NodeRequest {
    /// Write large values, and respond with `ClientsStopped`.
    Fill {
        target: ClientTarget,
        bytes: u64,
    },
    StartClients {
        pause: Duration,
    },
    /// Let the clients finish their operations, and begin no more.
    StopClients,
    ReportState,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum NodeEvent {
    /// A client begins an operation, which it repeats until it succeeds.
    Began(ClientTarget, u64),
    Acknowledged(ClientTarget, u64),
    CallFailed(String),
    /// The node has got this from the process with that number.
    Received(Exchange, u64),
    ClientsStopped,
    State(ReplicaState),
    Violation(String),
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ReplicaState {
    /// The keys whose values are intact.
    pub keys: BTreeMap<ClientTarget, Vec<u64>>,
    /// The voters of the group or of the map, whichever has fewer.
    pub voters: usize,
}

const MAP: &str = "rollout.orders";

#[mosaik::data]
#[derive(Clone, Debug)]
struct Order {
    text: Bytes,
}

#[mosaik::group_state("rollout.journal", quorum = 3)]
#[derive(Clone, Default)]
struct Journal {
    texts: BTreeMap<u64, Bytes>,
}

#[mosaik::group_state]
impl Journal {
    pub fn record(&mut self, key: u64, text: Bytes) {
        self.texts.insert(key, text);
    }
}

/// The types after each [`TypeChange`].
mod changed {
    use super::{BTreeMap, Bytes};

    #[mosaik::data]
    #[derive(Clone, Debug, Default)]
    pub struct Order {
        text: Bytes,
        discount: u8,
    }

    #[mosaik::group_state("rollout.journal", quorum = 3)]
    #[derive(Clone, Default)]
    pub struct Journal {
        texts: BTreeMap<u64, Bytes>,
    }

    #[mosaik::group_state]
    impl Journal {
        pub fn record(&mut self, key: u64, text: Bytes, copies: u8) {
            self.texts.insert(key, text.repeat(copies.into()).into());
        }
    }
}

/// Returns the number of the process that has served the call.
#[mosaik::function("rollout.work", prefer = Preference::Spread)]
async fn work() -> u64;

#[mosaik::stream("rollout.ticks")]
#[derive(Clone, Debug)]
struct Tick {
    peer: PeerId,
    process: u64,
    number: u64,
}

/// Runs the program.
pub fn serve() -> ExitCode {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        print(panic);
        report(NodeEvent::Violation(format!("{:.500}", panic.to_string().replace('\n', " "))));
    }));
    main()
}

#[mosaik::main("rollout", offline = true)]
async fn main(network: Network, args: RolloutNodeArgs) -> Result<()> {
    let quorum = if args.elastic { Quorum::Elastic } else { Quorum::Strict(3) };
    match args.change {
        None => serve_clients(&network, quorum, args.process).await,
        Some(change) => tokio::select! {
            () = write_changed(&network, quorum, change) => Ok(()),
            // The input ends with the harness.
            _ = async { tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await } => Ok(()),
        },
    }
}

fn join<M: StateMachine + Default>(network: &Network, quorum: Quorum) -> Group<M> {
    let group = network.groups().with_key(GroupKey::from_secret("rollout"));
    group.with_state_machine(M::default()).with_quorum(quorum).on_rivals(OnRivals::Replay).join()
}

/// Opens the group and the map, one with a changed type, and writes to that one until it accepts.
async fn write_changed(network: &Network, quorum: Quorum, change: TypeChange) {
    let config = CollectionConfig::default().with_quorum(quorum);
    match change {
        TypeChange::Field => {
            let _group = join::<Journal>(network, quorum);
            let map = Map::writer_with_config(network, MAP, config);
            while map.insert(0_u64, changed::Order::default()).await.is_err() {
                sleep(TICK).await;
            }
        }
        TypeChange::Command => {
            let group = join::<changed::Journal>(network, quorum);
            let _map = Map::<u64, Order>::writer_with_config(network, MAP, config);
            let record = changed::JournalCommand::Record { key: 0, text: Bytes::new(), copies: 1 };
            while group.execute(record.clone()).await.is_err() {
                sleep(TICK).await;
            }
        }
    }
    report(NodeEvent::Violation("it does not fit, and has acknowledged a write".into()));
}

async fn serve_clients(network: &Network, quorum: Quorum, process: u64) -> Result<()> {
    let config = CollectionConfig::default().with_quorum(quorum);
    let (group, map) = (join(network, quorum), Map::writer_with_config(network, MAP, config));
    let client = ServiceClient { group, map, caller: work::caller(network) };
    let _serving = work::serve_with(network, move |(), _| async move {
        sleep(CALL_TIME).await;
        Ok(process)
    })?;
    tokio::select! {
        ended = handle_requests(network, &client, process) => ended,
        ended = produce_ticks(network, process) => ended,
        ended = consume_ticks(network) => ended,
    }
}

async fn handle_requests(network: &Network, client: &ServiceClient, process: u64) -> Result<()> {
    use ClientTarget::{Function, Group, Map};
    let (mut clients, stop) = (Vec::new(), watch::Sender::new(false));
    let mut requests = BufReader::new(tokio::io::stdin()).lines();
    while let Some(request) = requests.next_line().await? {
        match serde_json::from_str(&request)? {
            NodeRequest::Fill { target, bytes } => {
                let mut writes = JoinSet::new();
                for key in 0..bytes / LARGE_VALUE {
                    let client = client.clone();
                    writes.spawn(async move { client.perform(target, key).await });
                    if writes.len() == 32 {
                        writes.join_next().await;
                    }
                }
                writes.join_all().await;
                report(NodeEvent::ClientsStopped);
            }
            // The tasks outlive `main`, so they go on writing while the node leaves.
            NodeRequest::StartClients { pause } => {
                for (number, target) in (0..).zip([Group, Group, Map, Map, Function, Function]) {
                    let (client, stop) = (client.clone(), stop.subscribe());
                    clients.push(tokio::spawn(async move {
                        for key in (process << 32 | number << 24..).take_while(|_| !*stop.borrow())
                        {
                            client.perform(target, key).await;
                            sleep(pause).await;
                        }
                    }));
                }
            }
            NodeRequest::StopClients => {
                stop.send_replace(true);
                mosaik::futures::future::join_all(clients.drain(..)).await;
                report(NodeEvent::ClientsStopped);
            }
            NodeRequest::ReportState => report(NodeEvent::State(client.state(network).await?)),
        }
    }
    Ok(())
}

#[derive(Clone)]
struct ServiceClient {
    group: Group<Journal>,
    map: Map<u64, Order>,
    caller: mosaik::functions::Caller<(), u64>,
}

impl ServiceClient {
    /// Repeats an operation until it succeeds. A write that is applied twice changes nothing.
    async fn perform(&self, target: ClientTarget, key: u64) {
        report(NodeEvent::Began(target, key));
        while !self.attempt(target, key).await {
            sleep(RETRY_PAUSE).await;
        }
        report(NodeEvent::Acknowledged(target, key));
    }

    async fn attempt(&self, target: ClientTarget, key: u64) -> bool {
        let text = text_of(key);
        match target {
            ClientTarget::Group => {
                self.group.execute(JournalCommand::Record { key, text }).await.is_ok()
            }
            ClientTarget::Map => self.map.insert(key, Order { text }).await.is_ok(),
            ClientTarget::Function => {
                let response = self.caller.call(()).await;
                response.inspect_err(|it| report(NodeEvent::CallFailed(it.to_string()))).is_ok()
            }
        }
    }

    async fn state(&self, network: &Network) -> Result<ReplicaState> {
        let intact = |key: u64, text: &Bytes| (*text == text_of(key)).then_some(key);
        let texts = self.group.read(|journal| journal.texts.clone());
        let group = texts.iter().filter_map(|(key, text)| intact(*key, text)).collect();
        let map = self.map.iter().filter_map(|(key, order)| intact(key, &order.text)).collect();
        let members = network.inspector().status(network.local().id()).await?.members;
        Ok(ReplicaState {
            keys: [(ClientTarget::Group, group), (ClientTarget::Map, map)].into(),
            voters: members.iter().map(|member| member.voters.len()).min().unwrap_or(0),
        })
    }
}

/// Returns the value of a key. The keys of `Fill` have no process in their upper half.
fn text_of(key: u64) -> Bytes {
    let length = if key >> 32 == 0 { LARGE_VALUE } else { 64 };
    key.to_le_bytes().repeat(length as usize / 8).into()
}

async fn produce_ticks(network: &Network, process: u64) -> Result<()> {
    let (ticks, peer) = (Tick::producer(network), network.local().id());
    for number in 0.. {
        ticks.send(Tick { peer, process, number }).await?;
        sleep(TICK).await;
    }
    Ok(())
}

/// Reports each producer whose items arrive in order, and then calls and inspects its node.
async fn consume_ticks(network: &Network) -> Result<()> {
    let (mut ticks, mut rows) = (Tick::consumer(network), HashMap::new());
    while let Some(Tick { peer, process, number }) = ticks.next().await {
        let row = rows.entry(process).or_insert(number..number);
        *row = if row.end == number { row.start } else { number }..number + 1;
        if row.end - row.start == TICKS_IN_A_ROW {
            report(NodeEvent::Received(Exchange::Items, process));
            let caller =
                network.functions().caller::<(), u64, ()>().with_function_id("rollout.work");
            let caller = caller.require(move |handler| *handler.id() == peer).build();
            if let Ok(handler) = caller.call_with_timeout((), CALL_TIME * 25).await {
                report(NodeEvent::Received(Exchange::Response, handler));
            }
            if network.inspector().describe(peer).await.is_ok_and(|it| it.members.len() == 2) {
                report(NodeEvent::Received(Exchange::Report, process));
            }
        }
    }
    Ok(())
}

/// Returns the time since 1970, on the clock of the nodes' logs.
pub fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Reports an event in one write, so that an exit cannot leave half a line.
fn report(event: NodeEvent) {
    let line = serde_json::to_string(&(now(), event));
    if !line.is_ok_and(|line| io::stdout().write_all((line + "\n").as_bytes()).is_ok()) {
        process::exit(2);
    }
}
