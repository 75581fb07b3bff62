//! A member of a trust zone on a simulated machine: `attested-node NETWORK [BOOTSTRAP]`.
//!
//! The first node runs on TDX and writes; one that is given a bootstrap node runs on SEV-SNP and reads. Each
//! line of input is a command, and is repeated as output when it is done.

use std::env;

use anyhow::{bail, ensure};
use mosaik::{
    collections::{Cell, CollectionConfig},
    discovery::{Config, NodeTicket},
    groups::{ConsensusConfig, GroupKey, Quorum},
    tickets::TrustZone,
};
use mosaik_tests::{Counter, eventually, lone, secs};
use simulated_tee::{SimulatedMachine, snp::Guest, tdx::Domain};

#[mosaik::function("tests.double", zone = "billing")]
async fn double(number: u64) -> u64 {
    number * 2
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let mut arguments = env::args().skip(1);
    let builder = lone(&arguments.next().unwrap_or_default());
    let bootstrap: Vec<NodeTicket> = arguments.map(|it| it.parse()).collect::<Result<_, _>>()?;
    let is_writer = bootstrap.is_empty();
    let discovery =
        Config::builder().with_local(false).with_mdns(false).with_max_time_drift(secs(2));
    let node = builder.with_discovery(discovery.with_bootstrap(bootstrap)).build().await?;
    println!("{}", node.local().ticket());
    node.zones()
        .define(TrustZone::new("billing").require(Domain::validator()).or(Guest::validator()));
    let tee = if is_writer { Domain::default().host(&node) } else { Guest::default().host(&node) };
    tee.install_own_ticket().await?;

    let machine = if is_writer { Counter::default() } else { Counter::observer() };
    let group = node.groups().with_key(GroupKey::from_secret("tests")).with_state_machine(machine);
    let group = group.with_quorum(Quorum::Majority);
    let group = group.with_consensus_config(ConsensusConfig::fast()).zone("billing").join();
    let config = CollectionConfig::default().zone("billing");
    let mut commands = mosaik_examples::input::lines();
    if is_writer {
        let cell = Cell::<u64>::new_with_config(&node, "tests.cell", config);
        let producer = node.streams().producer::<u64>().zone("billing").build()?;
        let _handler = double::serve(&node)?;
        while let Some(command) = commands.recv().await {
            if command == "write" {
                producer.send(7).await?;
                cell.when().online().await;
                cell.write(7).await?;
                group.when().online().await;
                group.execute(7).await?;
            }
            println!("{command}");
        }
        return Ok(());
    }
    let cell = Cell::<u64>::reader_with_config(&node, "tests.cell", config);
    let mut consumer = node.streams().consumer::<u64>().zone("billing").build();
    let double = double::caller(&node);
    while let Some(command) = commands.recv().await {
        match command.as_str() {
            "read" => {
                ensure!(consumer.recv().await == Some(7) && double.call(7).await? == 14);
                eventually(secs(30), "the cell", || cell.read() == Some(7)).await;
                eventually(secs(30), "the group", || group.read(|it| it.total) == 7).await;
            }
            "expire" => {
                node.discovery()
                    .replace_ticket(node.tee().with_lifetime(secs(1)).ticket().await?)?;
                consumer.when().unsubscribed().await;
                ensure!(double.call_with_timeout(7, secs(1)).await.is_err());
                eventually(secs(30), "the end of the bond", || group.bonds().is_empty()).await;
                cell.when().offline().await;
            }
            other => bail!("no command: {other}"),
        }
        println!("{command}");
    }
    Ok(())
}
