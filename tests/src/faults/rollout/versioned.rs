//! The service of a rollout with `--change`. Its group is a version of the simulations' journal.

use std::{process::ExitCode, sync::Arc};

use anyhow::Result;
use clap::Parser;
use mosaik::{
    Network,
    futures::future::BoxFuture,
    groups::{CommandError, Group, Upgrade},
};

use super::node::{
    NodeEvent, RolloutNodeArgs, ServiceGroup, group_builder, report, report_panics, serve_clients,
};
use crate::{
    campaign::groups::{
        TypeChange,
        journal::{Extent, JournalMachine, MARK},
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
        Arc::new(VersionedJournal(builder.with_state_machine(Machine::default()).join()))
            as Arc<dyn ServiceGroup>
    });
    serve_clients(&network, group, &args.node).await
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

impl<M: JournalMachine> ServiceGroup for VersionedJournal<M> {
    /// Marks every second entry, unless the group has not switched yet.
    fn write(&self, key: u64) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            match self.append(if M::MARKS && key % 2 == 1 { key | MARK } else { key }).await {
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
