//! A file system in memory that knows what is synced. Nothing here takes time.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, ErrorKind},
    mem,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::SECTOR;
use crate::system::random::Random;

pub(crate) type Inode = u64;

/// A file that a program has open. It stays readable after its removal.
#[derive(Debug)]
pub(crate) struct OpenInode {
    pub(super) number: Inode,
    _handle: Arc<()>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DirectoryEntry {
    Directory,
    File(Inode),
}

/// The entries that one operation sets or removes. It survives a power cut whole or not at all.
type EntryChange = Vec<(PathBuf, Option<DirectoryEntry>)>;

#[derive(Debug, Default)]
pub(super) struct Volume {
    /// The entries as programs see them.
    entries: BTreeMap<PathBuf, DirectoryEntry>,
    synced_entries: BTreeMap<PathBuf, DirectoryEntry>,
    unsynced_changes: Vec<EntryChange>,
    files: BTreeMap<Inode, CachedFile>,
    /// The files that `entries` no longer names.
    unlinked: BTreeSet<Inode>,
    last_inode: Inode,
    pub(super) free_bytes: Option<u64>,
}

#[derive(Debug, Default)]
struct CachedFile {
    /// The content as programs see it.
    cached: Vec<u8>,
    stored: Vec<u8>,
    /// The sectors that the next sync stores.
    dirty: BTreeSet<usize>,
    /// The smallest size to which the file was truncated since the last sync.
    truncated: Option<usize>,
    handles: Arc<()>,
}

impl CachedFile {
    /// Stores the changes that `is_stored` selects, and forgets that the others are missing.
    fn write_back(&mut self, mut is_stored: impl FnMut() -> bool) {
        if let Some(size) = self.truncated.take_if(|_| is_stored()) {
            self.stored.truncate(size);
        }
        if self.stored.len() < self.cached.len() && is_stored() {
            self.stored.resize(self.cached.len(), 0);
        }
        for start in mem::take(&mut self.dirty).into_iter().map(|sector| sector * SECTOR) {
            let end = (start + SECTOR).min(self.cached.len()).min(self.stored.len());
            if start < end && is_stored() {
                self.stored[start..end].copy_from_slice(&self.cached[start..end]);
            }
        }
    }
}

impl Volume {
    pub(super) fn open(&self, path: &Path) -> io::Result<OpenInode> {
        let number = self.find(path)?;
        let file = self.files.get(&number).ok_or(ErrorKind::NotFound)?;
        Ok(OpenInode { number, _handle: file.handles.clone() })
    }

    fn find(&self, path: &Path) -> io::Result<Inode> {
        match self.entries.get(path) {
            Some(DirectoryEntry::File(inode)) => Ok(*inode),
            Some(DirectoryEntry::Directory) => Err(ErrorKind::IsADirectory.into()),
            None => Err(ErrorKind::NotFound.into()),
        }
    }

    pub(super) fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        self.check_directory(directory)?;
        Ok(self.entries.keys().filter(|path| path.parent() == Some(directory)).cloned().collect())
    }

    pub(super) fn bytes(&self, inode: Inode) -> io::Result<&[u8]> {
        Ok(&self.files.get(&inode).ok_or(ErrorKind::NotFound)?.cached)
    }

    pub(super) fn create(&mut self, path: &Path) -> io::Result<OpenInode> {
        self.check_directory(path.parent().unwrap_or(path))?;
        self.last_inode += 1;
        self.files.insert(self.last_inode, CachedFile::default());
        self.change_entries(vec![(path.to_owned(), Some(DirectoryEntry::File(self.last_inode)))]);
        self.open(path)
    }

    /// Creates a directory and those above it, and returns its path.
    pub(super) fn create_dir(&mut self, path: &Path) -> io::Result<PathBuf> {
        for directory in path.ancestors() {
            if self.check_directory(directory).is_err() {
                self.change_entries(vec![(directory.to_owned(), Some(DirectoryEntry::Directory))]);
            }
        }
        Ok(path.to_owned())
    }

    /// Moves a file, or removes it.
    pub(super) fn rename(&mut self, from: &Path, to: Option<&Path>) -> io::Result<()> {
        let file = DirectoryEntry::File(self.find(from)?);
        let added = to.map(|to| (to.to_owned(), Some(file)));
        self.change_entries([(from.to_owned(), None)].into_iter().chain(added).collect());
        Ok(())
    }

    pub(super) fn write(&mut self, inode: Inode, offset: usize, bytes: &[u8]) -> io::Result<()> {
        let file = self.file(inode)?;
        let end = offset + bytes.len();
        if !bytes.is_empty() {
            file.cached.resize(file.cached.len().max(end), 0);
            file.cached[offset..end].copy_from_slice(bytes);
            file.dirty.extend(offset / SECTOR..end.div_ceil(SECTOR));
        }
        Ok(())
    }

    pub(super) fn truncate(&mut self, inode: Inode, size: usize) -> io::Result<()> {
        let file = self.file(inode)?;
        file.cached.resize(size, 0);
        file.truncated = Some(file.truncated.map_or(size, |earlier| earlier.min(size)));
        Ok(())
    }

