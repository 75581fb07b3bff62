//! `--local-cluster`: the wanted number of each role, as processes on this machine.
//!
//! The parent is a node too, which serves the console and is the others' bootstrap node. A child gets the
//! parent's arguments, and its own settings in variables. It stops when its standard input closes, so it
//! cannot outlive the parent.

mod child;
mod directory;
mod supervisor;

use std::{
    env,
    ffi::OsString,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};

use tokio::{process::Command, select, time::sleep};
use tokio_util::sync::CancellationToken;

pub(super) use self::child::{become_node, split_arguments};
use self::{
    directory::ClusterDirectory,
    supervisor::{NodeCommand, RoleProcesses, report},
};
use super::{
    flags::{ClusterMode, MosaikFlags},
    outcome::Outcome,
    parameters::MainNetwork,
    roles::DefaultEnv,
    settings::{ProgramSettings, assign_folders},
    signals::Signals,
    start::{self, StartError},
};
use crate::{
    Network,
    discovery::{NodeTicket, Roles},
    groups::Storage,
    inspect::{RoleReport, Survey},
};

/// The time beyond its shutdown timeout after which a node that is to stop is killed.
const STOP_MARGIN: Duration = Duration::from_secs(2);
/// The pause between two surveys of a starting cluster, and the time for each node's report.
const SURVEY_PAUSE: Duration = Duration::from_millis(250);
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// The time after which the parent names the nodes that are not ready.
const SLOW_START: Duration = Duration::from_secs(20);

/// The name of the parent's node, and of its data directory.
const PARENT: &str = "local-cluster";

/// The variables that apply to the parent alone.
const OF_PARENT: [&str; 6] = [
    "MOSAIK_LOCAL_CLUSTER",
    "MOSAIK_SECRET_KEY_FILE",
    "MOSAIK_ADVERTISE",
    "MOSAIK_PROMETHEUS_ADDR",
    "MOSAIK_CONSOLE",
    "NOTIFY_SOCKET",
];

/// The settings of a local cluster.
pub(super) struct LocalCluster {
    /// Read once, so that a node which restarts runs whichever build is at this path then.
    program: PathBuf,
    roles: Roles,
    directory: ClusterDirectory,
    /// The variables that all nodes get.
    variables: Vec<(&'static str, OsString)>,
    restarts: bool,
    stop_limit: Duration,
}

impl LocalCluster {
    /// Creates the directory, and turns the settings into those of the parent's node.
    pub(super) fn prepare(
        settings: &mut ProgramSettings,
        flags: &MosaikFlags,
        defaults: DefaultEnv,
    ) -> Result<Self, StartError> {
        let program = env::current_exe().map_err(StartError::Cluster)?;
        let default_storage =
            if settings.data_dir.is_some() { Storage::Disk } else { Storage::Memory };
        let storage = settings.storage.unwrap_or(default_storage);
        let directory = ClusterDirectory::create(settings.data_dir.take());
        let directory = directory.map_err(StartError::Cluster)?;

        // The variable alone may name a network that is in production, for the `mosaik` command.
        let is_named = defaults.iter().any(|(variable, _)| *variable == "MOSAIK_NETWORK");
        if flags.network.is_empty() && !is_named {
            isolate(settings, &directory);
        }
        settings.offline = flags.offline.unwrap_or(true);
        settings.awaited_restores.clear();
        set_own_storage(settings, &directory, storage)?;
        settings.labels.insert(0, ("name", PARENT).into());

        // The parent comes after the nodes of its own roles.
        let own = settings.roles.declared().iter().filter(|role| role.is_own);
        match own.map(|role| role.wanted).max() {
            Some(index) => settings.roles = settings.roles.clone().with_index(index),
            None => settings.labels.push(("role", "observer").into()),
        }

        Ok(Self {
            program,
            roles: settings.roles.clone(),
            directory,
            variables: shared_variables(settings, defaults)
                .into_iter()
                .chain([("MOSAIK_STORAGE", storage.to_string().into())])
                .collect(),
            restarts: settings.cluster == ClusterMode::Restart,
            stop_limit: settings.shutdown_delay + settings.shutdown_timeout + STOP_MARGIN,
        })
    }

