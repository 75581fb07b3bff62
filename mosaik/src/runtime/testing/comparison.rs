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