    /// Stores the changes of a file that `is_stored` selects. No later sync stores the other sectors.
    pub(super) fn sync(&mut self, inode: Inode, is_stored: impl FnMut() -> bool) -> io::Result<()> {
        self.file(inode)?.write_back(is_stored);
        Ok(())
    }

    pub(super) fn sync_dir(&mut self, directory: &Path) -> io::Result<()> {
        self.check_directory(directory)?;

        let is_inside = |change: &mut EntryChange| {
            change.iter().any(|(path, _)| path.parent() == Some(directory))
        };
        for change in self.unsynced_changes.extract_if(.., is_inside) {
            apply(&mut self.synced_entries, change);
        }
        self.free_unlinked();
        Ok(())
    }

    /// Keeps a random subset of what is not synced.
    pub(super) fn cut_power(&mut self, random: &Random) {
        // Losing all or nothing is common too, and would be rare with even odds.
        let kept_quarters = random.below(5);
        let is_kept = || random.below(4) < kept_quarters;

        for file in self.files.values_mut() {
            file.write_back(is_kept);
            file.cached = file.stored.clone();
            file.truncated = None;
        }
        for change in mem::take(&mut self.unsynced_changes) {
            if is_kept() {
                apply(&mut self.synced_entries, change);
            }
        }

        self.entries.clear();
        // A directory sorts before its entries.
        for (path, entry) in mem::take(&mut self.synced_entries) {
            if self.check_directory(path.parent().unwrap_or(&path)).is_ok() {
                self.entries.insert(path, entry);
            }
        }
        self.synced_entries = self.entries.clone();

        let named = inodes(self.entries.values());
        self.unlinked = self.files.keys().filter(|inode| !named.contains(inode)).copied().collect();
        self.free_unlinked();
    }

    /// Flips a stored bit of a random file, and returns that file. Every other flip is among the
    /// file's last bytes that are not zero, where damage is hardest to tell from a torn write.
    pub(super) fn flip_bit(&mut self, random: &Random) -> Option<PathBuf> {
        let mut files = Vec::new();
        for (path, entry) in &self.entries {
            if let DirectoryEntry::File(inode) = entry
                && let Some(file) = self.files.get(inode)
                && let Some(last) = file.stored.iter().rposition(|byte| *byte != 0)
            {
                files.push((path.clone(), *inode, last));
            }
        }

        let (path, inode, last) = files.get(random.below(files.len().max(1)))?.clone();
        let span = if random.below(2) == 0 { last + 1 } else { (last + 1).min(64) };
        let at = last - random.below(span);
        let bit = 1 << random.below(8);

        let file = self.files.get_mut(&inode)?;
        file.stored[at] ^= bit;
        if let Some(byte) = file.cached.get_mut(at) {
            *byte ^= bit;
        }
        Some(path)
    }

    fn file(&mut self, inode: Inode) -> io::Result<&mut CachedFile> {
        Ok(self.files.get_mut(&inode).ok_or(ErrorKind::NotFound)?)
    }

    fn check_directory(&self, path: &Path) -> io::Result<()> {
        let is_root = path.parent().is_none();
        let exists = is_root || self.entries.get(path) == Some(&DirectoryEntry::Directory);
        if exists { Ok(()) } else { Err(ErrorKind::NotFound.into()) }
    }

    fn change_entries(&mut self, change: EntryChange) {
        let before = inodes(change.iter().filter_map(|(path, _)| self.entries.get(path)));
        let after = inodes(change.iter().filter_map(|(_, entry)| entry.as_ref()));
        self.unlinked.extend(before.difference(&after));

        apply(&mut self.entries, change.clone());
        self.unsynced_changes.push(change);
    }

    /// Drops the files that no entry names, even after a power cut, and that are not open.
    fn free_unlinked(&mut self) {
        let is_closed = |inode: &&Inode| Arc::strong_count(&self.files[*inode].handles) == 1;
        let closed = BTreeSet::from_iter(self.unlinked.iter().filter(is_closed).copied());
        if closed.is_empty() {
            return;
        }

        let unsynced =
            self.unsynced_changes.iter().flatten().filter_map(|(_, entry)| entry.as_ref());
        for inode in closed.difference(&inodes(self.synced_entries.values().chain(unsynced))) {
            self.unlinked.remove(inode);
            self.files.remove(inode);
        }
    }
}

fn inodes<'a>(entries: impl Iterator<Item = &'a DirectoryEntry>) -> BTreeSet<Inode> {
    let inode = |entry: &DirectoryEntry| match entry {
        DirectoryEntry::File(inode) => Some(*inode),
        DirectoryEntry::Directory => None,
    };
    entries.filter_map(inode).collect()
}

fn apply(entries: &mut BTreeMap<PathBuf, DirectoryEntry>, change: EntryChange) {
    for (path, entry) in change {
        match entry {
            Some(entry) => entries.insert(path, entry),
            None => entries.remove(&path),
        };
    }
}
