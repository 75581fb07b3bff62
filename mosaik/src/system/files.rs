//! Files that only their owner may read. On systems without the modes of Unix they have the rights of
//! the directory that they are in.

use std::{
    fs::{DirBuilder, File, OpenOptions},
    io,
    path::Path,
};

#[cfg(unix)]
mod system {
    use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};

    use super::*;

    pub(super) fn set_private(directory: &mut DirBuilder) {
        directory.mode(0o700);
    }

    pub(crate) fn options() -> OpenOptions {
        let mut options = OpenOptions::new();
        options.mode(0o600);
        options
    }

    pub(crate) fn follow_no_link(options: &mut OpenOptions) {
        options.custom_flags(rustix::fs::OFlags::NOFOLLOW.bits().cast_signed());
    }

    /// Returns true if the file's mode has none of these bits.
    pub(crate) fn is_without(file: &File, bits: u32) -> io::Result<bool> {
        Ok(file.metadata()?.mode() & bits == 0)
    }

    /// Syncs a directory, so that renames in it survive a crash.
    pub(crate) fn sync_dir(path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all()
    }

    /// Returns the bytes that this user may still write to the file system of `path`, if that says so.
    pub(crate) fn free_bytes(path: &Path) -> Option<u64> {
        let volume = rustix::fs::statvfs(path).ok().filter(|volume| volume.f_blocks > 0)?;
        Some(volume.f_bavail.saturating_mul(volume.f_frsize))
    }
}

#[cfg(not(unix))]
mod system {
    use super::*;

    pub(super) fn set_private(_: &mut DirBuilder) {}

    pub(crate) fn options() -> OpenOptions {
        OpenOptions::new()
    }

    pub(crate) fn follow_no_link(_: &mut OpenOptions) {}

    pub(crate) fn is_without(_: &File, _: u32) -> io::Result<bool> {
        Ok(true)
    }

    pub(crate) fn sync_dir(_: &Path) -> io::Result<()> {
        Ok(())
    }

    pub(crate) fn free_bytes(_: &Path) -> Option<u64> {
        None
    }
}

pub(crate) use system::{follow_no_link, free_bytes, is_without, options, sync_dir};

/// Makes a directory, and those above it that are missing.
pub(crate) fn create_dir(path: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    system::set_private(&mut builder);
    builder.recursive(true).create(path)
}

/// Fails for a link whose target is missing: its volume may not be mounted, and a node that took it
/// for a first start would have another key and no data.
pub(crate) fn refuse_dangling_link(path: &Path) -> io::Result<()> {
    match path.read_link() {
        Ok(target) if matches!(path.try_exists(), Ok(false)) => Err(io::Error::other(format!(
            "it is a link to {}, which does not exist; mount or create that, or delete the link",
            target.display()
        ))),
        _ => Ok(()),
    }
}
