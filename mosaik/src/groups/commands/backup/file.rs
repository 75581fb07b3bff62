//! The format of a backup, as `contributing/formats.md` describes it.

use std::{io::ErrorKind, sync::Arc};

use bytes::{Buf, BufMut, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::{
    groups::{
        replica::{
            format::{Format, description::MachineFormat},
            state::LogPayload,
        },
        types::{
            config::MAX_TRANSFER_BYTES,
            error::backup::BackupError,
            index::{Index, Term},
        },
    },
    id::UniqueId,
};

pub(super) const MAGIC: &[u8; 8] = b"mosaikBK";
/// The latest format version of a plain backup.
const VERSION: u32 = 3;
pub(super) const ENCRYPTED_VERSION: u32 = 4;
const HEADER_BYTES: usize = 64;

/// The bytes that are hashed between two yields to the runtime.
const HASHED_AT_ONCE: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BackupFile {
    pub(super) machine: MachineFormat,
    /// Version 3 has it before the body, with the kind of the content.
    pub(super) format: Option<Arc<Format>>,
    pub(super) content: BackupContent,
    pub(super) body: Bytes,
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

impl BackupFile {
    /// Returns the header, the body and the checksum.
    pub(super) async fn encode(&self) -> [Bytes; 3] {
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
        header.put_u64_le((prefix.len() + self.body.len()) as u64);
        header.put_slice(&prefix);
        BackupFrame::encode(header, self.body.clone()).await
    }

    /// Returns the body for [`BackupContent::Log`].
    pub(super) fn encode_log(snapshot: Option<&[u8]>, entries: &[(Term, LogPayload)]) -> Bytes {
        let mut body = Vec::new();
        let entries = entries.iter().map(|(term, entry)| (term.0, &entry.0[..]));
        for (term, part) in [(0, snapshot.unwrap_or_default())].into_iter().chain(entries) {
            body.put_u64_le(term);
            body.put_u64_le(part.len() as u64);
            body.put_slice(part);
        }
        body.into()
    }

    pub(super) fn decode_log(mut body: Bytes) -> Option<(Option<Bytes>, LogEntries)> {
        let (_, snapshot) = take_part(&mut body)?;

        let mut entries = Vec::new();
        while !body.is_empty() {
            let (term, content) = take_part(&mut body)?;
            entries.push((term, LogPayload(content)));
        }
        Some(((!snapshot.is_empty()).then_some(snapshot), entries))
    }

    /// Decodes a frame of a plain backup.
    pub(super) fn decode(frame: BackupFrame) -> Result<Self, BackupError> {
        let found = frame.version();
        let mut fields = &frame.header[MAGIC.len() + 4..];
        let version = fields.get_u32_le();
        let mut schema = [0; 32];
        fields.copy_to_slice(&mut schema);
        let index = Index(fields.get_u64_le());

        let machine = MachineFormat { version, schema: UniqueId::from_bytes(schema) };
        let mut body = frame.body;
        let (kind, format) = if found == VERSION {
            let prefix = take_format(&mut body).filter(|(_, format)| format.machine == machine);
            let (kind, format) = prefix.ok_or(BackupError::Damaged("its types are malformed"))?;
            (u32::from(kind), Some(format))
        } else {
            (found, None)
        };

        let content = if kind == 1 { BackupContent::State(index) } else { BackupContent::Log };
        Ok(Self { machine, format, content, body })
    }
}

/// The header and the body that all versions have. The header ends with the body's length.
#[derive(Debug)]
pub(super) struct BackupFrame {
    pub(super) header: [u8; HEADER_BYTES],
    pub(super) body: Bytes,
}

impl BackupFrame {
    /// Returns the header, the body and the checksum.
    pub(super) async fn encode(header: Vec<u8>, body: Bytes) -> [Bytes; 3] {
        let checksum = checksum(&header, &body).await;
        [header.into(), body, checksum.to_vec().into()]
    }

    pub(super) async fn read(
        mut reader: impl AsyncRead + Unpin,
        limit: u64,
    ) -> Result<Self, BackupError> {
        let header: [u8; HEADER_BYTES] = read_array(&mut reader).await?;
        check_version(&header, ENCRYPTED_VERSION)?;

        let length = (&header[HEADER_BYTES - 8..]).get_u64_le();
        if length > MAX_TRANSFER_BYTES {
            return Err(BackupError::Damaged("it claims more than 2 TiB"));
        }
        check_size(length, limit)?;

        let mut body = Vec::new();
        (&mut reader).take(length).read_to_end(&mut body).await?;
        if read_array(&mut reader).await? != checksum(&header, &body).await {
            return Err(BackupError::Damaged("its checksum is wrong"));
        }
        Ok(Self { header, body: body.into() })
    }

    /// Splits a plain backup without verifying its checksum, since its decryption has proved it whole.
    pub(super) fn of_decrypted(file: Bytes) -> Result<Self, BackupError> {
        let cut_off = || BackupError::Damaged("it is cut off");
        let (header, rest) = file.split_first_chunk().ok_or_else(cut_off)?;
        check_version(header, VERSION)?;

        let (body, _) = rest.split_last_chunk::<{ blake3::OUT_LEN }>().ok_or_else(cut_off)?;
        Ok(Self { header: *header, body: file.slice_ref(body) })
    }

    pub(super) fn version(&self) -> u32 {
        (&self.header[MAGIC.len()..]).get_u32_le()
    }
}

fn check_version(header: &[u8; HEADER_BYTES], supported: u32) -> Result<(), BackupError> {
    let fields = header.strip_prefix(MAGIC);
    match fields.ok_or(BackupError::Damaged("it is not a backup of mosaik"))?.get_u32_le() {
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

/// Takes the snapshot or the next entry from the body of a log.
fn take_part(body: &mut Bytes) -> Option<(Term, Bytes)> {
    let term = body.try_get_u64_le().ok()?;
    let length = body.try_get_u64_le().ok()?;
    let length = usize::try_from(length).ok().filter(|length| *length <= body.len())?;
    Some((Term(term), body.split_to(length)))
}

fn take_format(body: &mut Bytes) -> Option<(u8, Arc<Format>)> {
    let kind = body.try_get_u8().ok().filter(|kind| matches!(*kind, 1 | 2))?;
    let length = body.try_get_u32_le().ok()? as usize;
    let format = Format::decode(body.get(..length)?)?;
    body.advance(length);
    Some((kind, format))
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

    #[test]
    fn log_is_decoded_only_at_the_end_of_an_entry() {
        let entries = vec![(Term(3), LogPayload("entry".into()))];
        for snapshot in [None, Some(Bytes::from("snapshot"))] {
            let body = BackupFile::encode_log(snapshot.as_deref(), &entries);
            let decoded: Vec<_> = (0..=body.len())
                .filter_map(|end| BackupFile::decode_log(body.slice(..end)))
                .collect();
            assert_eq!(decoded, [(snapshot.clone(), Vec::new()), (snapshot, entries.clone())]);
        }
    }

    #[tokio::test]
    async fn any_changed_or_missing_byte_is_refused() {
        let machine = MachineFormat { version: 3, schema: "schema".into() };
        let file = BackupFile {
            format: None,
            machine,
            content: BackupContent::State(Index(9)),
            body: "the state".into(),
        };
        let bytes = file.encode().await.concat();
        let frame = BackupFrame::read(&bytes[..], MAX_TRANSFER_BYTES).await.unwrap();
        assert_eq!(BackupFile::decode(frame).unwrap(), file);
        for at in 0..bytes.len() {
            assert!(matches!(
                BackupFrame::read(&bytes[..at], MAX_TRANSFER_BYTES).await,
                Err(BackupError::Damaged(_))
            ));
            let mut changed = bytes.clone();
            changed[at] ^= 2;
            match BackupFrame::read(&changed[..], MAX_TRANSFER_BYTES).await {
                Err(BackupError::FormatVersion { supported: ENCRYPTED_VERSION, .. }) => {
                    assert!((8..12).contains(&at))
                }
                other => assert!(matches!(other, Err(BackupError::Damaged(_))), "byte {at}"),
            }
        }
    }
}
