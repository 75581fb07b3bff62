//! Calls that only Unix has. Elsewhere they fail, so that their tests compile and count as ignored.

#![cfg_attr(not(unix), allow(unused_variables))]

use std::{io, path::Path};

macro_rules! on_unix {
    ($call:expr) => {{
        #[cfg(unix)]
        let result = $call;
        #[cfg(not(unix))]
        let result = Err(io::ErrorKind::Unsupported.into());
        result
    }};
}

/// Returns the permission bits of a file.
pub fn mode(path: &Path) -> io::Result<u32> {
    on_unix!(Ok(std::os::unix::fs::MetadataExt::mode(&path.metadata()?) & 0o777))
}

/// Sets the permission bits of a file.
pub fn set_mode(path: impl AsRef<Path>, mode: u32) -> io::Result<()> {
    on_unix!(std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(mode)))
}

/// Creates a symbolic link.
pub fn symlink(original: impl AsRef<Path>, link: impl AsRef<Path>) -> io::Result<()> {
    on_unix!(std::os::unix::fs::symlink(original, link))
}

macro_rules! signals {
    ($($name:ident: $signal:ident),*) => {$(
        #[doc = concat!("Sends SIG", stringify!($signal), " to a process.")]
        pub fn $name(process: u32) -> io::Result<()> {
            on_unix!({
                use rustix::process::{Pid, Signal, kill_process};
                let pid = Pid::from_raw(process.cast_signed()).ok_or(io::ErrorKind::InvalidInput)?;
                Ok(kill_process(pid, Signal::$signal)?)
            })
        }
    )*};
}

signals!(interrupt: INT, terminate: TERM, pause: STOP, resume: CONT);
