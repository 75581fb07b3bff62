//! The service of a rollout with `--change`. Its group is a version of the simulations' journal,
//! and the values of its map hold that journal's entries.

use std::{process::ExitCode, sync::Arc};

use anyhow::Result;
use clap::Parser;
use mosaik::{
    Bytes, Group, Network,
    collections::{self, Map},
    futures::{FutureExt, future::BoxFuture},
    groups::{CommandError, GroupEvent, Upgrade},
};
use tokio::sync::broadcast::{Receiver, error::RecvError};

use super::node::{
    MAP, NodeEvent, RolloutNodeArgs, ServiceObject, group_builder, report, report_panics,
    serve_clients, text_of,
};
use crate::{
    campaign::groups::{
        TypeChange,
        journal::{Extent, JournalMachine, MARK},
        versions::JournalVersion,
        with_version,
    },
    faults::options::InjectedBug,
};

#[derive(Debug, Parser)]
struct VersionedNodeArgs {
    #[command(flatten)]
    node: RolloutNodeArgs,
    /// Run the version after this change, instead of the first
    #[arg(long)]
    change: Option<TypeChange>,
    #[arg(long)]
    inject: Option<InjectedBug>,
}

/// Runs the program.
pub fn serve_versioned() -> ExitCode {
    report_panics();
    main()
}

#[mosaik::main("rollout", offline = true)]
async fn main(network: Network, args: VersionedNodeArgs) -> Result<()> {
    args.inject.into_iter().for_each(|bug| bug.fault().begin_in_process());
    let is_held = args.change == Some(TypeChange::ByHand);
    let upgrade = if is_held { Upgrade::ByHand } else { Upgrade::Automatic };
    let builder = group_builder(&network, &args.node).with_upgrade(upgrade);
    let group = with_version!(args.change, |Machine| {
        let group = builder.with_state_machine(Machine::default()).join();
        tokio::spawn(report_divergence(group.events()));
        Arc::new(VersionedJournal(group)) as Arc<dyn ServiceObject>
    });
    use TypeChange::{Field, Rename, Variant, Widen};
    let of_values = args.change.filter(|it| [Field, Rename, Widen, Variant].contains(it));
    let map = with_version!(of_values, |Machine| {
        let map = Map::writer_with_config(&network, MAP, args.node.map_config());
        Arc::new(VersionedMap::<Machine>(map)) as Arc<dyn ServiceObject>
    });
    serve_clients(&network, [group, map], args.node.process).await
}

async fn report_divergence(mut events: Receiver<GroupEvent>) {
    loop {
        match events.recv().await {
            Ok(GroupEvent::Diverged { index, .. }) => {
                report(NodeEvent::Violation(format!("the journal has diverged at {index}")));
            }
            Ok(_) | Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return,
        }
    }
}

/// Marks every second entry of a version that can.
fn entry_of<M: JournalMachine>(key: u64) -> u64 {
    if M::MARKS && key % 2 == 1 { key | MARK } else { key }
}

#[mosaik::data]
#[derive(Clone)]
struct VersionedOrder<E> {
    entry: E,
    /// The same entry, in a type that does not change.
    copy: u64,
    text: Bytes,
}

struct VersionedMap<M: JournalVersion>(Map<u64, VersionedOrder<M::Entry>>);

impl<M: JournalVersion> ServiceObject for VersionedMap<M> {
    fn write(&self, key: u64) -> BoxFuture<'_, bool> {
        let order =
            move |copy: u64| VersionedOrder { entry: copy.into(), copy, text: text_of(key) };
        Box::pin(async move {
            match self.0.insert(key, order(entry_of::<M>(key))).await {
                Err(collections::Error::NotYet(..)) => self.0.insert(key, order(key)).await.is_ok(),
                result => result.is_ok(),
            }
        })
    }

    fn keys(&self) -> Vec<u64> {
        let is_intact = |(key, it): &(u64, VersionedOrder<M::Entry>)| {
            it.copy == it.entry.into() && it.text == text_of(*key)
        };
        if let Some((key, _)) = self.0.iter().find(|it| !is_intact(it)) {
            report(NodeEvent::Violation(format!("key {key} of the map has lost a field")));
        }
        self.0.iter().map(|(key, _)| key).collect()
    }

    fn is_upgraded(&self) -> bool {
        self.0.when().upgraded().now_or_never().is_some()
    }
}

struct VersionedJournal<M: JournalMachine>(Group<M>);

impl<M: JournalMachine> VersionedJournal<M> {
    /// Appends an entry at most once, and reports the response.
    async fn append(&self, entry: u64) -> Result<(), CommandError<M>> {
        let mut result = self.0.execute(M::command(entry)).await.map(|it| M::of_response(&it));
        while let Err(CommandError::Timeout(pending)) = result {
            result = pending.retry().await.map(|it| M::of_response(&it[0]));
        }
        let extent = match result {
            Ok(Extent { length, digest, origin }) => Some([length, digest, origin]),
            Err(CommandError::Lagging { .. }) => None,
            Err(error) => return Err(error),
        };
        report(NodeEvent::Appended { entry, extent });
        Ok(())
    }
}

impl<M: JournalMachine> ServiceObject for VersionedJournal<M> {
    fn write(&self, key: u64) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            match self.append(entry_of::<M>(key)).await {
                Err(CommandError::NotYet(..)) => self.append(key).await.is_ok(),
                result => result.is_ok(),
            }
        })
    }

    fn keys(&self) -> Vec<u64> {
        self.0.read(M::entries)
    }

    fn is_upgraded(&self) -> bool {
        self.0.upgrade_status().is_some_and(|it| it.agreed_types == it.own_types)
    }

    fn upgrade(&self) -> BoxFuture<'_, ()> {
        // The driver asks again until it sees the switch.
        Box::pin(async { drop(self.0.upgrade().await) })
    }
}
