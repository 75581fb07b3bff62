//! Runs a program that declares roles: its `main`, and then the functions of the node's roles.

use std::{env, ffi::OsString, process::ExitCode, task::Poll};

use clap::ArgMatches;
use futures::{
    StreamExt,
    future::LocalBoxFuture,
    stream::{self, FuturesUnordered},
};

use super::{
    cluster::{self, LocalCluster},
    flags::{self, ClusterMode, MosaikFlags, RoleFlags},
    outcome::Outcome,
    parameters::{MainArgs, MainNetwork},
    program::Program,
    settings::{ProgramSettings, SettingsError, unknown_variables},
    start::{self, StartError},
};
use crate::discovery::{Label, Roles};

/// Calls `main` or the function of a role, and prints its error.
pub type StartFunction<N, A> = fn(N, A) -> LocalBoxFuture<'static, ExitCode>;

/// Values for the `MOSAIK_*` variables that are not set.
pub type DefaultEnv = &'static [(&'static str, &'static str)];

/// The functions of a program with roles. `N` and `A` are the parameters of its `main`.
#[derive(derive_more::Debug)]
#[debug("RoleFunctions {{ .. }}")]
pub struct RoleFunctions<'a, N, A> {
    /// The common setup.
    pub main: StartFunction<N, A>,
    /// The name of each role, its wanted number of nodes, and its function.
    pub roles: &'a [(&'static str, u16, StartFunction<N, A>)],
    /// The attribute's `default_env`.
    pub default_env: fn(&A) -> DefaultEnv,
}

/// The function of a role. `Parameters` keeps the implementations apart.
#[diagnostic::on_unimplemented(
    message = "this cannot be the function of a role",
    label = "expected an `async fn` with the parameters of `main`, or with the first of them",
    note = "write `async fn validator(network: Network)` or `async fn validator(network: Network, args: Args)`"
)]
pub trait RoleFunction<N, A, Parameters> {
    /// The future that the function returns.
    type Future: Future;

    /// Calls the function with those of these arguments that it takes.
    fn start(self, network: N, args: A) -> Self::Future;
}

#[diagnostic::do_not_recommend]
impl<N, A, Fut: Future, F: FnOnce() -> Fut> RoleFunction<N, A, ()> for F {
    type Future = Fut;

    fn start(self, _: N, _: A) -> Fut {
        self()
    }
}

#[diagnostic::do_not_recommend]
impl<N, A, Fut: Future, F: FnOnce(N) -> Fut> RoleFunction<N, A, (N,)> for F {
    type Future = Fut;

    fn start(self, network: N, _: A) -> Fut {
        self(network)
    }
}

#[diagnostic::do_not_recommend]
impl<N, A, Fut: Future, F: FnOnce(N, A) -> Fut> RoleFunction<N, A, (N, A)> for F {
    type Future = Fut;

    fn start(self, network: N, args: A) -> Fut {
        self(network, args)
    }
}

/// Runs a node with the roles that its flags name, or a local cluster.
pub fn run_with_roles<N: MainNetwork, A: MainArgs>(
    program: Program,
    functions: RoleFunctions<'_, N, A>,
) -> ExitCode {
    launch(program, &functions).unwrap_or_else(Outcome::from).exit_code()
}

fn launch<N: MainNetwork, A: MainArgs>(
    mut program: Program,
    functions: &RoleFunctions<'_, N, A>,
) -> Result<Outcome<ExitCode>, StartError> {
    let declared = functions.roles.iter().map(|&(name, wanted, _)| (name, wanted));
    program.roles = Roles::new(declared).map_err(SettingsError::from)?;

    let (local_node, argv) = cluster::split_arguments(env::args_os());
    let (mut flags, matches) = flags::parse(A::command(), N::NETWORKS, &program.roles, argv)?;
    let args = A::from_matches(&matches)?;
    if local_node.is_some() {
        cluster::become_node(&mut flags).map_err(StartError::Signals)?;
    }

    let defaults = if names_roles(&flags) { &[] } else { (functions.default_env)(&args) };
    let variable = |name: &str| -> Option<OsString> {
        let default = || defaults.iter().find(|(variable, _)| *variable == name);
        env::var_os(name).or_else(|| Some(default()?.1.into()))
    };
    let mut settings = ProgramSettings::resolve(&program, flags.clone(), N::NETWORKS, variable)?;
    settings.warnings.extend(unknown_variables(&A::command(), env::vars_os()));
    settings.labels.extend(local_node.map(|name| Label::from(("name", name))));

    let body = |networks: N| run_own(networks, &matches, functions);
    if settings.cluster == ClusterMode::Off {
        return start::block_on(&program, settings, |settings| start::serve(settings, body));
    }

    let cluster = LocalCluster::prepare(&mut settings, &flags, defaults)?;
    start::block_on(&program, settings, |settings| cluster.serve(settings, body))
}

/// Returns true if a flag or a variable names a role or a local cluster.
fn names_roles(flags: &MosaikFlags) -> bool {
    let is_set = |name| env::var_os(name).is_some_and(|value| !value.is_empty());
    flags.roles != RoleFlags::default() || is_set("MOSAIK_ROLE") || is_set("MOSAIK_LOCAL_CLUSTER")
}

/// Runs `main`, and then the node's roles until one fails or all have returned.
async fn run_own<N: MainNetwork, A: MainArgs>(
    networks: N,
    matches: &ArgMatches,
    functions: &RoleFunctions<'_, N, A>,
) -> ExitCode {
    // Each function gets arguments of its own, so that they need not be `Clone`.
    let call = async |function: StartFunction<N, A>| match A::from_matches(matches) {
        Ok(args) => function(networks.share(), args).await,
        Err(error) => Outcome::<()>::from(StartError::from(error)).exit_code(),
    };

    let holds = Vec::from_iter(networks.all().iter().map(|network| {
        network.readiness().hold("its roles have not started, since `main` has not returned")
    }));
    let code = call(functions.main).await;
    if code != ExitCode::SUCCESS {
        return code;
    }

    let roles = networks.all()[0].roles();
    let own = functions.roles.iter().filter(|(name, ..)| roles.own().any(|own| own == *name));
    let mut running: FuturesUnordered<_> =
        own.map(async |&(name, _, function)| (name, call(function).await)).collect();

    // The first poll lets each role open its groups, which then hold the node back themselves.
    let first = futures::poll!(running.next());
    drop(holds);
    let mut ends =
        stream::iter(if let Poll::Ready(end) = first { end } else { None }).chain(running);

    while let Some((name, code)) = ends.next().await {
        if code != ExitCode::SUCCESS {
            tracing::error!("the role {name} has failed, so the node stops");
            return code;
        }
        tracing::info!("the role {name} has returned");
    }
    ExitCode::SUCCESS
}
