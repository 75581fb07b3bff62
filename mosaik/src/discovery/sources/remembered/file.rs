//! The file `peers` of a data directory.

use std::{
    collections::BTreeSet,
    fmt, io,
    path::{Path, PathBuf},
    str::FromStr,
};

use iroh::EndpointAddr;

use crate::{discovery::NodeTicket, id::GroupId, system::text, util::hex::array_from_hex};

const FILE_NAME: &str = "peers";
/// The most peers that are remembered. Each leads to all others.
pub(super) const MAX_PEERS: usize = 8;
/// The most groups that are remembered: as many as fit into a record.
pub(super) const MAX_GROUPS: usize = 8192;

/// What a node knows of its network at its start. The text has a line `peer TICKET` or `group ID` for
/// each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::discovery) struct PeersFile {
    pub(in crate::discovery) peers: Vec<EndpointAddr>,
    /// The groups that had members that local discovery does not find.
    pub(super) groups: BTreeSet<GroupId>,
}

impl PeersFile {
    pub(in crate::discovery) fn path_in(data_dir: &Path) -> PathBuf {
        data_dir.join(FILE_NAME)
    }

    /// Reads the file. It holds only hints, so a node starts without one that is damaged.
    pub(in crate::discovery) fn read(path: &Path) -> Self {
        text::read_file(path).and_then(|text| text.parse()).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                let path = path.display();
                tracing::warn!(%error, "the peers of the previous run cannot be read from {path}; check the data directory");
            }
            Self::default()
        })
    }
}

impl FromStr for PeersFile {
    type Err = io::Error;

    fn from_str(content: &str) -> io::Result<Self> {
        let mut file = Self::default();
        for line in content.split(['\n', '\r']).map(text::clean).filter(|line| !line.is_empty()) {
            match line.split_once(' ') {
                Some(("peer", ticket)) => {
                    file.peers.push(ticket.parse::<NodeTicket>().map_err(io::Error::other)?.into());
                }
                Some(("group", id)) if array_from_hex::<32>(id.as_bytes()).is_some() => {
                    file.groups.insert(GroupId::from_hex_or_hash(id));
                }
                _ => {
                    return Err(io::Error::other("a line is neither `peer TICKET` nor `group ID`"));
                }
            }
        }

        file.peers.truncate(MAX_PEERS);
        Ok(file)
    }
}

impl fmt::Display for PeersFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for peer in &self.peers {
            writeln!(f, "peer {}", NodeTicket::from(peer.clone()))?;
        }
        self.groups.iter().take(MAX_GROUPS).try_for_each(|group| writeln!(f, "group {group}"))
    }
}

#[cfg(test)]
mod tests {
    use iroh::SecretKey;

    use super::*;

    #[test]
    fn largest_file_is_read_back_as_an_editor_saves_it() {
        let peer = EndpointAddr::new(SecretKey::from_bytes(&[1; 32]).public());
        let file = PeersFile {
            peers: vec![peer.with_ip_addr(([192, 0, 2, 1], 4700).into()); MAX_PEERS],
            groups: (0..MAX_GROUPS).map(|at| GroupId::from_hex_or_hash(&at.to_string())).collect(),
        };

        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE_NAME);
        std::fs::write(&path, format!("\u{feff}{file}").replace('\n', " \r\n")).unwrap();
        assert_eq!(PeersFile::read(&path), file);
    }

    #[test]
    fn damaged_lines_are_refused() {
        for line in ["peer mosaik1abc", "group 12", "\0\0\0x"] {
            assert!(line.parse::<PeersFile>().is_err(), "{line}");
        }
    }
}
