//! The valid parameter types of a `#[mosaik::main]` function.

use std::{slice, sync::Arc};

use clap::{ArgMatches, Command, CommandFactory, FromArgMatches};

use crate::Network;

/// The number of networks that a program can join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkCount {
    /// One; a second name is an error.
    One,
    /// As many as are named.
    Several,
}

/// The first parameter.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the first parameter of a `#[mosaik::main]`",
    label = "expected `Network`",
    note = "write `async fn main(network: Network)` or `async fn main(network: Network, args: Args)`",
    note = "a program that joins several networks takes `networks: Vec<Network>`"
)]
pub trait MainNetwork: Clone + 'static {
    /// The number of networks that flags may name.
    const NETWORKS: NetworkCount = NetworkCount::One;

    /// Builds the parameter from at least one network; exactly one for [`NetworkCount::One`].
    fn from_networks(networks: Vec<Network>) -> Self;

    /// Returns the networks in the parameter.
    fn all(&self) -> &[Network];

    /// Returns the network for `Network::current`, if this parameter type shares it.
    fn shared(&self) -> Option<Arc<Network>> {
        None
    }
}

impl MainNetwork for Network {
    fn from_networks(mut networks: Vec<Network>) -> Self {
        networks.pop().expect("a program joins at least one network")
    }

    fn all(&self) -> &[Network] {
        slice::from_ref(self)
    }
}

impl MainNetwork for Arc<Network> {
    fn from_networks(networks: Vec<Network>) -> Self {
        Self::new(Network::from_networks(networks))
    }

    fn all(&self) -> &[Network] {
        slice::from_ref(&**self)
    }

    fn shared(&self) -> Option<Arc<Network>> {
        Some(self.clone())
    }
}

impl MainNetwork for Vec<Network> {
    const NETWORKS: NetworkCount = NetworkCount::Several;

    fn from_networks(networks: Vec<Network>) -> Self {
        networks
    }

    fn all(&self) -> &[Network] {
        self
    }
}

/// The second parameter.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the arguments of a `#[mosaik::main]`",
    label = "does not implement mosaik's `clap::Parser`",
    note = "write `use mosaik::clap;` and `#[derive(clap::Parser)]` on it; a `Parser` derived with another version of clap is a different trait"
)]
pub trait MainArgs: Sized {
    /// Returns the clap definition of the arguments.
    fn command() -> Command;

    /// Builds the arguments from a parsed command line.
    fn from_matches(matches: &ArgMatches) -> Result<Self, clap::Error>;
}

#[diagnostic::do_not_recommend]
impl<T: CommandFactory + FromArgMatches> MainArgs for T {
    fn command() -> Command {
        T::command()
    }

    fn from_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        T::from_arg_matches(matches)
    }
}
