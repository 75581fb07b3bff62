//! A simulated disk: a [`Volume`] whose writes take virtual time, and may fail.

use std::{
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tokio::{sync::watch, time::sleep};

use super::{
    SECTOR,
    volume::{Inode, OpenInode, Volume},
};
use crate::{system::random::Random, util::sync::Mutex};

/// The way in which a simulated disk treats writes and syncs. Reads always succeed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiskCondition {
    /// A sync takes 1 to 3 ms.
    #[default]
    Sound,
    /// Each sync takes this much longer.
    Slow(Duration),
    /// No write or sync returns until the condition changes.
    Hung,
    /// A write stores a part of its bytes, and fails.
    FailingWrites,
    /// A sync stores a part of the changes, and fails. As on Linux, the rest can still be read, but
    /// no later sync stores it.
    FailingSyncs,
    /// No file can be created, or grow by a sector.
    Full,
}

/// The disk of one simulated node, which outlives the node's runs. Clones share it.
#[derive(Clone, derive_more::Debug)]
#[debug("SimDisk({:?})", *condition.borrow())]
pub(crate) struct SimDisk {
    /// The volume, and true while it has power.
    state: Arc<Mutex<(Volume, bool)>>,
    condition: watch::Sender<DiskCondition>,
    random: Random,
}

impl SimDisk {
    pub(crate) fn new(seed: u64) -> Self {
        let state = Arc::new(Mutex::new((Volume::default(), true)));
        Self { state, condition: watch::Sender::default(), random: Random::from_seed(seed) }
    }

    pub(crate) fn set_condition(&self, condition: DiskCondition) {
        self.condition.send_replace(condition);
    }

    /// Loses a random part of what is not synced. All changes fail until [`Self::power_on`].
    pub(crate) fn cut_power(&self) {
        let (volume, has_power) = &mut *self.state.lock();
        volume.cut_power(&self.random);
        *has_power = false;
    }

    pub(crate) fn power_on(&self) {
        self.state.lock().1 = true;
    }

    /// Sets the room that the disk reports. It limits no write.
    #[cfg(test)]
    pub(crate) fn set_free_bytes(&self, bytes: u64) {
        self.state.lock().0.free_bytes = Some(bytes);
    }

    /// Flips a stored bit, and returns its file.
    pub(crate) fn flip_bit(&self) -> Option<PathBuf> {
        self.state.lock().0.flip_bit(&self.random)
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Volume) -> io::Result<T>) -> io::Result<T> {
        read(&self.state.lock().0)
    }

    pub(super) fn change<T>(
        &self,
        change: impl FnOnce(&mut Volume) -> io::Result<T>,
    ) -> io::Result<T> {
        match &mut *self.state.lock() {
            (volume, true) => change(volume),
            (_, false) => Err(io::Error::other("the simulated disk has no power")),
        }
    }

    pub(super) fn create(&self, path: &Path) -> io::Result<OpenInode> {
        let is_full = *self.condition.borrow() == DiskCondition::Full;
        self.change(|volume| match volume.open(path) {
            Err(_) if is_full => Err(ErrorKind::StorageFull.into()),
            Err(_) => volume.create(path),
            opened => opened,
        })
    }

    pub(super) async fn write(&self, inode: Inode, offset: usize, bytes: &[u8]) -> io::Result<()> {
        let condition = self.until_responsive().await;
        self.change(|volume| {
            let (end, error) = match condition {
                DiskCondition::FailingWrites => {
                    let end = offset + self.random.below(bytes.len().max(1));
                    (end - end % SECTOR, failure())
                }
                DiskCondition::Full => {
                    let allocated = volume.bytes(inode)?.len().next_multiple_of(SECTOR);
                    (allocated, ErrorKind::StorageFull.into())
                }
                _ => return volume.write(inode, offset, bytes),
            };

            let written = bytes.len().min(end.saturating_sub(offset));
            volume.write(inode, offset, &bytes[..written])?;
            if written == bytes.len() { Ok(()) } else { Err(error) }
        })
    }

    pub(super) async fn sync(&self, inode: Inode) -> io::Result<()> {
        let is_failing = self.wait_for_sync().await;
        self.change(|volume| volume.sync(inode, || !is_failing || self.random.below(2) == 0))?;
        if is_failing { Err(failure()) } else { Ok(()) }
    }

    pub(super) async fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        match self.wait_for_sync().await {
            true => Err(failure()),
            false => self.change(|volume| volume.sync_dir(directory)),
        }
    }

    /// Takes the time of a sync. Returns true if the sync fails.
    async fn wait_for_sync(&self) -> bool {
        let extra = match self.until_responsive().await {
            DiskCondition::Slow(extra) => extra,
            _ => Duration::ZERO,
        };
        sleep(Duration::from_millis(1 + self.random.below(3) as u64).saturating_add(extra)).await;
        self.until_responsive().await == DiskCondition::FailingSyncs
    }

    async fn until_responsive(&self) -> DiskCondition {
        let mut condition = self.condition.subscribe();
        let responsive = condition.wait_for(|current| *current != DiskCondition::Hung).await;
        responsive.map_or(DiskCondition::Sound, |current| *current)
    }
}

fn failure() -> io::Error {
    io::Error::other("simulated input/output error")
}
