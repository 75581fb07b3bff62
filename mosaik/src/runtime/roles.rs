//! Runs a program that declares roles: its `main`, and then the functions of the node's roles.

mod arguments;
mod function;

use std::{env, ffi::OsString, process::ExitCode, task::Poll};

use clap::ArgMatches;
use futures::{
    FutureExt, StreamExt,
    future::LocalBoxFuture,
    stream::{self, FuturesUnordered},
};

use self::{
    arguments::RoleArguments,
    function::{MainOutput, RoleFunction, RoleInput},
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

/// Calls `main` or the function of a role. The future prints its error.
type StartFunction<N, V, Out> =
    Box<dyn Fn(&RoleInput<'_, N, V>) -> Result<LocalBoxFuture<'static, Out>, clap::Error>>;

/// Values for the `MOSAIK_*` variables that are not set.
pub type DefaultEnv = &'static [(&'static str, &'static str)];

/// The functions of a program with roles. `N` and `A` are the parameters of its `main`, and `V` is the value
/// that it returns for the roles.
///
/// Each function comes with one that turns its result into an exit code: only the expansion knows the result's
/// type well enough to print the causes of an error.
#[derive(derive_more::Debug)]
#[debug("RoleFunctions {{ .. }}")]
#[must_use]
pub struct RoleFunctions<N, A, V> {
    main: StartFunction<N, (), Result<V, ExitCode>>,
    roles: Vec<Role<N, V>>,
    arguments: RoleArguments,
    default_env: fn(&A) -> DefaultEnv,
}

struct Role<N, V> {
    name: &'static str,
    wanted: u16,
    start: StartFunction<N, V, ExitCode>,
}

impl<N: MainNetwork, A: MainArgs, V: 'static> RoleFunctions<N, A, V> {
    /// Takes `main`, and the attribute's `default_env`.
    pub fn new<F, Parameters, Kind, Rest: 'static>(
        main: F,
        default_env: fn(&A) -> DefaultEnv,
        exit_code: fn(Rest) -> ExitCode,
    ) -> Self
    where
        F: RoleFunction<N, A, (), Parameters>,
        F::Output: MainOutput<Kind, Value = V, Rest = Rest>,
    {
        let finish = move |output: F::Output| {
            let (value, rest) = output.split();
            match (exit_code(rest), value) {
                (ExitCode::SUCCESS, Some(value)) => Ok(value),
                (code, _) => Err(code),
            }
        };

        Self {
            main: Box::new(move |input| Ok(main.start(input)?.map(finish).boxed_local())),
            roles: Vec::new(),
            arguments: RoleArguments::default(),
            default_env,
        }
    }

    /// Adds a role, with the number of nodes that it wants.
    pub fn role<F: RoleFunction<N, A, V, Parameters>, Parameters>(
        mut self,
        name: &'static str,
        wanted: u16,
        function: F,
        exit_code: fn(F::Output) -> ExitCode,
    ) -> Self {
        self.arguments.add(name, F::arguments);

        let start: StartFunction<N, V, ExitCode> =
            Box::new(move |input| Ok(function.start(input)?.map(exit_code).boxed_local()));
        self.roles.push(Role { name, wanted, start });
        self
    }

    /// Runs a node with the roles that its flags name, or a local cluster.
    pub fn run(self, program: Program) -> ExitCode {
        self.launch(program).unwrap_or_else(Outcome::from).exit_code()
    }

    fn launch(&self, mut program: Program) -> Result<Outcome<ExitCode>, StartError> {
        let declared = self.roles.iter().map(|role| (role.name, role.wanted));
        program.roles = Roles::new(declared).map_err(SettingsError::from)?;

        let (local_node, argv) = cluster::split_arguments(env::args_os());
        let parse = |role: Option<&str>| -> Result<(MosaikFlags, ArgMatches), StartError> {
            let command = self.arguments.merge(A::command(), role)?;
            Ok(flags::parse(command, N::NETWORKS, &program.roles, argv.clone())?)
        };
        let (mut flags, matches) = parse(None)?;
        let args = A::from_matches(&matches)?;
        if local_node.is_some() {
            cluster::become_node(&mut flags).map_err(StartError::Signals)?;
        }

        let defaults = if names_roles(&flags) { &[] } else { (self.default_env)(&args) };
        let variable = |name: &str| -> Option<OsString> {
            let default = || defaults.iter().find(|(variable, _)| *variable == name);
            env::var_os(name).or_else(|| Some(default()?.1.into()))
        };
        let mut settings =
            ProgramSettings::resolve(&program, flags.clone(), N::NETWORKS, variable)?;
        let command = self.arguments.merge(A::command(), None)?;
        settings.warnings.extend(unknown_variables(&command, env::vars_os()));
        settings.is_local_node = local_node.is_some();
        settings.labels.extend(local_node.map(|name| Label::from(("name", name))));

        // A flag that a role of a local cluster lacks is reported once, before any node starts.
        let is_cluster = settings.cluster != ClusterMode::Off;
        let mut own = Vec::new();
        for role in &self.roles {
            if settings.roles.own().any(|name| name == role.name) {
                own.push((role, parse(Some(role.name))?.1));
            } else if is_cluster && role.wanted > 0 {
                parse(Some(role.name))?;
            }
        }

        let body = |networks: N| self.run_own(networks, &matches, &own);
        if !is_cluster {
            return start::block_on(&program, settings, |settings| start::serve(settings, body));
        }

        let cluster = LocalCluster::prepare(&mut settings, &flags, defaults)?;
        start::block_on(&program, settings, |settings| cluster.serve(settings, body))
    }

    /// Runs `main`, and then the node's roles, each with its own reading of the command line.
    async fn run_own(
        &self,
        networks: N,
        matches: &ArgMatches,
        own: &[(&Role<N, V>, ArgMatches)],
    ) -> ExitCode {
        let holds = Vec::from_iter(networks.all().iter().map(|network| {
            network.readiness().hold("its roles have not started, since `main` has not returned")
        }));
        let setup = match (self.main)(&RoleInput { networks: &networks, matches, setup: &() }) {
            Ok(main) => main.await,
            Err(error) => Err(report(error)),
        };
        let setup = match setup {
            Ok(setup) => setup,
            Err(code) => return code,
        };

        let running = own.iter().map(async |(role, matches)| {
            let code =
                match (role.start)(&RoleInput { networks: &networks, matches, setup: &setup }) {
                    Ok(function) => function.await,
                    Err(error) => report(error),
                };
            (role.name, code)
        });
        let mut running = FuturesUnordered::from_iter(running);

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
}

fn report(error: clap::Error) -> ExitCode {
    Outcome::<()>::from(StartError::from(error)).exit_code()
}

/// Returns true if a flag or a variable names a role or a local cluster.
fn names_roles(flags: &MosaikFlags) -> bool {
    let is_set = |name| env::var_os(name).is_some_and(|value| !value.is_empty());
    flags.roles != RoleFlags::default() || is_set("MOSAIK_ROLE") || is_set("MOSAIK_LOCAL_CLUSTER")
}
