//! Runs the processes of a local cluster: passes their output on, reports their ends, and stops them.

use std::{
    collections::BTreeSet,
    fmt,
    io::{self, Write},
    process::{ExitStatus, Stdio},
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

use crate::{system::tasks::Tasks, util::sync::Mutex};

const RESTART_PAUSE: Duration = Duration::from_secs(2);
/// The most bytes of one line of output. A longer one is split.
const MAX_LINE: u64 = 64 * 1024;
/// The time for reading the last output of a node. A child of its own may keep its pipes open.
const LAST_OUTPUT: Duration = Duration::from_secs(1);
/// The most bytes of that output, which is the most that a pipe of Linux holds.
const MAX_LAST_OUTPUT: u64 = 1 << 20;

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
    ends: Arc<RoleEnds>,
}

/// The ends of one role's nodes so far.
#[derive(Default)]
struct RoleEnds {
    has_failed: AtomicBool,
    /// True if a signal has ended a node.
    was_killed: AtomicBool,
    /// The names of the nodes that have ended with success, at least once.
    finished: Mutex<BTreeSet<String>>,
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
        let role = Self { tasks: Tasks::new(), stop: kill.child_token(), ends: Arc::default() };
        let requests = StopRequests { stop: role.stop.clone(), limit, kill: kill.clone() };

        for node in nodes {
            let supervised = supervise(node, requests.clone(), role.ends.clone());
            role.tasks.spawn("runtime.local_node", supervised);
        }
        role
    }

    /// Stops the nodes, and waits for their ends.
    pub(super) async fn stop(&self) {
        self.stop.cancel();
        self.tasks.ended().await;
    }

    pub(super) fn has_failed(&self) -> bool {
        self.ends.has_failed.load(Relaxed)
    }

    pub(super) fn was_killed(&self) -> bool {
        self.ends.was_killed.load(Relaxed)
    }

    /// Counts the nodes that are among the `ready` ones or have finished. One that has restarted may be both.
    pub(super) fn count_started<'a>(&self, ready: impl Iterator<Item = &'a String>) -> usize {
        let mut started = self.ends.finished.lock().clone();
        started.extend(ready.cloned());
        started.len()
    }
}

/// Waits until no node is left.
pub(super) async fn ended(roles: &[RoleProcesses]) {
    for role in roles {
        role.tasks.ended().await;
    }
}

async fn supervise(mut node: NodeCommand, requests: StopRequests, ends: Arc<RoleEnds>) {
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
        if is_success {
            ends.finished.lock().insert(node.name.clone());
        }
        // A kill that the user has asked for is no failure of the node.
        if !is_success && !requests.kill.is_cancelled() {
            let by_signal = status.as_ref().is_ok_and(|status| status.code().is_none());
            if by_signal { &ends.was_killed } else { &ends.has_failed }.store(true, Relaxed);
        }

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

    let ended = CancellationToken::new();
    let stdout = copy_lines(child.stdout.take(), &node.prefix, tokio::io::stdout(), &ended);
    let stderr = copy_lines(child.stderr.take(), &node.prefix, tokio::io::stderr(), &ended);
    // Only a kill ends the wait for whoever reads the cluster's output.
    let output = requests.kill.run_until_cancelled(async { tokio::join!(stdout, stderr) });
    let status = async {
        let _ended = ended.drop_guard_ref();
        wait(child, requests).await
    };

    tokio::join!(status, output).0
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

/// Copies whole lines with a prefix, including those that are in the pipe when the node has `ended`.
async fn copy_lines(
    from: Option<impl AsyncRead + Unpin>,
    prefix: &str,
    mut to: impl AsyncWrite + Unpin,
    ended: &CancellationToken,
) {
    let Some(from) = from else { return };
    let mut from = BufReader::new(from);

    let mut unwritten = Vec::new();
    while let Some(Ok(1..)) = ended
        .run_until_cancelled((&mut from).take(MAX_LINE).read_until(b'\n', &mut unwritten))
        .await
    {
        write_line(prefix, &std::mem::take(&mut unwritten), &mut to).await;
    }

    // The rest is read before it is written, so that a slow reader does not use up the time.
    let _ = timeout(LAST_OUTPUT, from.take(MAX_LAST_OUTPUT).read_to_end(&mut unwritten)).await;
    for line in unwritten.split_inclusive(|byte| *byte == b'\n') {
        write_line(prefix, line, &mut to).await;
    }
}

/// An error is ignored, so that a node goes on after the cluster's output was closed.
async fn write_line(prefix: &str, line: &[u8], to: &mut (impl AsyncWrite + Unpin)) {
    let text = line.strip_suffix(b"\n").unwrap_or(line);
    let _ = to.write_all(&[prefix.as_bytes(), text, b"\n"].concat()).await;
    let _ = to.flush().await;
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
        copy_lines(Some(&input[..]), "a-1 | ", &mut output, &CancellationToken::new()).await;

        let expected = [b"a-1 | one\na-1 | \xff\na-1 | ", long.as_bytes(), b"\na-1 | rest\n"];
        assert!(output == expected.concat());
    }

    #[tokio::test]
    async fn restarted_node_does_not_count_for_another() {
        let role = RoleProcesses::start([].into_iter(), Duration::ZERO, &CancellationToken::new());
        let [first, second] = ["a-1", "a-2"].map(String::from);
        role.ends.finished.lock().insert(first.clone());

        assert_eq!(role.count_started([&first].into_iter()), 1);
        assert_eq!(role.count_started([&second].into_iter()), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn last_lines_reach_a_late_reader_though_the_pipe_stays_open() {
        let (mut node, pipe) = tokio::io::duplex(65_536);
        node.write_all("step\n".repeat(2000).as_bytes()).await.unwrap();

        let ended = CancellationToken::new();
        let (to, mut reader) = tokio::io::duplex(100);
        let mut output = String::new();
        tokio::join!(copy_lines(Some(pipe), "a-1 | ", to, &ended), async {
            ended.cancel();
            sleep(Duration::from_secs(60)).await;
            reader.read_to_string(&mut output).await.unwrap();
        });

        assert!(output == "a-1 | step\n".repeat(2000));
    }
}
