//! The format of a backup, as `mosaik/FORMATS.md` describes it.

use std::{
    io::{self, ErrorKind},
    sync::Arc,
};

use bytes::{Buf, BufMut, Bytes};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::{
    groups::{
        BackupError,
        replica::{
            format::{Format, description::MachineFormat},
            state::LogPayload,
        },
        storage::{ContentReader, EntryContent, Spool},
        types::{
            config::MAX_TRANSFER_BYTES,
            index::{Index, Term},
        },
    },
    id::UniqueId,
    util::blob::{BlobReader, BlobSlice, ByteStream, Concatenation},
};

pub(super) const MAGIC: &[u8; 8] = b"mosaikBK";
/// Precedes the backup of one group of a family, so that it is not taken for a whole state.
pub(crate) const PART_MAGIC: &[u8; 8] = b"mosaikPT";
/// The latest format version of a plain backup.
const VERSION: u32 = 3;
pub(super) const ENCRYPTED_VERSION: u32 = 4;
const HEADER_BYTES: usize = 64;

/// The bytes that are hashed between two yields to the runtime.
const HASHED_AT_ONCE: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct BackupFile<Body = Concatenation> {
    pub(super) machine: MachineFormat,
    /// Version 3 has it before the body, with the kind of the content.
    pub(super) format: Option<Arc<Format>>,
    pub(super) content: BackupContent,
    pub(super) body: Body,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BackupContent {
    /// As in version 1: the machine's own encoding of its state, after the command of this index.
    State(Index),
    /// As in version 2: a snapshot and the entries after it. It comes from a program without the
    /// machine's code, or from a group with keys of calls, timers or deadlines, which need the snapshot.
    Log,
}

type LogEntries = Vec<(Term, LogPayload)>;

impl BackupFile<ByteStream> {
    pub(super) fn encode(self) -> ByteStream {
        let (kind, index) = match self.content {
            BackupContent::State(index) => (1, index),
            BackupContent::Log => (2, Index::zero()),
        };
        let prefix = match &self.format {
            Some(format) if !format.parts.is_empty() => {
                let format = format.encode();
                [&[kind][..], &(format.len() as u32).to_le_bytes(), &format].concat()
            }
            _ => Vec::new(),
        };

        let mut header = MAGIC.to_vec();
        header.put_u32_le(if prefix.is_empty() { kind.into() } else { VERSION });
        header.put_u32_le(self.machine.version);
        header.put_slice(self.machine.schema.as_bytes());
        header.put_u64_le(index.0);
        header.put_u64_le((prefix.len() + self.body.len) as u64);
        header.put_slice(&prefix);
        BackupFrame::encode(header, self.body)
    }
}

impl BackupFile {
    /// Returns the body for [`BackupContent::Log`]. Polling it blocks if entries are evicted.
    pub(super) fn encode_log(
        snapshot: ByteStream,
        entries: Vec<(Term, EntryContent)>,
    ) -> ByteStream {
        let head = |term: Term, len: usize| [term.0, len as u64].map(u64::to_le_bytes).concat();
        let len = entries.iter().map(|(_, content)| 2 * size_of::<u64>() + content.len()).sum();

        let mut reader = ContentReader::default();
        let parts = entries.into_iter().flat_map(move |(term, content)| {
            let bytes = reader.read(&content).map_err(io::Error::other);
            [Ok(head(term, content.len()).into()), bytes]
        });
        let entries = ByteStream { len, parts: stream::iter(parts).boxed() };
        ByteStream::from(head(Term(0), snapshot.len)).chain(snapshot).chain(entries)
    }

    /// Returns the snapshot, which may be empty, and the entries. It may block.
    pub(super) fn decode_log(
        body: BlobSlice<'_>,
    ) -> Result<(BlobSlice<'_>, LogEntries), BackupError> {
        let malformed = || BackupError::Damaged("its log is malformed");
        let after_term = body.split_at(size_of::<u64>()).1;
        let (snapshot, rest) = after_term.split_section()?.ok_or_else(malformed)?;

        let mut reader = BlobReader::new(rest);
        let mut entries = Vec::new();
        while !reader.is_empty() {
            let mut head = reader.take(2 * size_of::<u64>())?.ok_or_else(malformed)?;
            let term = Term(head.get_u64_le());
            let length = usize::try_from(head.get_u64_le()).map_err(|_| malformed())?;
            let content = reader.take(length)?.ok_or_else(malformed)?;
            entries.push((term, LogPayload(Bytes::copy_from_slice(content))));
        }
        Ok((snapshot, entries))
    }

    /// Decodes a frame of a plain backup. It may block.
    pub(super) fn decode(frame: BackupFrame) -> Result<Self, BackupError> {
        let found = frame.version();
        let mut fields = &frame.header[MAGIC.len() + 4..];
        let version = fields.get_u32_le();
        let mut schema = [0; 32];
        fields.copy_to_slice(&mut schema);
        let index = Index(fields.get_u64_le());

        let machine = MachineFormat { version, schema: UniqueId::from_bytes(schema) };
        let mut reader = BlobReader::new(frame.body.slice());
        let (kind, format) = if found == VERSION {
            let prefix = take_format(&mut reader)?.filter(|(_, format)| format.machine == machine);
            let (kind, format) = prefix.ok_or(BackupError::Damaged("its types are malformed"))?;
            (u32::from(kind), Some(format))
        } else {
            (found, None)
        };

        let range = frame.body.len() - reader.len()..frame.body.len();
        let body = frame.body.into_range(range);
        let content = if kind == 1 { BackupContent::State(index) } else { BackupContent::Log };
        Ok(Self { machine, format, content, body })
    }
}

/// The header and the body that all versions have. The header ends with the body's length.
#[derive(Debug)]
pub(super) struct BackupFrame {
    pub(super) header: [u8; HEADER_BYTES],
    pub(super) body: Concatenation,
}

impl BackupFrame {
    /// Returns the header, the body and the checksum.
    pub(super) fn encode(header: Vec<u8>, body: ByteStream) -> ByteStream {
        let file = ByteStream::from(header).chain(body);
        let len = file.len + blake3::OUT_LEN;

        let start = Some((file.in_chunks(HASHED_AT_ONCE), Box::new(blake3::Hasher::new())));
        let parts = stream::try_unfold(start, |state| async move {
            let Some((mut chunks, mut hasher)) = state else { return Ok(None) };
            let Some(chunk) = chunks.try_next().await? else {
                return Ok(Some((Bytes::copy_from_slice(hasher.finalize().as_bytes()), None)));
            };
            hasher.update(&chunk);
            tokio::task::yield_now().await;
            Ok(Some((chunk, Some((chunks, hasher)))))
        });
        ByteStream { len, parts: parts.boxed() }
    }

    pub(super) async fn read(
        mut reader: impl AsyncRead + Unpin,
        limit: u64,
        mut body: Spool,
    ) -> Result<Self, BackupError> {
        let header: [u8; HEADER_BYTES] = read_array(&mut reader).await?;
        check_version(&header, ENCRYPTED_VERSION)?;

        let length = (&header[HEADER_BYTES - 8..]).get_u64_le();
        if length > MAX_TRANSFER_BYTES {
            return Err(BackupError::Damaged("it claims more than 2 TiB"));
        }
        check_size(length, limit)?;

        let mut hasher = Box::new(blake3::Hasher::new());
        hasher.update(&header);
        let mut content = (&mut reader).take(length);
        let mut chunk = Vec::with_capacity(HASHED_AT_ONCE.min(length as usize + 1));
        while content.read_buf(&mut chunk).await? > 0 {
            hasher.update(&chunk);
            body.write(&chunk).await.map_err(io::Error::other)?;
            chunk.clear();
            tokio::task::yield_now().await;
        }

        if read_array(&mut reader).await? != *hasher.finalize().as_bytes() {
            return Err(BackupError::Damaged("its checksum is wrong"));
        }
        Ok(Self { header, body: body.finish().await.map_err(io::Error::other)?.into() })
    }

    /// Splits a plain backup without verifying its checksum, since its decryption has proved it whole. It may
    /// block.
    pub(super) fn of_decrypted(file: Concatenation) -> Result<Self, BackupError> {
        let cut_off = || BackupError::Damaged("it is cut off");
        let header = file.slice().range(0..HEADER_BYTES).to_cow()?;
        let header = *header.first_chunk().ok_or_else(cut_off)?;
        check_version(&header, VERSION)?;

        let end = file.len().checked_sub(blake3::OUT_LEN).filter(|end| *end >= HEADER_BYTES);
        Ok(Self { header, body: file.into_range(HEADER_BYTES..end.ok_or_else(cut_off)?) })
    }

    pub(super) fn version(&self) -> u32 {
        (&self.header[MAGIC.len()..]).get_u32_le()
    }
}

/// Fails unless a file that begins so is the backup of a whole group.
pub(crate) fn check_magic(start: &[u8]) -> Result<(), BackupError> {
    match start.first_chunk() {
        Some(MAGIC) => Ok(()),
        Some(PART_MAGIC) => Err(BackupError::Damaged(
            "it is one part of a larger backup; restore its whole directory",
        )),
        _ => Err(BackupError::Damaged("it is not a backup of mosaik")),
    }
}

fn check_version(header: &[u8; HEADER_BYTES], supported: u32) -> Result<(), BackupError> {
    check_magic(header)?;
    match (&header[MAGIC.len()..]).get_u32_le() {
        found if (1..=supported).contains(&found) => Ok(()),
        found => Err(BackupError::FormatVersion { found, supported }),
    }
}

pub(super) fn check_size(bytes: u64, limit: u64) -> Result<(), BackupError> {
    if bytes > limit {
        return Err(BackupError::State(format!(
            "the backup has {bytes} bytes, and this member takes {limit}; raise `state_limit`"
        )));
    }
    Ok(())
}

/// Returns the kind of the content and the format, or `None` if they are malformed.
fn take_format(body: &mut BlobReader<'_>) -> io::Result<Option<(u8, Arc<Format>)>> {
    let Some(&[kind @ (1 | 2), a, b, c, d]) = body.take(5)? else { return Ok(None) };
    let format = body.take(u32::from_le_bytes([a, b, c, d]) as usize)?.and_then(Format::decode);
    Ok(format.map(|format| (kind, format)))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::storage::SpoolPurpose;

    #[tokio::test]
    async fn log_is_decoded_only_at_the_end_of_an_entry() {
        let entries = vec![(Term(3), LogPayload("entry".into()))];
        for snapshot in [&b""[..], b"snapshot"] {
            let stored = vec![(Term(3), EntryContent::Kept("entry".into()))];
            let body = BackupFile::encode_log(snapshot.to_vec().into(), stored).concat().await;
            let decoded: Vec<_> = (0..=body.len())
                .filter_map(|end| BackupFile::decode_log(body[..end].into()).ok())
                .map(|(snapshot, entries)| (snapshot.to_cow().unwrap(), entries))
                .collect();
            assert_eq!(
                decoded,
                [(snapshot.into(), Vec::new()), (snapshot.into(), entries.clone())]
            );
        }
    }

    async fn read(bytes: &[u8]) -> Result<BackupFrame, BackupError> {
        BackupFrame::read(bytes, MAX_TRANSFER_BYTES, Spool::new(None, SpoolPurpose::Scratch)).await
    }

    #[tokio::test]
    async fn any_changed_or_missing_byte_is_refused() {
        let machine = MachineFormat { version: 3, schema: "schema".into() };
        let content = BackupContent::State(Index(9));
        let body = ByteStream::from(b"the state".to_vec());
        let bytes = BackupFile { format: None, machine, content, body }.encode().concat().await;

        let file = BackupFile::decode(read(&bytes).await.unwrap()).unwrap();
        assert_eq!((file.machine, &file.format, file.content), (machine, &None, content));
        assert_eq!(file.body.slice().to_cow().unwrap(), &b"the state"[..]);

        for at in 0..bytes.len() {
            std::assert_matches!(read(&bytes[..at]).await, Err(BackupError::Damaged(_)));
            let mut changed = bytes.to_vec();
            changed[at] ^= 2;
            match read(&changed).await {
                Err(BackupError::FormatVersion { supported: ENCRYPTED_VERSION, .. }) => {
                    assert!((8..12).contains(&at))
                }
                other => std::assert_matches!(other, Err(BackupError::Damaged(_)), "byte {at}"),
            }
        }
    }
}
