//! The folder of each node in the data directory of a program that joins several networks.
//!
//! The directory itself is the folder of the network that was there first, so that its node keeps its
//! key when networks are added; the file `network.name` records which one that is. The others have folders
//! in `networks/`.

use std::{
    io,
    path::{Path, PathBuf},
};

use super::error::SettingsError;
use crate::{
    id::NetworkId,
    network::Error as NetworkError,
    system::{disk::write_line, text},
};

const OWNER_FILE: &str = "network.name";
const OTHERS: &str = "networks";
/// The number of characters of a network's name that its folder name keeps.
const NAME_MAX: usize = 24;

/// The directory of one node, which keeps its key and its last start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Folder {
    pub(crate) path: PathBuf,
    /// The name to write to the owner file, if the file does not hold it yet.
    owner: Option<String>,
}

impl From<PathBuf> for Folder {
    fn from(path: PathBuf) -> Self {
        Self { path, owner: None }
    }
}

impl Folder {
    /// Records the network that owns the data directory. Its node must hold the directory's lock.
    pub(in crate::runtime) fn keep_owner(&self) -> Result<(), NetworkError> {
        let Some(owner) = &self.owner else { return Ok(()) };
        let path = self.path.join(OWNER_FILE);
        write_line(&path, owner).map_err(|reason| NetworkError::DataDir { path, reason })
    }
}

/// The folders of these networks.
///
/// A directory that has only ever held one network stays with it, even if the network is renamed.
pub(in crate::runtime) fn assign(
    data_dir: &Path,
    networks: &[&str],
) -> Result<Vec<Folder>, SettingsError> {
    let names: Vec<_> = networks.iter().copied().map(folder_name).collect();
    let owner = read_owner(data_dir)?;
    let owned = match &owner {
        Some(owner) if names.len() > 1 || data_dir.join(OTHERS).exists() => {
            names.iter().position(|name| name == owner)
        }
        _ => Some(0),
    };

    let folders = names.into_iter().enumerate().map(|(index, name)| {
        if owned == Some(index) {
            let is_known = owner.as_ref() == Some(&name);
            Folder { path: data_dir.to_owned(), owner: (!is_known).then_some(name) }
        } else {
            Folder::from(data_dir.join(OTHERS).join(name))
        }
    });
    Ok(folders.collect())
}

fn read_owner(data_dir: &Path) -> Result<Option<String>, SettingsError> {
    let path = data_dir.join(OWNER_FILE);
    match crate::system::files::refuse_dangling_link(&path).and_then(|()| text::read_file(&path)) {
        Ok(text) => Ok(Some(text::clean(&text).to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(SettingsError::Owner { path, source }),
    }
}

/// Returns a short hash of the network's name, followed by a form of it that is safe in file names.
fn folder_name(network: &str) -> String {
    let readable = network.chars().take(NAME_MAX).map(|letter| match letter {
        'a'..='z' | '0'..='9' => letter,
        'A'..='Z' => letter.to_ascii_lowercase(),
        _ => '-',
    });
    let digits = NetworkId::from(network).hashed();
    format!("{}-{}", digits.fmt_short(), readable.collect::<String>())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Simulates a run with these networks and returns their folders.
    fn run(data_dir: &Path, networks: &[&str]) -> Vec<PathBuf> {
        let folders = assign(data_dir, networks).unwrap();
        for folder in &folders {
            fs::create_dir_all(&folder.path).unwrap();
            folder.keep_owner().unwrap();
        }
        folders.into_iter().map(|folder| folder.path).collect()
    }

    #[test]
    fn first_network_keeps_the_directory_when_others_are_added_in_whatever_order() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let other = root.join("networks").join(folder_name("other"));
        assert_eq!(run(root, &["first"]), [root]);
        assert_eq!(run(root, &["other", "first"]), [&other, root]);
        assert_eq!(run(root, &["other"]), [&*other]);
        assert_eq!(run(root, &["first", "other"]), [root, &other]);
        assert_eq!(run(root, &["first"]), [root]);
    }

    #[test]
    fn directory_without_an_owner_becomes_that_of_the_network_named_first() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        fs::write(root.join("node.key"), "of a program that joins one network").unwrap();
        let second = root.join("networks").join(folder_name("b"));
        assert_eq!(run(root, &["a", "b"]), [root, &second]);
        assert_eq!(run(root, &["b", "a"]), [&second, root]);
    }

    #[test]
    fn only_network_may_be_renamed() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        assert_eq!(run(root, &["old"]), [root]);
        assert_eq!(run(root, &["new"]), [root]);
        assert_eq!(run(root, &["old", "new"])[1], root);
    }

    #[test]
    fn folder_names_are_stable() {
        assert_eq!(folder_name("a"), "95066d9dce-a");
        assert!(folder_name("../Größe").ends_with("-gr--e"));
        assert_ne!(folder_name("A"), folder_name("a"));
        assert!(folder_name(&"x".repeat(1000)).len() < 40);
    }

    #[test]
    fn unreadable_owner_is_not_taken_for_another_network() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join(OWNER_FILE)).unwrap();
        let error = assign(directory.path(), &["a"]).unwrap_err();
        std::assert_matches!(error, SettingsError::Owner { .. });
    }
}
