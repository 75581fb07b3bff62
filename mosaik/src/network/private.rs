//! Files that only their owner may read. On systems without the modes of Unix they have the rights of
//! the directory that they are in.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Write},
    path::Path,
};

#[cfg(unix)]
mod system {
    use std::{
        fs::Permissions,
        os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt},
    };

    use super::*;

    pub(super) fn make_private(directory: &mut DirBuilder) {
        directory.mode(0o700);
    }

    pub(in crate::network) fn options() -> OpenOptions {
        let mut options = OpenOptions::new();
        options.mode(0o600);
        options
    }

    pub(in crate::network) fn restrict(file: &File) -> io::Result<()> {
        file.set_permissions(Permissions::from_mode(0o600))
    }

    /// Returns true if the file's mode has none of these bits.
    pub(in crate::network) fn is_without(file: &File, bits: u32) -> io::Result<bool> {
        Ok(file.metadata()?.mode() & bits == 0)
    }

    /// Syncs a directory, so that renames in it survive a crash.
    pub(in crate::network) fn sync_dir(path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all()
    }
}

#[cfg(not(unix))]
mod system {
    use super::*;

    pub(super) fn make_private(_: &mut DirBuilder) {}

    pub(in crate::network) fn options() -> OpenOptions {
        OpenOptions::new()
    }

    pub(in crate::network) fn restrict(_: &File) -> io::Result<()> {
        Ok(())
    }

    pub(in crate::network) fn is_without(_: &File, _: u32) -> io::Result<bool> {
        Ok(true)
    }

    pub(in crate::network) fn sync_dir(_: &Path) -> io::Result<()> {
        Ok(())
    }
}

pub(super) use system::{is_without, options};
use system::{restrict, sync_dir};

/// Makes a directory, and those above it that are missing.
pub(super) fn create_dir(path: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    system::make_private(&mut builder);
    builder.recursive(true).create(path)
}

/// Writes a one-line file atomically, by syncing and renaming a temporary file. A crash leaves the
/// whole line or none of it.
pub(crate) fn write_line(path: &Path, line: &str) -> io::Result<()> {
    let aside = path.with_extension("tmp");
    let written = options().create(true).truncate(true).write(true).open(&aside);
    let written = written.and_then(|mut file| {
        // The mode applies only at creation; a leftover temporary file may have another.
        restrict(&file)?;
        writeln!(file, "{line}")?;
        file.sync_all()?;
        fs::rename(&aside, path)
    });
    if written.is_err() {
        // Free the space: the disk may be full.
        let _ = fs::remove_file(&aside);
    }
    written?;
    path.parent().map_or(Ok(()), sync_dir)
}