    /// Runs the cluster until a signal, the end of the parent's own roles, or that of all nodes. Then
    /// stops one role after the other. It fails if a node has failed.
    pub(super) async fn serve<N: MainNetwork, Fut: Future<Output = ExitCode>>(
        self,
        settings: ProgramSettings,
        own_roles: impl FnOnce(N) -> Fut,
    ) -> Result<Outcome<ExitCode>, StartError> {
        let mut signals = Signals::listen().map_err(StartError::Signals)?;
        #[cfg(unix)]
        stop_at_hangup().map_err(StartError::Signals)?;
        let kill = CancellationToken::new();
        let mut processes = Vec::new();
        let mut has_returned = false;

        let served = start::serve(settings, async |networks: N| {
            let network = networks.all()[0].clone();
            processes = self.start(networks.all(), &kill);

            // The parent's readiness stands for the cluster's. A role of its own may wait for it, and would
            // never start if a node failed, so it is then held back only for systemd.
            let has_own_roles = self.roles.own().next().is_some();
            let hold = (!has_own_roles || env::var_os("NOTIFY_SOCKET").is_some())
                .then(|| network.readiness().hold("the cluster's nodes are not ready yet"));
            let announced = async {
                wait_until_ready(&network, &self.roles, &processes).await;
                drop(hold);
                std::future::pending().await
            };
            select! {
                code = own_roles(networks), if has_own_roles => {
                    has_returned = true;
                    code
                }
                () = supervisor::ended(&processes) => ExitCode::SUCCESS,
                never = announced => never,
            }
        });
        // The first signal is counted here too, since two that are not read would merge into one.
        let outcome = select! {
            outcome = served => outcome,
            () = signals.second() => Ok(Outcome::stopped(ExitCode::SUCCESS)),
        };

        let stop_all = async {
            for role in &processes {
                role.stop().await;
            }
        };
        select! {
            () = stop_all => {}
            () = signals.second() => {
                kill.cancel();
                supervisor::ended(&processes).await;
            }
        }

        // The parent's own role may kill a node on purpose, as a demo does, and then has the last word.
        let has_failed =
            processes.iter().any(|role| role.has_failed() || role.was_killed() && !has_returned);
        Ok(Outcome::returned(match outcome?.exit_code() {
            ExitCode::SUCCESS if has_failed => ExitCode::FAILURE,
            code => code,
        }))
    }

    fn start(&self, networks: &[Network], kill: &CancellationToken) -> Vec<RoleProcesses> {
        let name = networks[0].name();
        let directory = &self.directory;
        report(format_args!(
            "A local cluster starts in the network \"{name}\", with its data in {directory}"
        ));
        #[cfg(not(feature = "console"))]
        report(format_args!(
            "For a console, enable mosaik's feature `console`, or run `mosaik bootstrap --console --offline` with that --network"
        ));

        // Each network would ask the bootstrap nodes of all, so several rely on local discovery.
        let parent = match networks {
            [network] => NodeTicket::from(network.local().addr()).to_string(),
            _ => String::new(),
        };
        let roles = started_roles(&self.roles);
        let width = roles.clone().map(|role| node_name(&role.name, role.wanted - 1).len()).max();

        let mut processes = Vec::new();
        for role in roles {
            let nodes = (0..role.wanted).map(|index| {
                let name = node_name(&role.name, index);
                let mut command = self.command(&role.name, index, &name);
                command.env("MOSAIK_BOOTSTRAP", &parent);

                let prefix = format!("{name:0$} | ", width.unwrap_or(0));
                NodeCommand { name, prefix, command, restarts: self.restarts }
            });
            processes.push(RoleProcesses::start(nodes, self.stop_limit, kill));
        }
        processes
    }

