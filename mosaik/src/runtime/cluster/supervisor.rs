//! Runs the processes of a local cluster: passes their output on, reports their ends, and stops them.

use std::{
    fmt,
    io::{self, Write},
    process::{ExitCode, ExitStatus, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader},
    process::{Child, Command},
    select,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::system::tasks::Tasks;

const RESTART_PAUSE: Duration = Duration::from_secs(2);
/// The most bytes of one line of output. A longer one is split.
const MAX_LINE: u64 = 64 * 1024;
/// The time for the last output of a node. A child of its own may keep its pipes open.
const LAST_OUTPUT: Duration = Duration::from_secs(1);

#[cfg(windows)]
const CREATE_NEW_PROCESS_GROUP: u32 = 0x200;

/// One node of a local cluster.
pub(super) struct NodeCommand {
    pub(super) name: String,
    /// Stands before each line of its output.
    pub(super) prefix: String,
    pub(super) command: Command,
    pub(super) restarts: bool,
}

/// The running nodes of one role.
pub(super) struct RoleProcesses {
    tasks: Tasks,
    stop: CancellationToken,
    has_failed: Arc<AtomicBool>,
}

/// The requests that end a node.
#[derive(Clone)]
struct StopRequests {
    stop: CancellationToken,
    /// The time from `stop` to a kill.
    limit: Duration,
    kill: CancellationToken,
}

impl RoleProcesses {
    /// Starts the nodes. They are killed when `kill` is cancelled, or `limit` after a stop.
    pub(super) fn start(
        nodes: impl Iterator<Item = NodeCommand>,
        limit: Duration,
        kill: &CancellationToken,
    ) -> Self {
        let role =
            Self { tasks: Tasks::new(), stop: kill.child_token(), has_failed: Arc::default() };
        let requests = StopRequests { stop: role.stop.clone(), limit, kill: kill.clone() };

        for node in nodes {
            let supervised = supervise(node, requests.clone(), role.has_failed.clone());
            role.tasks.spawn("runtime.local_node", supervised);
        }
        role
    }

    /// Stops the nodes, and waits for their ends.
    pub(super) async fn stop(&self) {
        self.stop.cancel();
        self.tasks.ended().await;
    }
}

/// Waits until no node is left, and returns a failure if one has failed.
pub(super) async fn ended(roles: &[RoleProcesses]) -> ExitCode {
    for role in roles {
        role.tasks.ended().await;
    }

    let has_failed = roles.iter().any(|role| role.has_failed.load(Relaxed));
    if has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

async fn supervise(mut node: NodeCommand, requests: StopRequests, has_failed: Arc<AtomicBool>) {
    node.command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    node.command.kill_on_drop(true);
    // Ctrl-C then reaches only the parent, which stops the roles in order.
    #[cfg(unix)]
    node.command.process_group(0);
    #[cfg(windows)]
    node.command.creation_flags(CREATE_NEW_PROCESS_GROUP);

    loop {
        let status = run(&mut node, &requests).await;
        let is_success = status.as_ref().is_ok_and(ExitStatus::success);
        has_failed.fetch_or(!is_success, Relaxed);

        let name = &node.name;
        match status {
            Ok(_) if is_success && requests.stop.is_cancelled() => {}
            Ok(status) => report(format_args!("{name} has ended ({status})")),
            Err(error) => report(format_args!("{name} cannot be run: {error}")),
        }

        if !node.restarts || requests.stop.run_until_cancelled(sleep(RESTART_PAUSE)).await.is_none()
        {
            return;
        }
    }
}

/// Runs a node's process to its end.
async fn run(node: &mut NodeCommand, requests: &StopRequests) -> io::Result<ExitStatus> {
    let mut child = node.command.spawn()?;
    report(format_args!("{} is process {}", node.name, child.id().unwrap_or_default()));

    let stdout = copy_lines(child.stdout.take(), &node.prefix, tokio::io::stdout());
    let stderr = copy_lines(child.stderr.take(), &node.prefix, tokio::io::stderr());
    let mut output = Box::pin(async { tokio::join!(stdout, stderr) });
    let mut status = Box::pin(wait(child, requests));

    select! {
        status = &mut status => {
            let _ = timeout(LAST_OUTPUT, output).await;
            status
        }
        _ = &mut output => status.await,
    }
}

async fn wait(mut child: Child, requests: &StopRequests) -> io::Result<ExitStatus> {
    // The child stops when this is dropped.
    let input = child.stdin.take();
    let overdue = async {
        requests.stop.cancelled().await;
        drop(input);
        requests.kill.run_until_cancelled(sleep(requests.limit)).await;
    };

    select! {
        status = child.wait() => status,
        () = overdue => {
            child.start_kill()?;
            child.wait().await
        }
    }
}

/// Copies whole lines with a prefix. It reads on if they cannot be written, so that the node never blocks.
async fn copy_lines(
    from: Option<impl AsyncRead + Unpin>,
    prefix: &str,
    mut to: impl AsyncWrite + Unpin,
) {
    let Some(from) = from else { return };
    let mut from = BufReader::new(from);

    loop {
        let mut line = Vec::from(prefix);
        let Ok(1..) = (&mut from).take(MAX_LINE).read_until(b'\n', &mut line).await else { return };
        if !line.ends_with(b"\n") {
            line.push(b'\n');
        }

        let _ = to.write_all(&line).await;
        let _ = to.flush().await;
    }
}

/// Prints a line of the parent. It is no log line, since the user needs it at any level.
pub(super) fn report(line: fmt::Arguments<'_>) {
    // A closed pipe must not keep the parent from stopping its nodes in order.
    let _ = io::stderr().write_all(format!("{line}\n").as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_line_gets_the_prefix_and_a_long_one_is_split() {
        let long = "x".repeat(usize::try_from(MAX_LINE).unwrap());
        let input = [b"one\n\xff\n", long.as_bytes(), b"rest"].concat();

        let mut output = Vec::new();
        copy_lines(Some(&input[..]), "a-1 | ", &mut output).await;

        let expected = [b"a-1 | one\na-1 | \xff\na-1 | ", long.as_bytes(), b"\na-1 | rest\n"];
        assert!(output == expected.concat());
    }
}
