//! Starts and kills processes.

use std::ffi::OsStr;

use tokio::process::Command;

/// Returns a command that runs in its own process group, so that Ctrl-C reaches only its parent.
pub fn detached(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    #[cfg(unix)]
    command.process_group(0);
    #[cfg(windows)]
    command.creation_flags(0x200); // CREATE_NEW_PROCESS_GROUP
    command
}

/// Kills this process with SIGKILL, so that it cannot notify peers or clean up. Without signals, it
/// exits at once.
pub fn crash() -> ! {
    #[cfg(unix)]
    let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
    std::process::exit(1)
}
