//! The file system under a node's storage: the machine's, or a simulated one.
//!
//! Writes and syncs are futures so that a simulated disk can take virtual time. On the machine they
//! block, and are ready at their first poll: [`Disk::run`] gives them a thread.

mod simulated;
#[cfg(test)]
mod tests;
mod volume;

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read, Seek, SeekFrom, Write},
    panic::AssertUnwindSafe,
    path::{Path, PathBuf},
};

use futures::FutureExt;
use tokio::time::Instant;

pub use self::simulated::DiskCondition;
pub(crate) use self::simulated::SimDisk;
use self::volume::OpenInode;
use super::{files, tasks::Tasks};

/// The unit that a disk writes whole or not at all, in bytes.
pub(crate) const SECTOR: usize = 512;
/// The most bytes of a file that wait for one sync, which delays those of other files.
pub(crate) const SYNCED_AT_ONCE: usize = 32 << 20;
/// A large file is synced in small steps, which let the log's syncs pass. The steps grow as far as needed
/// to write this many bytes a second, up to [`SYNCED_AT_ONCE`].
const TARGET_WRITE_RATE: f64 = (128 << 20) as f64;
/// The extension of a file that is being written.
pub(crate) const TEMPORARY: &str = "tmp";

#[derive(Clone, Debug)]
pub(crate) enum Disk {
    Real,
    /// The machine's, for a confidential node: it opens no file that is a symbolic link.
    RealWithoutLinks,
    Simulated(SimDisk),
}

#[derive(Debug)]
pub(crate) enum DiskFile {
    Real(File),
    Simulated(SimDisk, OpenInode),
}

impl Disk {
    /// Runs work on this disk. Returns `None` if it has panicked, or the runtime is ending.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        tasks: &Tasks,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        match self {
            Self::Real | Self::RealWithoutLinks => {
                tasks.blocking("groups.disk", || block_on_real(work)).await
            }
            Self::Simulated(_) => AssertUnwindSafe(work).catch_unwind().await.ok(),
        }
    }

    fn options(&self) -> OpenOptions {
        let mut options = files::options();
        if matches!(self, Self::RealWithoutLinks) {
            files::follow_no_link(&mut options);
        }
        options
    }

    /// Opens a file for reading.
    pub(crate) fn open(&self, path: &Path) -> io::Result<DiskFile> {
        match self {
            Self::Real | Self::RealWithoutLinks => {
                self.options().read(true).open(path).map(DiskFile::Real)
            }
            Self::Simulated(disk) => {
                Ok(DiskFile::Simulated(disk.clone(), disk.read(|volume| volume.open(path))?))
            }
        }
    }

    /// Opens a file for writing, and creates it if it is missing.
    pub(crate) fn create(&self, path: &Path) -> io::Result<DiskFile> {
        match self {
            Self::Real | Self::RealWithoutLinks => {
                self.options().create(true).write(true).open(path).map(DiskFile::Real)
            }
            Self::Simulated(disk) => Ok(DiskFile::Simulated(disk.clone(), disk.create(path)?)),
        }
    }

    pub(crate) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let mut file = self.open(path)?;
        let mut bytes = vec![0; file.size()?];
        file.read_at(0, &mut bytes).map(|()| bytes)
    }

    /// Returns the paths of a directory's entries.
    pub(crate) fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        match self {
            Self::Real | Self::RealWithoutLinks => {
                fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
            }
            Self::Simulated(disk) => disk.read(|volume| volume.list(directory)),
        }
    }

    /// Returns the room for further files in a directory, if that is known.
    pub(crate) fn free_bytes(&self, directory: &Path) -> Option<u64> {
        match self {
            Self::Real | Self::RealWithoutLinks => files::free_bytes(directory),
            Self::Simulated(disk) => disk.read(|volume| Ok(volume.free_bytes)).ok()?,
        }
    }

    pub(crate) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        match self {
            Self::Real | Self::RealWithoutLinks => fs::rename(from, to),
            Self::Simulated(disk) => disk.change(|volume| volume.rename(from, Some(to))),
        }
    }

    pub(crate) fn remove(&self, file: &Path) -> io::Result<()> {
        match self {
            Self::Real | Self::RealWithoutLinks => fs::remove_file(file),
            Self::Simulated(disk) => disk.change(|volume| volume.rename(file, None)),
        }
    }

    /// Syncs a directory, so that its entries survive a power cut.
    pub(crate) async fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        match self {
            Self::Real | Self::RealWithoutLinks => files::sync_dir(directory),
            Self::Simulated(disk) => disk.sync_dir(directory).await,
        }
    }

    /// Creates a directory and those above it, and syncs all their entries: a process that was
    /// killed may have created one without that.
    pub(crate) async fn create_dir(&self, path: &Path) -> io::Result<()> {
        let path = match self {
            Self::Real | Self::RealWithoutLinks => {
                files::create_dir(path).and_then(|()| fs::canonicalize(path))?
            }
            Self::Simulated(disk) => disk.change(|volume| volume.create_dir(path))?,
        };

        for parent in path.ancestors().skip(1) {
            use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
            match self.sync_dir(parent).await {
                // This user has created nothing in such a directory.
                Err(error)
                    if [InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported]
                        .contains(&error.kind()) => {}
                synced => synced?,
            }
        }
        Ok(())
    }

    /// Writes a file atomically, by syncing and renaming a temporary file. A crash leaves all of the
    /// bytes or none.
    pub(crate) async fn replace(
        &self,
        path: &Path,
        bytes: &[u8],
        before_rename: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        self.replace_through(path, &path.with_extension(TEMPORARY), bytes, before_rename).await
    }

    /// Like [`Self::replace`], with the temporary file `aside`.
    pub(crate) async fn replace_through(
        &self,
        path: &Path,
        aside: &Path,
        bytes: &[u8],
        before_rename: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        // A leftover may have another owner or mode. If it cannot be removed, the write fails too.
        let _ = self.remove(aside);

        let written = async {
            FileWriter::create(self, aside)?.append(bytes, true).await?;
            before_rename()?;
            self.rename(aside, path)
        };
        if let Err(error) = written.await {
            // Frees the space: the disk may be full.
            let _ = self.remove(aside);
            return Err(error);
        }

        let Some(directory) = path.parent() else { return Ok(()) };
        self.sync_dir(directory).await
    }
}

