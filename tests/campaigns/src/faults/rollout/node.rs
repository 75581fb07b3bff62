//! The service that is rolled out: a group, a map, a function and a stream, with clients. It reports
//! on its standard output, and takes requests on its standard input.
//!
//! `tests/released.sh` also compiles this file against the last release. So it uses nothing
//! else of the harness, and nothing of mosaik that is newer.

use std::{
    collections::{BTreeMap, HashMap},
    io::{self, Write},
    panic,
    process::{self, ExitCode},
    sync::Arc,
    time::{Duration, SystemTime},
};

use anyhow::Result;
use clap::Parser;
use mosaik::{
    Bytes, Group, Network, PeerId,
    collections::{CollectionConfig, Map},
    functions::Preference,
    futures::{StreamExt, future::BoxFuture},
    groups::{GroupBuilder, GroupKey, OnRivals, Quorum},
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
pub const RETRY_PAUSE: Duration = Duration::from_millis(10);
const TICK: Duration = Duration::from_millis(50);
/// The consecutive items that show a stream to work.
const TICKS_IN_A_ROW: u64 = 5;

#[derive(Debug, Parser)]
pub struct RolloutNodeArgs {
    /// The number of this process among all that the run has started
    pub process: u64,
    #[arg(long)]
    elastic: bool,
}

impl RolloutNodeArgs {
    fn quorum(&self) -> Quorum {
        if self.elastic { Quorum::Elastic } else { Quorum::Strict(3) }
    }

    pub fn map_config(&self) -> CollectionConfig {
        CollectionConfig::default().with_quorum(self.quorum())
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
    /// Ask for a switch that is held by hand, or accept the new results of a closed group.
    Upgrade,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum NodeEvent {
    /// A client begins an operation, which it repeats until it succeeds.
    Began(ClientTarget, u64),
    Acknowledged(ClientTarget, u64),
    /// The response to a write to a versioned journal, if it is known. `Acknowledged` follows.
    Appended {
        entry: u64,
        extent: Option<[u64; 3]>,
    },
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
    /// True if the group and the map work in the node's types.
    pub is_upgraded: bool,
}

pub const MAP: &str = "rollout.orders";

#[mosaik::data]
#[derive(Clone, Debug)]
pub struct Order {
    pub text: Bytes,
}

#[mosaik::group_state("rollout.journal", quorum = 3)]
#[derive(Clone, Default)]
pub struct Journal {
    texts: BTreeMap<u64, Bytes>,
}

#[mosaik::group_state]
impl Journal {
    pub fn record(&mut self, key: u64, text: Bytes) {
        self.texts.insert(key, text);
    }

    pub fn intact_keys(&self) -> Vec<u64> {
        self.texts
            .iter()
            .filter_map(|(key, text)| (*text == text_of(*key)).then_some(*key))
            .collect()
    }
}

/// The service's group or its map, whatever its types.
pub trait ServiceObject: Send + Sync {
    /// Makes one attempt to write a key, and returns true if it is acknowledged.
    fn write(&self, key: u64) -> BoxFuture<'_, bool>;

    /// Returns the keys whose values are intact.
    fn keys(&self) -> Vec<u64>;

    /// Returns true if it works in this node's types.
    fn is_upgraded(&self) -> bool {
        true
    }

    /// Asks for a switch that is held by hand.
    fn upgrade(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

impl ServiceObject for Group<Journal> {
    fn write(&self, key: u64) -> BoxFuture<'_, bool> {
        let record = JournalCommand::Record { key, text: text_of(key) };
        Box::pin(async { self.execute(record).await.is_ok() })
    }

    fn keys(&self) -> Vec<u64> {
        self.read(Journal::clone).intact_keys()
    }
}

impl ServiceObject for Map<u64, Order> {
    fn write(&self, key: u64) -> BoxFuture<'_, bool> {
        Box::pin(async move { self.insert(key, Order { text: text_of(key) }).await.is_ok() })
    }

    fn keys(&self) -> Vec<u64> {
        self.iter().filter_map(|(key, order)| (order.text == text_of(key)).then_some(key)).collect()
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
    report_panics();
    main()
}

pub fn report_panics() {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        print(panic);
        report(NodeEvent::Violation(format!("{:.500}", panic.to_string().replace('\n', " "))));
    }));
}

#[mosaik::main("rollout", offline = true)]
async fn main(network: Network, args: RolloutNodeArgs) -> Result<()> {
    let group = group_builder(&network, &args).with_state_machine(Journal::default()).join();
    let map = Map::<u64, Order>::writer_with_config(&network, MAP, args.map_config());
    serve_clients(&network, [Arc::new(group), Arc::new(map)], args.process).await
}

pub fn group_builder<'a>(network: &'a Network, args: &RolloutNodeArgs) -> GroupBuilder<'a> {
    let group = network.groups().with_key(GroupKey::from_secret("rollout"));
    group.with_quorum(args.quorum()).on_rivals(OnRivals::Replay)
}

pub async fn serve_clients(
    network: &Network,
    [group, map]: [Arc<dyn ServiceObject>; 2],
    process: u64,
) -> Result<()> {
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
            NodeRequest::Upgrade => client.group.upgrade().await,
            NodeRequest::ReportState => report(NodeEvent::State(client.state(network).await?)),
        }
    }
    Ok(())
}

#[derive(Clone)]
struct ServiceClient {
    group: Arc<dyn ServiceObject>,
    map: Arc<dyn ServiceObject>,
    caller: mosaik::functions::Caller<(), u64>,
}

impl ServiceClient {
    /// Repeats an operation until it succeeds.
    async fn perform(&self, target: ClientTarget, key: u64) {
        report(NodeEvent::Began(target, key));
        while !self.attempt(target, key).await {
            sleep(RETRY_PAUSE).await;
        }
        report(NodeEvent::Acknowledged(target, key));
    }

    async fn attempt(&self, target: ClientTarget, key: u64) -> bool {
        match target {
            ClientTarget::Group => self.group.write(key).await,
            ClientTarget::Map => self.map.write(key).await,
            ClientTarget::Function => {
                let response = self.caller.call(()).await;
                response.inspect_err(|it| report(NodeEvent::CallFailed(it.to_string()))).is_ok()
            }
        }
    }

    async fn state(&self, network: &Network) -> Result<ReplicaState> {
        let (group, map) = (self.group.keys(), self.map.keys());
        let members = network.inspector().status(network.local().id()).await?.members;
        Ok(ReplicaState {
            keys: [(ClientTarget::Group, group), (ClientTarget::Map, map)].into(),
            voters: members.iter().map(|member| member.voters.len()).min().unwrap_or(0),
            is_upgraded: self.group.is_upgraded() && self.map.is_upgraded(),
        })
    }
}

/// Returns the value of a key. The keys of `Fill` have no process in their upper half.
pub fn text_of(key: u64) -> Bytes {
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
pub fn report(event: impl Serialize) {
    let line = serde_json::to_string(&(now(), event));
    if !line.is_ok_and(|line| io::stdout().write_all((line + "\n").as_bytes()).is_ok()) {
        process::exit(2);
    }
}
