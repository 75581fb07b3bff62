//! Verifies a data directory whose node does not run, makes backups from it, and deletes its groups.

use std::path::{Path, PathBuf};

use serde::Serialize;

use super::{
    encrypted,
    file::{BackupContent, BackupFile},
};
use crate::{
    groups::{
        BackupError, Encryption, StorageError,
        consensus::raft,
        storage::{FOLDER, SalvagedMember, SalvagedStore, StoreFolder, forget},
    },
    id::{GroupId, PeerId, UniqueId},
    system::disk::{Disk, block_on_real},
    util::blob::ByteStream,
};

/// The content and the defects of a data directory.
#[derive(Debug, Serialize)]
pub struct StorageCheck {
    /// The folder with the log.
    pub folder: PathBuf,
    /// The format version; `None` if nothing is stored, or the head is lost.
    pub format: Option<u32>,
    /// The node that has written it.
    pub node: Option<PeerId>,
    /// True if it is encrypted and no key was given, so that only the log's checksums are verified.
    pub lacks_key: bool,
    /// The groups that have a log.
    pub groups: Vec<StoredGroup>,
    /// Each damaged file, with its defect.
    pub defects: Vec<String>,
    /// The number of groups that the node has not rejoined since it set their logs aside.
    pub lost_groups: usize,
    /// The folders of damaged logs, which can be checked too.
    pub set_aside: Vec<PathBuf>,
}

/// One group's member in a data directory.
#[derive(Debug, Serialize)]
pub struct StoredGroup {
    /// The group's id.
    pub id: GroupId,
    /// Its kind and name, if they are stored.
    pub name: Option<String>,
    /// The `version` of its state machine.
    pub version: u32,
    /// The number of voters in the last stored membership.
    pub voters: usize,
    /// The Raft index of the last entry.
    pub last_entry: Option<u64>,
    /// The size of the snapshot, if there is a sound one.
    pub snapshot_bytes: Option<usize>,
    /// The number of entries after the snapshot.
    pub entries: usize,
    /// What is wrong with the member, if anything is.
    pub problem: Option<&'static str>,
    #[serde(skip)]
    member: SalvagedMember,
    #[serde(skip)]
    folder: StoreFolder,
}

impl StorageCheck {
    /// Reads and verifies the groups' files in a data directory, or in a folder with a log. It blocks.
    pub(crate) fn run(directory: &Path, encryption: Encryption) -> Result<Self, StorageError> {
        let nested = directory.join(FOLDER);
        let path = if nested.is_dir() { nested } else { directory.to_owned() };
        let folder = StoreFolder::new(Disk::Real, &path, encryption);
        let SalvagedStore { head, lacks_key, mut defects, members, lost_groups, set_aside } =
            SalvagedStore::read(&folder)?;

        let mut groups = Vec::new();
        for member in members {
            let snapshot = member.snapshot(&folder).map(|bytes| bytes.map(|bytes| bytes.len()));
            let problem = match &snapshot {
                Err(_) => Some("its snapshot is lost"),
                _ if member.has_gap => Some("later entries are lost"),
                _ => member.is_refused.then_some("it was rolled back"),
            };

            groups.push(StoredGroup {
                id: member.group,
                name: member.name.clone(),
                version: member.member.machine.version,
                voters: raft::stored_voters(&member.member),
                last_entry: member.member.last_index(),
                snapshot_bytes: snapshot.unwrap_or_else(|error| {
                    defects.push(error);
                    None
                }),
                entries: member.member.entries.len(),
                problem,
                member,
                folder: folder.clone(),
            });
        }

        let defects = defects.into_iter().map(|defect| match defect {
            StorageError::Damaged { path, reason } => format!("{}: {reason}", path.display()),
            other => other.to_string(),
        });
        let (format, node) = head.unzip();
        Ok(Self {
            folder: path,
            format,
            node,
            lacks_key,
            groups,
            defects: defects.collect(),
            lost_groups,
            set_aside,
        })
    }
}

impl StoredGroup {
    /// Deletes the group from the directory of this node, which must have no defect. It blocks.
    pub fn forget(&self, node: PeerId) -> Result<(), StorageError> {
        block_on_real(forget(&self.folder, node, self.id))
    }

    /// Returns a backup with the snapshot and all entries after it. It blocks, and so does reading that.
    pub fn backup(&self) -> Result<ByteStream, BackupError> {
        let snapshot = self.member.snapshot(&self.folder);
        let snapshot = snapshot.map_err(|_| BackupError::Damaged("the snapshot is lost"))?;
        let member = &self.member.member;
        member.last_index().ok_or(BackupError::Damaged("the beginning of its log is lost"))?;

        let entries = raft::stored_items(member).map(|(term, content)| (term, content.clone()));
        let body =
            BackupFile::encode_log(snapshot.unwrap_or_default().stream(0), entries.collect());
        let format = crate::groups::storage::read_format(&self.folder, member.id, member.machine);
        let file =
            BackupFile { machine: member.machine, format, content: BackupContent::Log, body };
        Ok(encrypted::encrypt(file.encode(), &self.folder.encryption, UniqueId::zero()))
    }
}