    fn command(&self, role: &str, index: u16, name: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.arg(child::argument(name)).args(env::args_os().skip(1));

        for variable in OF_PARENT {
            command.env_remove(variable);
        }
        command.envs(self.variables.iter().cloned());
        command.env("MOSAIK_ROLE", role).env("MOSAIK_ROLE_INDEX", index.to_string());
        command.env("MOSAIK_DATA_DIR", self.directory.path().join(name));
        command
    }
}

/// Makes the end of the terminal an orderly stop. Under `nohup`, which redirects the output, the signal
/// must stay ignored.
#[cfg(unix)]
fn stop_at_hangup() -> std::io::Result<()> {
    use std::io::IsTerminal;

    use tokio::signal::unix::{SignalKind, signal};

    if std::io::stderr().is_terminal() {
        let mut hangups = signal(SignalKind::hangup())?;
        crate::system::tasks::Tasks::new().spawn("runtime.hangup", async move {
            hangups.recv().await;
            super::signals::request_stop();
        });
    }
    Ok(())
}

/// Returns the roles of which the cluster starts nodes.
fn started_roles(roles: &Roles) -> impl Iterator<Item = &RoleReport> + Clone {
    roles.declared().iter().filter(|role| role.wanted > 0)
}

fn node_name(role: &str, index: u16) -> String {
    format!("{role}-{}", u32::from(index) + 1)
}

/// Gives the parent a data directory if it runs roles in a cluster on disk, since they may write too.
fn set_own_storage(
    settings: &mut ProgramSettings,
    directory: &ClusterDirectory,
    storage: Storage,
) -> Result<(), StartError> {
    let mut folders = Vec::new();
    if storage == Storage::Disk && settings.roles.own().next().is_some() {
        let names = Vec::from_iter(settings.networks.iter().map(|network| network.name.as_str()));
        folders = assign_folders(&directory.path().join(PARENT), &names)?;
    }

    settings.storage = None;
    let mut folders = folders.into_iter();
    for network in &mut settings.networks {
        network.folder = folders.next();
    }
    Ok(())
}

/// Moves the parent into a network of its own on loopback. The name stays the same for one directory.
fn isolate(settings: &mut ProgramSettings, directory: &ClusterDirectory) {
    for network in &mut settings.networks {
        network.name = format!("{}-local-{}", network.shown_name(), directory.short_hash());
        if network.bind.is_empty() {
            network.bind.push((Ipv4Addr::LOCALHOST, 0).into());
        }
    }

    settings.bootstrap.clear();
    #[cfg(feature = "mdns")]
    {
        settings.mdns = false;
    }
}

/// Returns the variables that put a node into the parent's networks.
fn shared_variables(
    settings: &ProgramSettings,
    defaults: DefaultEnv,
) -> Vec<(&'static str, OsString)> {
    let inherited = defaults
        .iter()
        .filter(|(variable, _)| env::var_os(variable).is_none() && !OF_PARENT.contains(variable));
    let mut variables =
        Vec::from_iter(inherited.map(|&(variable, value)| (variable, value.into())));

    let names = Vec::from_iter(settings.networks.iter().map(|network| network.name.as_str()));
    let free_ports = settings.networks[0].bind.iter().map(|own| SocketAddr::new(own.ip(), 0));
    let free_ports = Vec::from_iter(free_ports.map(|address| address.to_string()));
    variables.extend([
        ("MOSAIK_NETWORK", names.join(",").into()),
        ("MOSAIK_BIND", free_ports.join(",").into()),
        ("MOSAIK_OFFLINE", "true".into()),
        #[cfg(feature = "mdns")]
        ("MOSAIK_MDNS", settings.mdns.to_string().into()),
    ]);
    variables
}

/// Waits until each node is ready or has finished, and prints that, or the reasons if it takes long.
async fn wait_until_ready(network: &Network, roles: &Roles, processes: &[RoleProcesses]) {
    let inspector = network.inspector();
    let mut slow_at = Some(tokio::time::Instant::now() + SLOW_START);
    let mut survey = Survey::default();

    loop {
        sleep(SURVEY_PAUSE).await;
        let peers = network.discovery().catalog().iter().map(|record| *record.id()).collect();
        survey.refresh(inspector, peers, REPORT_TIMEOUT).await;
        let overview = inspector.overview(&survey);

        let children = overview.peers.iter().filter(|peer| peer.id != network.local().id());
        let is_complete = started_roles(roles).zip(processes).all(|(role, nodes)| {
            let listed = overview.roles.iter().find(|listed| listed.name == role.name);
            let ready = children
                .clone()
                .filter(|peer| listed.is_some_and(|listed| listed.ready.contains(&peer.id)));
            nodes.count_started(ready.filter_map(|peer| peer.labels.get("name")))
                >= usize::from(role.wanted)
        });
        if is_complete {
            let nodes: u32 = roles.declared().iter().map(|role| u32::from(role.wanted)).sum();
            return report(format_args!("all {nodes} nodes are ready; Ctrl-C stops them"));
        }

        if slow_at.take_if(|at| at.elapsed() > Duration::ZERO).is_some() {
            for peer in children.filter(|peer| !peer.unready.is_empty()) {
                let name = peer.labels.get("name").map_or("a node", String::as_str);
                report(format_args!("{name} is not ready: {}", peer.unready.join("; ")));
            }
        }
    }
}
