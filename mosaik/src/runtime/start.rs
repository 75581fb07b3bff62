//! Runs a program, from parsing the command line to shutdown.

use std::{env, future::Future, io, pin::pin, process::ExitCode, sync::Arc, time::Duration};

use tokio::{
    runtime::{Builder, Runtime},
    select,
};
use tokio_util::sync::CancellationToken;

use super::{
    blocked,
    current::CurrentNetworkGuard,
    flags::{self, MosaikFlags},
    logging, nodes,
    outcome::{ErrorChain, Outcome},
    parameters::{MainArgs, MainNetwork},
    program::Program,
    settings::{ProgramSettings, SettingsError, unknown_variables},
    signals::Signals,
};
use crate::{Network, network::Error as NetworkError};

/// The time that shutdown waits for blocked threads, such as one reading input, before it abandons
/// them.
const BLOCKED_WITHIN: Duration = Duration::from_millis(100);

/// The exit code of a program superseded by another node with the same key. Restarting the program
/// would supersede that node.
const SUPERSEDED: u8 = 3;

/// An error that prevents a program's body from starting or continuing.
#[derive(Debug, thiserror::Error)]
pub(super) enum StartError {
    /// Also the help and the version.
    #[error(transparent)]
    Arguments(#[from] clap::Error),

    #[error(transparent)]
    Settings(#[from] SettingsError),

    #[error("the runtime could not be started")]
    Runtime(#[source] io::Error),

    #[error("signals cannot be received")]
    Signals(#[source] io::Error),

    #[error(transparent)]
    Nodes(#[from] nodes::NodeStartError),

    #[cfg(feature = "console")]
    #[error("the console is not served; see --console in --help")]
    Console(#[from] crate::console::ConsoleError),

    #[cfg(feature = "opentelemetry")]
    #[error(transparent)]
    Traces(#[from] crate::trace::OtlpError),

    #[error("the local cluster could not be started")]
    Cluster(#[source] io::Error),

    #[error("the node has stopped")]
    Stopped(#[source] NetworkError),
}

/// Prints the error.
impl<R> From<StartError> for Outcome<R> {
    fn from(error: StartError) -> Self {
        if let StartError::Arguments(error) = error {
            // Help and version go to standard output, usage errors to standard error. A failed
            // write cannot be reported anywhere.
            let _ = error.print();
            return Self::stopped(u8::try_from(error.exit_code()).unwrap_or(2).into());
        }

        eprintln!("{}", ErrorChain(&error));
        Self::stopped(match error {
            StartError::Stopped(NetworkError::Superseded) => SUPERSEDED.into(),
            _ => ExitCode::FAILURE,
        })
    }
}

// The arguments of a program without any of its own. A doc comment would stand in its `--help`.
#[derive(clap::Parser, Debug)]
#[expect(missing_docs)]
pub struct NoArgs {}

/// Runs a body that takes nothing; [`Network::current`] gives it the network.
pub fn run<Fut: Future>(program: Program, body: impl FnOnce() -> Fut) -> Outcome<Fut::Output> {
    run_with_network::<Arc<Network>, _>(program, |_| body())
}

/// Runs a body that takes the network.
pub fn run_with_network<N: MainNetwork, Fut: Future>(
    program: Program,
    body: impl FnOnce(N) -> Fut,
) -> Outcome<Fut::Output> {
    run_with_args::<N, NoArgs, _>(program, |network, NoArgs {}| body(network))
}

/// Runs a body that takes the network and the program's arguments.
pub fn run_with_args<N: MainNetwork, A: MainArgs, Fut: Future>(
    program: Program,
    body: impl FnOnce(N, A) -> Fut,
) -> Outcome<Fut::Output> {
    let parse = || -> Result<(MosaikFlags, A), StartError> {
        let (flags, matches) =
            flags::parse(A::command(), N::NETWORKS, &program.roles, env::args_os())?;
        Ok((flags, A::from_matches(&matches)?))
    };

    let unknown = unknown_variables(&A::command(), env::vars_os());
    parse()
        .and_then(|(flags, args)| start(&program, flags, &unknown, |network| body(network, args)))
        .unwrap_or_else(Outcome::from)
}

fn start<N: MainNetwork, Fut: Future>(
    program: &Program,
    flags: MosaikFlags,
    warnings: &[String],
    body: impl FnOnce(N) -> Fut,
) -> Result<Outcome<Fut::Output>, StartError> {
    let mut settings =
        ProgramSettings::resolve(program, flags, N::NETWORKS, |name| env::var_os(name))?;
    settings.warnings.splice(..0, warnings.iter().cloned());
    block_on(program, settings, |settings| serve(settings, body))
}

/// Starts logging and the runtime, and runs a future there to its end.
pub(super) fn block_on<T, Fut: Future<Output = Result<T, StartError>>>(
    program: &Program,
    settings: ProgramSettings,
    run: impl FnOnce(ProgramSettings) -> Fut,
) -> Result<T, StartError> {
    #[cfg(not(feature = "opentelemetry"))]
    logging::start(&settings.log);
    #[cfg(feature = "opentelemetry")]
    let _exporter = logging::start_with_traces(&settings.log, program.storage_key.is_some())?;
    crate::system::panics::install_hook();
    for warning in &settings.warnings {
        tracing::warn!("{warning}");
    }

    let runtime = build(program).map_err(StartError::Runtime)?;
    let outcome = runtime.block_on(run(settings));
    runtime.shutdown_timeout(BLOCKED_WITHIN);
    outcome
}

fn build(program: &Program) -> io::Result<Runtime> {
    let mut builder = match program.current_thread {
        true => Builder::new_current_thread(),
        false => Builder::new_multi_thread(),
    };
    if let Some(threads) = program.worker_threads {
        builder.worker_threads(threads);
    }
    builder.enable_all().build()
}

/// Runs the body until it ends, or until the nodes have drained after a signal. Then leaves all networks.
pub(super) async fn serve<N: MainNetwork, Fut: Future>(
    settings: ProgramSettings,
    body: impl FnOnce(N) -> Fut,
) -> Result<Outcome<Fut::Output>, StartError> {
    let mut signals = Signals::listen().map_err(StartError::Signals)?;
    #[cfg(feature = "console")]
    let console = settings.console.clone();
    let networks = select! {
        networks = nodes::start(settings) => networks?,
        () = signals.first() => return Ok(Outcome::stopped(ExitCode::SUCCESS)),
    };
    let left = nodes::leave(&networks);
    let closed = nodes::closed(&networks);

    #[cfg(feature = "console")]
    let _consoles = match super::console::serve(console.as_ref(), &networks) {
        Ok(consoles) => consoles,
        Err(error) => {
            left.await;
            return Err(error.into());
        }
    };

    let drained = nodes::drain(&networks);
    let body_dropped = CancellationToken::new();
    let watchdog = body_dropped.clone().drop_guard();
    blocked::watch(nodes::drain(&networks), nodes::leave(&networks), body_dropped)
        .map_err(StartError::Signals)?;

    #[cfg(unix)]
    if let Some(notifier) = super::systemd::Notifier::from_env() {
        // It outlives each node, and ends with the runtime.
        crate::system::tasks::Tasks::new().spawn("runtime.systemd", notifier.follow(&networks));
    }

    let networks = N::from_networks(networks);
    let current = networks.shared().map(CurrentNetworkGuard::set);
    let stopped = || Outcome::stopped(ExitCode::SUCCESS);
    let outcome = {
        let mut body = pin!(body(networks));
        select! {
            value = &mut body => Outcome::returned(value),
            Err(error) = closed => return Err(StartError::Stopped(error)),
            () = signals.first() => {
                tracing::info!("leaving the network; a second signal exits immediately");
                // The body goes on meanwhile: it owns the handlers, and may have work to finish.
                select! {
                    biased;
                    () = signals.second() => return Ok(stopped()),
                    () = drained => stopped(),
                    value = &mut body => Outcome::returned(value),
                }
            }
        }
    };

    drop((watchdog, current));
    select! {
        () = left => {}
        () = signals.second() => {}
    }
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use std::{io::Write, thread, time::Instant};

    use super::*;
    use crate::{discovery, discovery::Bootstrap};

    /// Runs a program until `end` is cancelled.
    fn run_until(
        end: &CancellationToken,
        key: &std::path::Path,
        meeting: Bootstrap,
    ) -> thread::JoinHandle<Result<(), StartError>> {
        let end = end.clone();
        let flags = MosaikFlags {
            secret_key_file: vec![key.to_owned()],
            bind: vec!["127.0.0.1:0".parse().unwrap()],
            bootstrap: vec![meeting],
            ..MosaikFlags::default()
        };
        thread::spawn(move || {
            let program = Program::new("superseded-program").offline(true).log("off");
            let body = |network: Network| async move {
                end.cancelled().await;
                drop(network);
            };
            start(&program, flags, &[], body).map(drop)
        })
    }

    #[test]
    fn superseded_program_ends_with_an_error() {
        let mut key = tempfile::NamedTempFile::new().unwrap();
        writeln!(key, "{}", "5a".repeat(32)).unwrap();
        let runtime = Runtime::new().unwrap();
        let meeting = Network::builder("superseded-program")
            .offline()
            .bind("127.0.0.1:0".parse().unwrap())
            .with_discovery(discovery::Config::builder().with_local(false));
        let meeting = runtime.block_on(meeting.build()).unwrap();
        let end = CancellationToken::new();
        let program = || run_until(&end, key.path(), meeting.local().addr().into());
        let programs = [program(), program()];
        let started = Instant::now();
        while programs.iter().all(|program| !program.is_finished()) {
            assert!(started.elapsed() < Duration::from_secs(60), "both go on");
            thread::sleep(Duration::from_millis(10));
        }
        end.cancel();
        let ends = programs.map(|program| program.join().unwrap());
        let errors: Vec<_> = ends.into_iter().filter_map(Result::err).collect();
        std::assert_matches!(
            errors[..],
            [StartError::Stopped(NetworkError::Superseded)],
            "{errors:?}"
        );
        runtime.block_on(meeting.shutdown());
    }
}
