//! A node in a process of its own. Prints its ticket, then what it is asked for.
//!
//! `test-node NETWORK produce`: streams rising numbers.
//! `test-node NETWORK produce DIRECTORY`: the same; finds others through the directory, and keeps its id
//! there.
//! `test-node NETWORK consume`: prints the numbers that it receives.
//! `test-node NETWORK short-lived KIND COUNT`: opens and ends so many `consumers`, `streams`,
//! `collections` or `groups`, and prints what they leave behind; see `tests/extended/src/short_lived.rs`.
//! `test-node NETWORK watch DIRECTORY`: finds others through the local directory, prints them.
//! `test-node NETWORK everywhere DIRECTORY`: the same on all interfaces.
//! `test-node NETWORK unguarded DIRECTORY`: the same on the addresses that a node with only a name takes.
//! `test-node NETWORK mdns`: listens on all interfaces, finds others on the LAN, prints them.
//! `test-node NETWORK no-mdns`: listens on all interfaces, and finds nobody by itself.
//! `test-node NETWORK group PROFILE`: a voter of a `Strict(3)` group with the times of that profile,
//! `fast` or `default`; reads `know TICKET` lines, prints `total N` when its state has changed, and as
//! leader `voter ID` when somebody votes from now on.
//! `test-node NETWORK far-group PROFILE`: the same on all interfaces; also reads `add N`, gives that
//! command until it is answered, and prints `added TOTAL`; prints `leader ID` when another leads.
//! `test-node NETWORK fill COMMANDS`: gives a group of three members in this process so many commands,
//! and prints, after each quarter of them, how many those were and how many bytes are resident. With a
//! `DIRECTORY` after it, the group is on disk.
//! `test-node NETWORK map elastic | strict`: has a map driven by commands on stdin; see
//! `tests/extended/src/map_node.rs`. With a `DIRECTORY` after `elastic`, the map is on disk.
//! `test-node NETWORK map majority DIRECTORY`: the same with the default quorum, and this local directory.
//! `test-node NETWORK transfer MEGABYTES`: has a process of its own read a map of that size, and prints
//! what the transfer took in memory on both sides; see `tests/extended/src/transfer.rs`. With a `DIRECTORY`
//! after it, both sides are on disk.
//! `test-node NETWORK announce MILLISECONDS`: gives a sign of life that often.
//! `test-node NETWORK once DIRECTORY`: starts with that data directory, prints its id or why it does not
//! start, and ends.

use std::time::Duration;

use mosaik::{
    Bytes, Group, Network, UniqueId,
    discovery::{Config, ConfigBuilder, Event, NodeTicket},
    futures::{StreamExt, future::try_join_all},
    groups::{
        ApplyContext, ConsensusConfig, GroupEvent, GroupKey, Quorum, StateMachine, Storage,
        decode_state, encode_state,
    },
    primitives::encoding::{DecodeError, EncodeError},
};
use mosaik_extended_tests::{map_node, short_lived, transfer};
use mosaik_tests::{Counter, execute_with_retry};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    sync::broadcast::error::RecvError,
};

