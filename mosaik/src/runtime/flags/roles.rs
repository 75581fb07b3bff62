//! The flags that only a program with roles has.

use std::str::FromStr;

use clap::{ArgAction, Args as _, Command};

use crate::{discovery::Roles, system::text};

// A doc comment on the struct would replace the program's description in `--help`.
#[derive(clap::Args, Debug, Clone, Default, PartialEq, Eq)]
#[command(next_help_heading = "Roles")]
pub(crate) struct RoleFlags {
    #[arg(long, id = "mosaik-role", value_name = "ROLE", action = ArgAction::Append)]
    pub(crate) role: Vec<String>,

    /// Start the wanted number of each role on this machine; `--local-cluster=restart` starts a node
    /// again when it has ended [env: MOSAIK_LOCAL_CLUSTER]
    ///
    /// The command ends once all output of its nodes is read. It exits with 1 if a node has failed,
    /// even one that it has restarted. A node that a signal has killed does not count if a role of the
    /// command itself returns, since that may kill nodes on purpose. If the command is killed, all
    /// nodes stop at once, and a temporary directory stays.
    ///
    /// systemd learns that the command is ready once each node is ready or has ended with success. The
    /// command's own readiness waits for that too, except where it runs a role outside systemd.
    ///
    /// The console, the address for Prometheus, the advertised address, the secret key and the port to
    /// listen on apply only to the command's own node. `MOSAIK_NETWORK` does not make the cluster join
    /// that network, since it may be set for the `mosaik` command, unless the program's `default_env`
    /// has that variable too. The nodes cannot read standard input, and must stop the processes that
    /// they start.
    #[arg(
        long,
        id = "mosaik-local-cluster",
        value_name = "MODE",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    pub(crate) local_cluster: Option<ClusterMode>,
}

/// The value of `--local-cluster`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ClusterMode {
    #[default]
    Off,
    /// Each node starts once.
    Once,
    Restart,
}

impl FromStr for ClusterMode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text::switch(text) {
            Ok(true) => Ok(Self::Once),
            Ok(false) => Ok(Self::Off),
            Err(_) if text::clean(text).eq_ignore_ascii_case("restart") => Ok(Self::Restart),
            Err(_) => Err("expected `true`, `false` or `restart`"),
        }
    }
}

pub(super) fn add(program: Command, roles: &Roles) -> Command {
    let help = format!(
        "Role of this node: {}; may be repeated [env: MOSAIK_ROLE, separated by commas]",
        roles.names().join(", ")
    );
    RoleFlags::augment_args(program).mut_args(|arg| match arg.get_id().as_str() {
        "mosaik-role" => arg.help(&help),
        _ => arg,
    })
}
