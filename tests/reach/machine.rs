//! The harness, and what it runs each case in.

use std::{
    env, fs,
    process::{Command, ExitCode, exit},
    thread,
    time::Duration,
};

use libtest_mimic::{Arguments, Completion, Failed, Trial};
use mosaik_tests::{netns, scaled, secs};

use crate::{ROLE, programs::Program};

/// The exit code of a case whose prerequisites this machine lacks. The last line of its output
/// gives the reason.
const MISSING: u8 = 77;

/// Makes what every case uses; fails where that is forbidden.
const PROBE: &str = "
set -e
mount -t tmpfs none /run
ip netns add probe
ip link add probe type bridge
ip link add eth0 netns probe type veth peer name eth0
";

/// One test.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    pub name: &'static str,
    pub run: fn() -> Result<(), Missing>,
    pub limit: Duration,
    pub is_by_command: bool,
}

impl Case {
    pub const fn new(name: &'static str, run: fn() -> Result<(), Missing>) -> Self {
        Self { name, run, limit: secs(50), is_by_command: false }
    }

    /// Runs only when it is asked for, and may take minutes.
    pub const fn by_command(self) -> Self {
        Self { limit: secs(300), is_by_command: true, ..self }
    }
}

/// A prerequisite that this machine lacks.
#[derive(Debug)]
pub struct Missing(pub String);

/// Runs the cases that the arguments choose, each in a machine of its own, and the programs, which make
/// theirs themselves.
pub fn harness(cases: &[Case], programs: &[&[Program]]) -> ExitCode {
    let arguments = Arguments::from_args();
    let refusal = if arguments.list { None } else { netns::refusal(PROBE) };
    let trial = |case: &Case| {
        let (name, refusal) = (case.name, refusal.clone());
        let run = move || match refusal {
            Some(reason) => missing(&reason),
            None => in_machine(name),
        };
        Trial::ignorable_test(name, run).with_ignored_flag(case.is_by_command)
    };
    let program = |&(name, run): &Program| {
        Trial::ignorable_test(name, move || match run() {
            Ok(()) => Ok(Completion::Completed),
            Err(Missing(reason)) => missing(&reason),
        })
    };
    let programs = programs.iter().copied().flatten().map(program);
    let trials = cases.iter().map(trial).chain(programs).collect();
    libtest_mimic::run(&arguments, trials).exit_code()
}

fn in_machine(name: &str) -> Result<Completion, Failed> {
    let program = env::current_exe()?;
    let program = program.to_str().ok_or("the path of this program is not text")?;
    let mut command = Command::new("unshare");
    command.args(netns::machine(&format!("exec '{program}'"))).env(ROLE, format!("case {name}"));
    let output = command.output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let log = String::from_utf8_lossy(&output.stderr);
    if env::var_os("TEST_TRACE").is_some() {
        eprintln!("{name}:\n{log}");
    }
    match output.status.code() {
        Some(0) => Ok(Completion::Completed),
        Some(code) if code == i32::from(MISSING) => missing(text.lines().last().unwrap_or("")),
        _ => Err(format!("{text}\n{log}").into()),
    }
}

fn missing(reason: &str) -> Result<Completion, Failed> {
    if netns::is_required() {
        return Err(reason.into());
    }
    Ok(Completion::ignored_with(reason))
}

/// Runs one case in this process, which is the first one of its machine.
pub fn run(cases: &[Case], name: &str) -> ExitCode {
    let case = cases.iter().find(|case| case.name == name).unwrap();
    let limit = scaled(case.limit);
    thread::spawn(move || {
        thread::sleep(limit);
        eprintln!("the case took longer than {limit:?}");
        exit(1);
    });
    // `ip` keeps the names of namespaces there, and daemons of the machine their sockets.
    let mounted = Command::new("mount").args(["-t", "tmpfs", "none", "/run"]).status().unwrap();
    assert!(mounted.success());
    fs::create_dir("/run/netns").unwrap();
    match (case.run)() {
        Ok(()) => ExitCode::SUCCESS,
        Err(Missing(reason)) => {
            println!("{reason}");
            MISSING.into()
        }
    }
}
