//! Machines of a test's own: network namespaces, which no network but theirs notices.

use std::{
    env,
    process::{Command, Stdio},
};

/// If this variable is set, a machine on which no namespaces can be made fails these tests.
const REQUIRED: &str = "MOSAIK_REQUIRE_NETNS";

/// The arguments of `unshare` that run a script as the first process of a machine of its own, which
/// ends with it.
#[must_use]
pub fn machine(script: &str) -> Vec<String> {
    let unshare = ["--user", "--map-root-user", "--net", "--pid", "--fork", "--mount-proc"];
    let unshare = unshare.into_iter().chain(["--kill-child", "bash", "-c"]).map(str::to_owned);
    unshare.chain([script.to_owned()]).collect()
}

/// Returns the reason why this machine cannot run `script`, or `None` if it can.
#[must_use]
pub fn refusal(script: &str) -> Option<String> {
    let tried = Command::new("unshare").args(machine(script)).stdout(Stdio::null()).output();
    match tried {
        Ok(output) if output.status.success() => None,
        Ok(output) => {
            Some(format!("no namespaces here: {}", String::from_utf8_lossy(&output.stderr).trim()))
        }
        Err(error) => Some(format!("`unshare` cannot be run: {error}")),
    }
}

/// Returns true if tests must fail when namespaces are unavailable.
#[must_use]
pub fn is_required() -> bool {
    env::var_os(REQUIRED).is_some()
}