impl DiskFile {
    pub(crate) fn size(&self) -> io::Result<usize> {
        match self {
            Self::Real(file) => usize::try_from(file.metadata()?.len()).map_err(io::Error::other),
            Self::Simulated(disk, inode) => {
                disk.read(|volume| Ok(volume.bytes(inode.number)?.len()))
            }
        }
    }

    /// Fills `bytes` from the file.
    pub(crate) fn read_at(&mut self, offset: usize, bytes: &mut [u8]) -> io::Result<()> {
        match self {
            Self::Real(file) => {
                file.seek(SeekFrom::Start(offset as u64))?;
                file.read_exact(bytes)
            }
            Self::Simulated(disk, inode) => disk.read(|volume| {
                volume.bytes(inode.number)?.get(offset..).unwrap_or_default().read_exact(bytes)
            }),
        }
    }

    /// Writes all of `bytes`. After an error, any part of them may have been written.
    pub(crate) async fn write_at(&mut self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Real(file) => {
                file.seek(SeekFrom::Start(offset as u64))?;
                file.write_all(bytes)
            }
            Self::Simulated(disk, inode) => disk.write(inode.number, offset, bytes).await,
        }
    }

    pub(crate) fn truncate(&mut self, size: usize) -> io::Result<()> {
        match self {
            Self::Real(file) => file.set_len(size as u64),
            Self::Simulated(disk, inode) => {
                disk.change(|volume| volume.truncate(inode.number, size))
            }
        }
    }

    /// Syncs the file's content and size. After an error, Linux still reads what was written from its
    /// cache, but no later sync stores it unless it is written again.
    pub(crate) async fn sync(&mut self) -> io::Result<()> {
        match self {
            Self::Real(file) => file.sync_data(),
            Self::Simulated(disk, inode) => disk.sync(inode.number).await,
        }
    }
}

/// Fills a file, and syncs it in steps.
#[derive(Debug)]
pub(crate) struct FileWriter {
    file: DiskFile,
    written: usize,
    synced: usize,
    next_sync: usize,
}

impl FileWriter {
    /// Begins with an empty file.
    pub(crate) fn create(disk: &Disk, path: &Path) -> io::Result<Self> {
        let mut file = disk.create(path)?;
        file.truncate(0)?;
        Ok(Self { file, written: 0, synced: 0, next_sync: 0 })
    }

    pub(crate) fn unsynced_bytes(&self) -> usize {
        self.written - self.synced
    }

    /// All bytes are synced after the last part.
    pub(crate) async fn append(&mut self, part: &[u8], is_last: bool) -> io::Result<()> {
        if !part.is_empty() {
            self.file.write_at(self.written, part).await?;
            self.written += part.len();
        }

        if self.unsynced_bytes() > 0 && (self.written >= self.next_sync || is_last) {
            let started = Instant::now();
            self.file.sync().await?;
            let step = (started.elapsed().as_secs_f64() * TARGET_WRITE_RATE) as usize;
            self.synced = self.written;
            self.next_sync = self.written + step.min(SYNCED_AT_ONCE);
        }
        Ok(())
    }
}

/// Returns true for the error of a bad sector, or of a file system's own checksum (`EIO`).
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    cfg!(unix) && error.raw_os_error() == Some(5)
}

/// Runs work on [`Disk::Real`] in this thread.
pub(crate) fn block_on_real<T>(work: impl Future<Output = T>) -> T {
    work.now_or_never().expect("the machine's file system blocks instead of waiting")
}

/// Writes a one-line file on the machine atomically.
pub(crate) fn write_line(path: &Path, line: &str) -> io::Result<()> {
    block_on_real(Disk::Real.replace(path, format!("{line}\n").as_bytes(), || Ok(())))
}