const USAGE: &str = "usage: test-node NETWORK \
    produce [DIRECTORY] | consume | short-lived KIND COUNT | group PROFILE | far-group PROFILE | local-group DIRECTORY | fill COMMANDS [DIRECTORY] | map elastic [DIRECTORY] | map majority DIRECTORY | map strict | transfer MEGABYTES [DIRECTORY] | watch DIRECTORY | everywhere DIRECTORY | mdns | no-mdns | announce MILLISECONDS | once DIRECTORY";

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match arguments[..] {
        [name, "produce"] => produce(lone(name).await?).await,
        [name, "produce", directory] => produce(kept(name, directory).await?).await,
        [name, "consume"] => consume(lone(name).await?).await,
        [name, "short-lived", kind, count] => short_lived::run(name, kind, count.parse()?).await,
        [name, "group", profile] => group(lone(name).await?, profile).await,
        [name, "local-group", directory] => group(local(name, directory).await?, "fast").await,
        [name, "far-group", profile] => group(on_lan(name, false).await?, profile).await,
        [name, "fill", commands] => fill(name, commands.parse()?, None).await,
        [name, "fill", commands, directory] => fill(name, commands.parse()?, Some(directory)).await,
        [name, "map", "elastic"] => {
            map_node::serve_commands(&lone(name).await?, Quorum::Elastic).await
        }
        [name, "map", "elastic", directory] => {
            let builder = mosaik_tests::lone(name).data_dir(directory).with_storage(Storage::Disk);
            let network = builder.build().await?;
            println!("{}", network.local().ticket());
            map_node::serve_commands(&network, Quorum::Elastic).await
        }
        [name, "map", "majority", directory] => {
            map_node::serve_commands(&local(name, directory).await?, Quorum::default()).await
        }
        [name, "map", "strict"] => {
            map_node::serve_commands(&lone(name).await?, Quorum::Strict(3)).await
        }
        [name, "transfer", megabytes] => transfer::measure(name, megabytes.parse()?, None),
        [name, "transfer", megabytes, directory] => {
            transfer::measure(name, megabytes.parse()?, Some(directory))
        }
        [name, "watch", directory] => watch(local(name, directory).await?).await,
        [name, "everywhere", directory] => watch(everywhere(name, directory).await?).await,
        [name, "unguarded", directory] => watch(unguarded(name, directory).await?).await,
        [name, "mdns"] => watch(on_lan(name, true).await?).await,
        [name, "no-mdns"] => watch(on_lan(name, false).await?).await,
        [name, "announce", interval] => watch(announcer(name, interval.parse()?).await?).await,
        [name, "once", directory] => {
            once(name, directory).await;
            Ok(())
        }
        _ => anyhow::bail!("{USAGE}"),
    }
}

async fn lone(name: &str) -> anyhow::Result<Network> {
    start(name, Config::builder().with_local(false).with_mdns(false)).await
}

async fn kept(name: &str, directory: &str) -> anyhow::Result<Network> {
    let discovery = Config::builder().with_local_directory(directory).with_mdns(false);
    let builder = mosaik_tests::lone(name).with_discovery(discovery);
    let network = builder.data_dir(format!("{directory}/data")).build().await?;
    println!("{}", network.local().ticket());
    Ok(network)
}

async fn local(name: &str, directory: &str) -> anyhow::Result<Network> {
    start(name, Config::builder().with_local_directory(directory).with_mdns(false)).await
}

async fn once(name: &str, directory: &str) {
    match mosaik_tests::lone(name).data_dir(directory).build().await {
        Ok(network) => {
            println!("{}", network.local().id());
            network.shutdown().await;
        }
        Err(error) => println!("{error}"),
    }
}

async fn announcer(name: &str, interval_ms: u64) -> anyhow::Result<Network> {
    let interval = Duration::from_millis(interval_ms);
    start(
        name,
        Config::builder().with_local(false).with_mdns(false).with_announce_interval(interval),
    )
    .await
}

async fn everywhere(name: &str, directory: &str) -> anyhow::Result<Network> {
    unbound(name, Config::builder().with_local_directory(directory).with_mdns(false)).await
}

async fn unguarded(name: &str, directory: &str) -> anyhow::Result<Network> {
    let discovery = Config::builder().with_local_directory(directory);
    let network = Network::builder(name).with_discovery(discovery).build().await?;
    println!("{}", network.local().ticket());
    Ok(network)
}

async fn on_lan(name: &str, mdns: bool) -> anyhow::Result<Network> {
    unbound(name, Config::builder().with_local(false).with_mdns(mdns)).await
}

async fn unbound(name: &str, discovery: ConfigBuilder) -> anyhow::Result<Network> {
    mosaik_tests::trace();
    let network = Network::builder(name).open().offline().with_discovery(discovery).build().await?;
    println!("{}", network.local().ticket());
    Ok(network)
}

async fn start(name: &str, discovery: ConfigBuilder) -> anyhow::Result<Network> {
    mosaik_tests::trace();
    let builder = Network::builder(name).offline().bind("127.0.0.1:0".parse()?);
    let network = builder.with_discovery(discovery).build().await?;
    println!("{}", network.local().ticket());
    Ok(network)
}

