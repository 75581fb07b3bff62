//! The check that each command has the same results on all members.

use std::{thread, time::Duration};

use tokio::time::{Instant, sleep};

use crate::{Network, groups::CallRecorder};

/// The longest wait for members that have not applied the last command.
const CATCH_UP: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(10);

/// Makes the groups that these nodes join from now on, also after a restart, compare their states and
/// responses [after each command](crate::guide::testing#determinism). Collections are not compared.
///
/// ```no_run
/// # async fn example(nodes: [mosaik::Network; 3]) -> anyhow::Result<()> {
/// let comparison = mosaik::testing::compare_each_command(&nodes);
/// // Join the groups and send their commands here.
/// comparison.finish().await;
/// # Ok(()) }
/// ```
///
/// # Limits
/// - A command's results are compared only between members that had the same build, types and state
///   before it. To check that states still match after an upgrade or after loading a snapshot, call
///   [`assert_no_divergence`](super::assert_no_divergence).
/// - The comparison ignores the order of a `HashMap` or `HashSet`, but not of a `Vec` collected
///   from one.
/// - When commands are sent as a batch, states are compared only after the whole batch.
/// - The failure message does not name the differing field if the group has a trust zone or a
///   hand-written `StateMachine`.
/// - Large states slow the test, because they are encoded for every command. Only the latest 256
///   MiB of states and responses are kept for comparison.
///
/// # Panics
/// If a node has joined a group already, or is part of another comparison.
pub fn compare_each_command(nodes: &[Network]) -> CommandComparison {
    let recorder = CallRecorder::default();
    for node in nodes {
        let is_set = node.groups().set_recorder(recorder.clone());
        assert!(is_set, "call `compare_each_command` once, before the nodes join a group");
    }
    CommandComparison(recorder)
}

/// The guard of [`compare_each_command`].
///
/// # Panics
/// When it is dropped, if a command has differed. If the test is panicking
/// already, the difference is printed.
#[derive(Debug)]
#[must_use = "call `finish` at the end of the test"]
pub struct CommandComparison(CallRecorder);

impl CommandComparison {
    /// Waits up to 5 s until all members have applied the last command, and drops the guard.
    ///
    /// # Panics
    /// If a command has differed, or none was compared.
    pub async fn finish(self) {
        let deadline = Instant::now() + CATCH_UP;
        while !self.0.is_complete() && Instant::now() < deadline {
            sleep(POLL).await;
        }
        assert!(
            self.0.has_compared(),
            "no command was compared: that needs two members of one build"
        );
    }
}

impl Drop for CommandComparison {
    fn drop(&mut self) {
        match self.0.difference() {
            Some(difference) if thread::panicking() => eprintln!("{difference}"),
            Some(difference) => panic!("{difference}"),
            None => {}
        }
    }
}
