//! Records the completed rotations in the data directory, since a forgotten flag would admit a leaked key.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

use futures::{StreamExt, stream::FuturesUnordered};

use super::Error;
use crate::{
    system::{disk, tasks::Tasks, text},
    transport::{AccessKey, Keyring},
};

/// Has the flag of each rotation on a line, without its file. With the stem `node`, it would share its
/// temporary file with `node.start`.
pub(super) const ROTATIONS_FILE: &str = "rotations";

pub(super) struct RotationRecord {
    path: PathBuf,
    recorded: BTreeSet<String>,
    /// The node's rotated keys, by their flags.
    given: BTreeMap<String, Keyring>,
}

impl RotationRecord {
    /// Fails if the node lacks a recorded rotation. Keys that admit the original one again end its record.
    pub(super) fn open(
        data_dir: &Path,
        network: &Keyring,
        groups: &BTreeMap<String, Keyring>,
    ) -> Result<Self, Error> {
        let path = data_dir.join(ROTATIONS_FILE);
        let content = match text::read_file(&path) {
            Ok(content) => content,
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(reason) => return Err(Error::DataDir { path, reason }),
        };
        let lines = content.split(['\n', '\r']).map(text::clean).filter(|line| !line.is_empty());
        let mut recorded = BTreeSet::from_iter(lines.map(String::from));

        let groups =
            groups.iter().map(|(group, keys)| (format!("--rotated-keys {group:?}"), keys.clone()));
        let network = network.is_rotated().then(|| ("--rotated-secrets".into(), network.clone()));
        let given = BTreeMap::from_iter(groups.chain(network));
        if let Some(flag) = recorded.iter().find(|flag| !given.contains_key(*flag)) {
            return Err(Error::RotationMissing { flag: flag.clone(), path });
        }

        for (flag, keyring) in &given {
            if keyring.previous() == Some(AccessKey::Original) && recorded.remove(flag) {
                tracing::warn!(
                    "{flag} admits the original key again; unless this is a rollback, correct its file"
                );
                write(&path, &recorded)?;
            }
        }
        Ok(Self { path, recorded, given })
    }

    /// Records each key that stands alone once it is used, so that a misspelt name is never required.
    pub(super) async fn keep(mut self, tasks: Tasks) {
        let completed = self.given.into_iter().filter(|(_, keyring)| keyring.previous().is_none());
        let mut used = FuturesUnordered::new();
        for (flag, keyring) in completed {
            used.push(async move {
                keyring.bound().await;
                flag
            });
        }

        while let Some(flag) = used.next().await {
            if !self.recorded.insert(flag) {
                continue;
            }

            let path = self.path.clone();
            let flags = self.recorded.clone();
            if let Some(Err(error)) =
                tasks.blocking("network.rotations", move || write(&path, &flags)).await
            {
                tracing::warn!(%error, "a rotation is not recorded, so the node would start without its flag");
            }
        }
    }
}

fn write(path: &Path, flags: &BTreeSet<String>) -> Result<(), Error> {
    disk::write_line(path, &Vec::from_iter(flags.clone()).join("\n"))
        .map_err(|reason| Error::DataDir { path: path.into(), reason })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::transport::RotatedKeys;

    /// Runs a node that opens the group `ledger`, or returns the flag that it lacks.
    async fn run(
        dir: &Path,
        secrets: Option<RotatedKeys>,
        name: &str,
        keys: Option<RotatedKeys>,
    ) -> Option<String> {
        let keyring = keys.map(|keys| Keyring::new(Some(keys)));
        let groups = BTreeMap::from_iter(keyring.map(|keyring| (name.to_owned(), keyring)));
        let record =
            match RotationRecord::open(dir, &Keyring::new(secrets).bound_to("old".into()), &groups)
            {
                Err(Error::RotationMissing { flag, .. }) => return Some(flag),
                record => record.unwrap(),
            };
        if let Some(keyring) = groups.get("ledger") {
            drop(keyring.bound_to("old".into()));
        }
        let kept = tokio::time::timeout(Duration::from_secs(1), record.keep(Tasks::new())).await;
        assert_eq!(kept.is_ok(), name == "ledger");
        None
    }

    #[tokio::test(start_paused = true)]
    async fn completed_rotation_is_required_until_it_is_rolled_back() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let new = Some(RotatedKeys::new("new"));
        let both = new.map(RotatedKeys::with_original);
        assert_eq!(run(dir, None, "legder", new).await, None);
        for keys in [both, None, new.map(|rotated| rotated.with_previous("old")), None, new, new] {
            assert_eq!(run(dir, keys, "ledger", keys).await, None);
        }
        let path = dir.join(ROTATIONS_FILE);
        let edited = format!("\u{feff}{}", text::read_file(&path).unwrap().replace('\n', " \r\n"));
        std::fs::write(path, edited).unwrap();
        assert_eq!(run(dir, None, "ledger", new).await.unwrap(), "--rotated-secrets");
        assert_eq!(run(dir, new, "legder", new).await.unwrap(), "--rotated-keys \"ledger\"");
        for keys in [both, None] {
            assert_eq!(run(dir, keys, "ledger", keys).await, None);
        }
    }
}