async fn produce(network: Network) -> anyhow::Result<()> {
    let producer = network.streams().produce::<u64>();
    for number in 0.. {
        producer.send(number).await?;
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Ok(())
}

async fn consume(network: Network) -> anyhow::Result<()> {
    let mut consumer = network.streams().consume::<u64>();
    while let Some(number) = consumer.next().await {
        println!("{number}");
    }
    Ok(())
}

async fn watch(network: Network) -> anyhow::Result<()> {
    let mut events = network.discovery().events();
    while let Ok(event) = events.recv().await {
        match event {
            Event::PeerDiscovered(entry) => println!("discovered {}", entry.id()),
            Event::PeerUpdated(entry) => println!("updated {}", entry.id()),
            Event::PeerDeparted(id) => println!("departed {id}"),
        }
    }
    Ok(())
}

async fn group(network: Network, profile: &str) -> anyhow::Result<()> {
    let mut consensus = match profile {
        "fast" => ConsensusConfig::fast(),
        "default" => ConsensusConfig::default(),
        _ => anyhow::bail!("{USAGE}"),
    };
    // A voter that was killed is to be replaced soon.
    consensus.evict_after = Duration::from_secs(1);
    let group = network
        .groups()
        .with_key(GroupKey::from_secret("tests"))
        .with_state_machine(Counter::default())
        .with_quorum(Quorum::Strict(3))
        .with_consensus_config(consensus)
        .join();
    let mut events = group.events();
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let mut shown = 0;
    let mut followed = None;
    loop {
        let total = group.read(|counter| counter.total);
        if total != shown {
            shown = total;
            println!("total {total}");
        }
        let leader = group.leader();
        if leader != followed
            && let Some(leader) = leader
        {
            println!("leader {leader}");
        }
        followed = leader;
        tokio::select! {
            line = lines.next_line() => {
                let Some(line) = line? else { return Ok(()) };
                if let Some(ticket) = line.strip_prefix("know ") {
                    let ticket: NodeTicket = ticket.parse()?;
                    network.discovery().dial(ticket.address().clone()).await;
                }
                if let Some(number) = line.strip_prefix("add ") {
                    tokio::spawn(add(group.clone(), number.parse()?));
                }
            }
            event = events.recv() => match event {
                Ok(GroupEvent::VoterAdded(peer, _)) => println!("voter {peer}"),
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return Ok(()),
            },
            () = tokio::time::sleep(Duration::from_millis(20)) => {}
        }
    }
}

async fn add(group: Group<Counter>, number: u64) {
    match execute_with_retry(&group, number).await {
        Ok(total) => println!("added {total}"),
        Err(error) => println!("failed {error}"),
    }
}

/// Adds up, and takes as much room however long it does.
#[derive(Clone, Default)]
struct Sum(u64);

impl StateMachine for Sum {
    type Command = u64;
    type Response = u64;
    type Query = ();
    type QueryResult = u64;

    fn signature(&self) -> UniqueId {
        "tests.sum".into()
    }

    fn apply(&mut self, by: u64, _: &ApplyContext) -> u64 {
        self.0 += by;
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    fn snapshot(&self) -> Result<Bytes, EncodeError> {
        encode_state(&self.0)
    }

    fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode_state(bytes).map(Self)
    }
}

async fn fill(name: &str, commands: u64, directory: Option<&str>) -> anyhow::Result<()> {
    const MEMBERS: usize = 3;
    const AT_ONCE: u64 = 250;
    let start = |at: usize| match directory {
        Some(root) => {
            mosaik_tests::lone(name).data_dir(format!("{root}/{at}")).with_storage(Storage::Disk)
        }
        None => mosaik_tests::lone(name),
    };
    let mut nodes = vec![start(0).build().await?];
    println!("{}", nodes[0].local().ticket());
    while nodes.len() < MEMBERS {
        let node = start(nodes.len()).build().await?;
        node.discovery().sync_with(nodes[0].local().addr()).await?;
        nodes.push(node);
    }
    let join = |node: &Network| {
        let builder = node.groups().with_key(GroupKey::from_secret("tests"));
        let builder = builder.with_state_machine(Sum::default()).snapshot_every(commands / 20);
        builder.with_quorum(Quorum::Strict(MEMBERS)).join()
    };
    let groups: Vec<_> = nodes.iter().map(join).collect();
    for quarter in 1..=4 {
        for _ in 0..commands / 4 / AT_ONCE {
            try_join_all((0..AT_ONCE).map(|_| execute_with_retry(&groups[0], 1))).await?;
        }
        let given = quarter * (commands / 4 / AT_ONCE) * AT_ONCE;
        anyhow::ensure!(groups[0].read(|sum| sum.0) == given, "some were lost or doubled");
        println!("{given} {}", mosaik_tests::resident_bytes());
    }
    Ok(())
}
