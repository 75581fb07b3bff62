//! The format of a backup, as `docs/formats.md` describes it.

use std::io::ErrorKind;

use bytes::{Buf, BufMut, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::BackupError;
use crate::{
    groups::{index::Index, raft::SNAPSHOT_LIMIT, storage::MachineFormat},
    id::UniqueId,
};

const MAGIC: &[u8; 8] = b"mosaikBK";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = 64;
/// The size of the largest backup, in bytes.
pub(crate) const MAX_BACKUP_BYTES: u64 = HEADER_BYTES as u64 + SNAPSHOT_LIMIT + 32;
/// The bytes that are hashed between two yields to the runtime.
const HASHED_AT_ONCE: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BackupFile {
    pub(super) machine: MachineFormat,
    /// The index of the last command in the state.
    pub(super) index: Index,
    /// The machine's own encoding of its state.
    pub(super) state: Bytes,
}

impl BackupFile {
    /// Returns the header, the state and the checksum.
    pub(super) async fn encode(&self) -> [Bytes; 3] {
        let mut header = MAGIC.to_vec();
        header.put_u32_le(VERSION);
        header.put_u32_le(self.machine.version);
        header.put_slice(self.machine.schema.as_bytes());
        header.put_u64_le(self.index.0);
        header.put_u64_le(self.state.len() as u64);
        let checksum = checksum(&header, &self.state).await;
        [header.into(), self.state.clone(), checksum.to_vec().into()]
    }

    pub(super) async fn read(mut reader: impl AsyncRead + Unpin) -> Result<Self, BackupError> {
        let header: [u8; HEADER_BYTES] = read_array(&mut reader).await?;
        let mut fields = header
            .strip_prefix(MAGIC)
            .ok_or(BackupError::Damaged("it is not a backup of mosaik"))?;
        let (found, version, mut schema) = (fields.get_u32_le(), fields.get_u32_le(), [0; 32]);
        if found != VERSION {
            return Err(BackupError::FormatVersion { found, supported: VERSION });
        }
        fields.copy_to_slice(&mut schema);
        let (index, length) = (Index(fields.get_u64_le()), fields.get_u64_le());
        if length > SNAPSHOT_LIMIT {
            return Err(BackupError::Damaged("it claims more than 4 GiB"));
        }
        let mut state = Vec::new();
        (&mut reader).take(length).read_to_end(&mut state).await?;
        if read_array(&mut reader).await? != checksum(&header, &state).await {
            return Err(BackupError::Damaged("its checksum is wrong"));
        }
        let machine = MachineFormat { version, schema: UniqueId::from_bytes(schema) };
        Ok(Self { machine, index, state: state.into() })
    }
}

async fn read_array<const N: usize>(
    mut reader: impl AsyncRead + Unpin,
) -> Result<[u8; N], BackupError> {
    let mut bytes = [0; N];
    match reader.read_exact(&mut bytes).await {
        Ok(_) => Ok(bytes),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
            Err(BackupError::Damaged("it is cut off"))
        }
        Err(error) => Err(error.into()),
    }
}

async fn checksum(header: &[u8], state: &[u8]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(header);
    for chunk in state.chunks(HASHED_AT_ONCE) {
        hasher.update(chunk);
        tokio::task::yield_now().await;
    }
    hasher.finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn any_changed_or_missing_byte_is_refused() {
        let machine = MachineFormat { version: 3, schema: "schema".into() };
        let file = BackupFile { machine, index: Index(9), state: "the state".into() };
        let bytes = file.encode().await.concat();
        assert_eq!(BackupFile::read(&bytes[..]).await.unwrap(), file);
        for at in 0..bytes.len() {
            assert!(matches!(BackupFile::read(&bytes[..at]).await, Err(BackupError::Damaged(_))));
            let mut changed = bytes.clone();
            changed[at] ^= 2;
            match BackupFile::read(&changed[..]).await {
                Err(BackupError::FormatVersion { supported: 1, .. }) => {
                    assert!((8..12).contains(&at))
                }
                other => assert!(matches!(other, Err(BackupError::Damaged(_))), "byte {at}"),
            }
        }
    }
}
