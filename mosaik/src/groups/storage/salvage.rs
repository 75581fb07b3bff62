//! Reads what is left of a store whose node does not run. It blocks, and writes nothing.

use std::collections::BTreeMap;

use super::{
    StoredChange, StoredMember,
    change::{GroupChange, StoredMembers},
    damage::{self, DAMAGED},
    family::FAMILY,
    folder::{StoreFolder, number_of},
    formats::FORMAT,
    membership::MEMBERSHIP,
    missed_rotation::OUTDATED,
    names::{self, StoredTypes, TYPES},
    refusal::REFUSED,
    reserve::reserve_of,
    results::PROVENANCE,
    wal::WalContent,
};
use crate::{
    groups::{replica::format::description::MachineFormat, types::error::storage::StorageError},
    id::{GroupId, PeerId},
    schema,
    system::tasks::Tasks,
    util::blob::Blob,
};

/// The content of a store.
#[derive(Debug)]
pub(crate) struct SalvagedStore {
    /// The format version and the owner, if a head can be read.
    pub(crate) head: Option<(u32, PeerId)>,
    /// True if the log is encrypted, and was read without its key.
    pub(crate) lacks_key: bool,
    /// The defects of the head, the log, and the files of [`check_small_files`].
    pub(crate) defects: Vec<StorageError>,
    pub(crate) members: Vec<SalvagedMember>,
    /// The number of groups that have not rejoined since their logs were set aside.
    pub(crate) lost_groups: usize,
    pub(crate) set_aside: Vec<std::path::PathBuf>,
}

#[derive(Debug)]
pub(crate) struct SalvagedMember {
    pub(crate) group: GroupId,
    pub(crate) name: Option<String>,
    /// Its entries follow the snapshot without a gap.
    pub(crate) member: StoredMember,
    /// True if readable entries were dropped, because some before them are lost.
    pub(crate) has_gap: bool,
    pub(crate) is_refused: bool,
}

impl SalvagedMember {
    /// Verifies and returns the member's snapshot, if it has one.
    pub(crate) fn snapshot(&self, folder: &StoreFolder) -> Result<Option<Blob>, StorageError> {
        self.member
            .snapshot
            .as_ref()
            .map(|snapshot| snapshot.open(folder, &Tasks::new()))
            .transpose()
    }
}

impl SalvagedStore {
    pub(crate) fn read(folder: &StoreFolder) -> Result<Self, StorageError> {
        let log = WalContent::read(folder)?;
        for (policy, epoch) in &log.epochs {
            folder.encryption.epochs.raise(policy, *epoch);
        }

        let (holes, damage): (Vec<u64>, Vec<_>) = log.damage.into_iter().unzip();
        let format_of = |group: &GroupId| Some(names::read_types(folder, group)?.0);
        let (mut stored, breaks) = replay(log.batches, &holes, &format_of);
        // As at a start, a log in reserve replaces that of a member that has not caught up.
        for group in Vec::from_iter(stored.0.keys().copied()) {
            stored.apply(0, reserve_of(group), StoredChange::MoveTo(group));
        }

        let mut names = names::read(folder, &stored);
        let refused = folder.numbers(REFUSED)?;
        let members = stored.0.into_iter().filter(|(_, slot)| slot.member.last_index().is_some());
        let members = members.map(|(group, slot)| {
            let mut member = slot.member;
            SalvagedMember {
                group,
                name: names.remove(&number_of(&group)),
                has_gap: drop_after_gap(&mut member, breaks.get(&group).map_or(&[], Vec::as_slice)),
                is_refused: refused.contains(&member.id.session()),
                member,
            }
        });

        let is_encrypted = log.head.map(|head| head.fingerprint().is_some());
        let has_key = folder.encryption.key.is_some();
        let of_small_files = check_small_files(folder, is_encrypted == Some(has_key))?;

        Ok(Self {
            head: log.head.map(|head| (head.version, head.owner)),
            lacks_key: is_encrypted == Some(true) && !has_key,
            defects: log.head_defect.into_iter().chain(damage).chain(of_small_files).collect(),
            members: members.collect(),
            lost_groups: damage::read_losses(folder)?.len(),
            set_aside: folder.unused(DAMAGED, &|_| false)?,
        })
    }
}

/// Returns the defects of the hashed files and of the types. A key encrypts the former, so they are read only
/// if the head shows that the folder has the right key, or needs none.
fn check_small_files(
    folder: &StoreFolder,
    is_key_right: bool,
) -> Result<Vec<StorageError>, StorageError> {
    let all = |extension| folder.unused(extension, &|_| false);
    let mut defects = Vec::new();
    if is_key_right {
        let hashed = [FAMILY, FORMAT, MEMBERSHIP, OUTDATED, PROVENANCE].map(all);
        let paths = hashed.into_iter().collect::<Result<Vec<_>, _>>()?.concat();
        defects.extend(paths.iter().filter_map(|path| folder.read_hashed(path).err()));
    }

    // These have no checksum.
    for path in all(TYPES)? {
        if !folder.disk.read(&path).is_ok_and(|bytes| schema::decode::<StoredTypes>(&bytes).is_ok())
        {
            defects
                .push(StorageError::damaged(&path, "it cannot be read; the node writes it again"));
        }
    }
    Ok(defects)
}

