//! The files that members read while they run. The store deletes a file as soon as its log does not need
//! it, so one that still has readers is opened first. Until then it takes no file descriptor.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

use tokio::runtime::Handle;

use super::folder::StoreFolder;
use crate::{
    system::{disk::DiskFile, tasks::Tasks},
    util::sync::Mutex,
};

pub(super) type SharedFiles = Arc<Mutex<BTreeMap<PathBuf, Weak<SharedFile>>>>;

#[derive(derive_more::Debug)]
#[debug("SharedFile({})", self.path().display())]
pub(super) struct SharedFile {
    pub(super) folder: StoreFolder,
    /// The path, and the open file once that is deleted.
    location: Mutex<(PathBuf, Option<DiskFile>)>,
}

impl SharedFile {
    pub(super) fn path(&self) -> PathBuf {
        self.location.lock().0.clone()
    }

    /// Fills `bytes` from the file. It blocks.
    pub(super) fn read_at(&self, offset: usize, bytes: &mut [u8]) -> io::Result<()> {
        let mut file = match &mut *self.location.lock() {
            (_, Some(deleted)) => return deleted.read_at(offset, bytes),
            (path, None) => self.folder.disk.open(path)?,
        };
        file.read_at(offset, bytes)
    }

    /// It blocks.
    pub(super) fn rename(self: &Arc<Self>, to: &Path) -> io::Result<()> {
        let path = &mut self.location.lock().0;
        self.folder.disk.rename(path, to)?;

        let mut shared = self.folder.shared.lock();
        shared.remove(&std::mem::replace(path, to.to_owned()));
        shared.insert(to.to_owned(), Arc::downgrade(self));
        Ok(())
    }
}

/// The kernel frees a deleted file when it is closed, which is slow for a large one.
impl Drop for SharedFile {
    fn drop(&mut self) {
        if let Some(deleted @ DiskFile::Real(_)) = self.location.lock().1.take()
            && Handle::try_current().is_ok()
        {
            Tasks::new().drop_elsewhere(deleted);
        }
    }
}

impl StoreFolder {
    pub(super) fn share(&self, path: &Path) -> Arc<SharedFile> {
        let mut shared = self.shared.lock();
        let known = shared.entry(path.to_owned()).or_default();
        known.upgrade().unwrap_or_else(|| {
            let location = Mutex::new((path.to_owned(), None));
            let file = Arc::new(SharedFile { folder: self.clone(), location });
            *known = Arc::downgrade(&file);
            file
        })
    }

    /// Deletes a file, which its readers keep. It blocks.
    pub(super) fn remove(&self, path: &Path) -> io::Result<()> {
        // The entry stays until the file is open, or a second caller would delete it before.
        let shared = self.shared.lock().get(path).and_then(Weak::upgrade);
        if let Some(file) = &shared
            && let (_, deleted @ None) = &mut *file.location.lock()
        {
            *deleted = Some(self.disk.open(path)?);
        }

        self.shared.lock().remove(path);
        self.disk.remove(path)
    }
}
