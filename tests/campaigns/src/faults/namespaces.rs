//! The namespaces of a run.
//!
//! The run is the first process of new user, mount, PID and network namespaces, so the kernel
//! removes its members and their network when it ends. Each member has a further network namespace,
//! with one link to that of the run, which routes nothing. Peers know a member by its *public*
//! address, a socket of the forwarder.

use std::{
    env,
    ffi::OsStr,
    io,
    net::SocketAddr,
    process::{self, Command, Stdio},
    thread,
    time::Duration,
};

use anyhow::{Context, Result};
use tokio::time::timeout;

use super::{
    protocol::{HarnessRole, MemberProcessSpec, ROLE},
    verdict::FaultRunVerdict,
};
use crate::netns;

const PORT: u16 = 4000;

/// Returns the address at which a member listens, which only the forwarder can reach.
pub fn private_address(node: usize) -> SocketAddr {
    ([10, 79, node as u8, 2], PORT).into()
}

/// Returns the address at which the forwarder takes packets for a member.
pub fn public_address(node: usize) -> SocketAddr {
    ([10, 80, node as u8, 2], PORT).into()
}

fn setup_script(nodes: usize) -> String {
    let link = |node| {
        let (private, public) = (private_address(node).ip(), public_address(node).ip());
        format!(
            "ip -batch - <<< 'netns add node{node}
                link add link{node} type veth peer name eth0 netns node{node}
                addr add 10.79.{node}.1/24 dev link{node}
                addr add {public}/32 dev lo
                link set dev link{node} up'
            ip -n node{node} -batch - <<< 'link set dev lo up
                addr add {private}/24 dev eth0
                link set dev eth0 up
                route add default via 10.79.{node}.1'
            "
        )
    };
    // A new namespace inherits the machine's setting of `ip_forward`.
    let hub = "set -e
        mount -t tmpfs none /run
        echo 0 > /proc/sys/net/ipv4/ip_forward
        ip link set dev lo up";
    format!("{hub}\n{}", (0..nodes).map(link).collect::<String>())
}

/// Returns the reason why this machine cannot make the namespaces, if there is one.
pub fn refusal() -> Option<String> {
    netns::refusal(&format!("{}nsenter --net=/run/netns/node0 true", setup_script(1)))
}

/// Runs a role in new namespaces, which end after `limit` or when the future is dropped.
pub async fn launch(role: &HarnessRole, nodes: usize, limit: Duration) -> Result<FaultRunVerdict> {
    let mut command = Command::new("unshare");
    command.args(netns::machine(&format!("{}exec \"$0\"", setup_script(nodes))));
    command.arg(env::args_os().next().context("this program has no name")?);
    await_verdict(command, role, limit).await
}

/// Runs a role by this command, which is killed after `limit` or when the future is dropped.
pub async fn await_verdict(
    command: Command,
    role: &HarnessRole,
    limit: Duration,
) -> Result<FaultRunVerdict> {
    let mut child = tokio::process::Command::from(command)
        .env(ROLE, serde_json::to_string(role)?)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        // Ctrl-C must not reach the members: their exit would count as a violation.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()?;
    let _input = child.stdin.take();
    let output = timeout(limit, child.wait_with_output()).await;
    let output = output.with_context(|| format!("no verdict within {limit:?}"))??;
    serde_json::from_slice(&output.stdout)
        .with_context(|| format!("the run ended without a verdict ({})", output.status))
}

/// The child's side of [`await_verdict`]: prints the verdict, or exits early if the campaign has died.
pub fn serve(run: impl FnOnce() -> Result<FaultRunVerdict>) -> Result<()> {
    thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        process::exit(2);
    });
    let verdict = run().unwrap_or_else(|error| FaultRunVerdict::undecided(&error));
    println!("{}", serde_json::to_string(&verdict)?);
    Ok(())
}

/// Returns the command that starts a member in its network namespace.
pub fn member_command(spec: MemberProcessSpec) -> Result<Command> {
    let mut command = child_command("nsenter");
    // This path names the run's own program even after a build has replaced the file.
    command.arg(format!("--net=/run/netns/node{}", spec.node)).arg("/proc/1/exe");
    command.env("TMPDIR", "/run").env(ROLE, serde_json::to_string(&HarnessRole::Member(spec))?);
    Ok(command)
}

/// The path by which a process starts its own program, even after a build has replaced the file.
pub const OWN_PROGRAM: &str = "/proc/self/exe";

/// Returns a command that inherits no settings of a node but its log filter.
pub fn child_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    let inherited = ["PATH", "MOSAIK_LOG", "RUST_BACKTRACE"].into_iter();
    command.env_clear().envs(inherited.filter_map(|name| Some((name, env::var_os(name)?))));
    command
}