/// Applies batches, of which some are lost at the positions `holes`. Also returns for each group the
/// indices of the entries that may not follow those before them.
fn replay(
    batches: Vec<(u64, Vec<GroupChange>)>,
    holes: &[u64],
    format_of: &dyn Fn(&GroupId) -> Option<MachineFormat>,
) -> (StoredMembers, BTreeMap<GroupId, Vec<u64>>) {
    let mut members = StoredMembers::default();
    let mut breaks = BTreeMap::<_, Vec<u64>>::new();
    let mut holes_passed = BTreeMap::new();
    for (position, changes) in batches {
        let passed = holes.partition_point(|hole| *hole < position);
        for (group, change) in changes {
            // The hole may have held the member, which a later snapshot replaces anyway.
            if passed > 0
                && !members.0.contains_key(&group)
                && let Some(format) = format_of(&group)
            {
                let member = StoredMember::new(Default::default(), Default::default(), format);
                members.apply(position, group, StoredChange::Member(Box::new(member)));
            }

            match &change {
                StoredChange::Member(_) => {
                    breaks.remove(&group);
                    holes_passed.insert(group, passed);
                }
                StoredChange::Append(entries)
                    if holes_passed.insert(group, passed).unwrap_or(0) < passed =>
                {
                    let last = members.0.get(&group).and_then(|slot| slot.member.entries.back());
                    let next = last.map(|last| (last.term, last.index.saturating_add(1)));
                    // Consecutive entries of one term are from one leader's log. Otherwise the hole
                    // may have replaced the earlier entries.
                    if let Some(first) =
                        entries.front().filter(|entry| Some((entry.term, entry.index)) != next)
                    {
                        let before = StoredChange::TruncateAfter(first.index.checked_sub(1));
                        members.apply(position, group, before);
                        breaks.entry(group).or_default().push(first.index);
                    }
                }
                _ => {}
            }
            members.apply(position, group, change);
        }
    }
    (members, breaks)
}

/// Drops the entries from the first that does not follow the one before. Returns true if there is one.
fn drop_after_gap(member: &mut StoredMember, breaks: &[u64]) -> bool {
    let first = member.snapshot_index().map_or(0, |index| index.saturating_add(1));
    let gap = member.entries.iter().zip(first..=u64::MAX).position(|(entry, expected)| {
        entry.index != expected || expected != first && breaks.contains(&expected)
    });

    let Some(gap) = gap else { return false };
    member.entries.truncate(gap);
    true
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::groups::storage::{StoredEntry, change::StoredSnapshot, fuzzing::new_member};

    fn entry(term: u64, index: u64) -> StoredChange {
        StoredChange::Append([StoredEntry::from((term, index, 0, Bytes::new()))].into())
    }

    /// Returns the entries that are kept of 0 and 1 in term 1, a lost batch, and these changes.
    fn kept(after_hole: &[StoredChange]) -> Vec<u64> {
        let before = [StoredChange::Member(Box::new(new_member())), entry(1, 0), entry(1, 1)];
        let batch = |changes: &[StoredChange]| {
            changes.iter().map(|change| (GroupId::zero(), change.clone())).collect()
        };
        let (mut members, breaks) =
            replay(vec![(0, batch(&before)), (2, batch(after_hole))], &[1], &|_| None);
        let mut member = members.0.pop_first().unwrap().1.member;
        drop_after_gap(&mut member, breaks.values().next().map_or(&[], Vec::as_slice));
        member.entries.iter().map(|entry| entry.index).collect()
    }

    #[test]
    fn member_whose_first_batch_is_lost_is_read_with_the_format_of_its_types() {
        let batches = vec![(1, vec![(GroupId::zero(), entry(1, 0))])];
        let (members, _) = replay(batches, &[0], &|_| Some(new_member().machine));
        assert_eq!(members.0[&GroupId::zero()].member.last_index(), Some(0));
    }

    #[test]
    fn entries_after_a_lost_batch_are_kept_only_if_they_certainly_follow() {
        assert_eq!(kept(&[entry(1, 2), entry(2, 3)]), [0, 1, 2, 3]);
        assert_eq!(kept(&[entry(1, 3)]), [0, 1]);
        assert_eq!(kept(&[entry(2, 2)]), [0, 1]);
        assert_eq!(kept(&[entry(2, 1), entry(2, 2)]), [0]);
        let snapshot = StoredSnapshot {
            usage: Default::default(),
            file: 1,
            index: 3,
            hash: [0; 32],
            meta: Bytes::new(),
        };
        assert_eq!(kept(&[entry(2, 3), entry(2, 4), StoredChange::Snapshot(snapshot)]), [4]);
    }
}
