//! The wire format of an append: a header, then the entries.
//!
//! An entry is its term (8 bytes, little-endian), its kind (1 byte), the length of its content (4
//! bytes) and the content. Its index follows from the previous entry. Decoding does not copy:
//! payloads are slices of the message.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::EntryPayload;

use super::{
    errors::RaftServeError,
    log::content_len,
    messages::{AppendHeader, WireMembership, decode, encode},
    type_config::{AppendRequest, Entry, EntryData, RaftMembership, RaftPayload, entry_id},
};
use crate::{
    groups::{replica::state::LogPayload, storage::StoredEntry},
    schema,
};

const ENTRY_HEAD: usize = 8 + 1 + 4;
/// An upper bound on the size of an encoded header.
const MAX_HEAD: usize = 160;

const BLANK: u8 = 0;
const ITEM: u8 = StoredEntry::ITEM;
const MEMBERSHIP: u8 = 2;

pub(super) fn head(request: &AppendRequest) -> AppendHeader {
    AppendHeader {
        vote: (&request.vote).into(),
        previous: request.prev_log_id.map(Into::into),
        committed: request.leader_commit.map(Into::into),
        entries: u32::try_from(request.entries.len()).unwrap_or(u32::MAX),
    }
}

pub(super) fn encode_append(request: &AppendRequest) -> Bytes {
    let sizes = request.entries.iter().map(|entry| ENTRY_HEAD + content_len(entry));
    let mut out = BytesMut::with_capacity(MAX_HEAD + sizes.sum::<usize>());
    out.extend_from_slice(&encode(&head(request)));
    for entry in &request.entries {
        out.put_u64_le(entry.log_id.committed_leader_id().term);
        let (kind, content) = encode_payload(&entry.payload);
        put(&mut out, kind, &content);
    }
    out.freeze()
}

/// Returns the kind and the content of an entry, for the wire and for the disk.
pub(super) fn encode_payload(payload: &RaftPayload) -> (u8, Bytes) {
    match payload {
        EntryPayload::Blank => (BLANK, Bytes::new()),
        EntryPayload::Normal(logged) => {
            assert!(logged.evicted.is_none(), "an entry is loaded before it is sent or stored");
            (ITEM, logged.item.0.clone())
        }
        EntryPayload::Membership(membership) => {
            (MEMBERSHIP, encode(&WireMembership::from(membership)))
        }
    }
}

fn put(out: &mut BytesMut, kind: u8, content: &[u8]) {
    out.put_u8(kind);
    // Larger payloads are refused before they reach the log.
    out.put_u32_le(u32::try_from(content.len()).unwrap_or(u32::MAX));
    out.extend_from_slice(content);
}

pub(super) fn decode_append(mut message: Bytes) -> Result<AppendRequest, RaftServeError> {
    let (head, rest) =
        schema::take::<AppendHeader>(&message).map_err(|_| RaftServeError::Malformed)?;
    message.advance(message.len() - rest.len());

    let ids = [head.previous, head.committed];
    if !ids.into_iter().flatten().all(|id| id.is_possible(&head.vote)) {
        return Err(RaftServeError::Malformed);
    }
    let count = usize::try_from(head.entries).map_err(|_| RaftServeError::Malformed)?;
    if count > message.len() / ENTRY_HEAD {
        return Err(RaftServeError::Malformed);
    }

    let mut entries = Vec::with_capacity(count);
    let mut index = match head.previous {
        Some(previous) => previous.index.checked_add(1),
        None => Some(0),
    };
    // Terms never decrease in a log, and never exceed the sender's term.
    let mut term = head.previous.map_or(0, |previous| previous.term);
    for _ in 0..count {
        let at = index.ok_or(RaftServeError::Malformed)?;
        let entry = take_entry(&mut message, at)?;
        let next = entry.log_id.committed_leader_id().term;
        if next < term {
            return Err(RaftServeError::Malformed);
        }
        term = next;
        entries.push(entry);
        index = at.checked_add(1);
    }

    if term > head.vote.term() || !message.is_empty() {
        return Err(RaftServeError::Malformed);
    }
    Ok(request(&head, entries))
}

fn request(head: &AppendHeader, entries: Vec<Entry>) -> AppendRequest {
    AppendRequest {
        vote: head.vote.into(),
        prev_log_id: head.previous.map(Into::into),
        entries,
        leader_commit: head.committed.map(Into::into),
    }
}

fn take_entry(message: &mut Bytes, index: u64) -> Result<Entry, RaftServeError> {
    if message.len() < ENTRY_HEAD {
        return Err(RaftServeError::Malformed);
    }

    let term = message.get_u64_le();
    let kind = message.get_u8();
    let len = message.get_u32_le();
    let len = usize::try_from(len).map_err(|_| RaftServeError::Malformed)?;
    if len > message.len() {
        return Err(RaftServeError::Malformed);
    }

    Ok(Entry {
        log_id: entry_id(term, index),
        payload: decode_payload(kind, message.split_to(len))?,
    })
}

pub(super) fn decode_payload(kind: u8, content: Bytes) -> Result<RaftPayload, RaftServeError> {
    Ok(match kind {
        BLANK if content.is_empty() => EntryPayload::Blank,
        ITEM => EntryPayload::Normal(EntryData::new(LogPayload(content))),
        MEMBERSHIP => {
            let membership: WireMembership = decode(&content)?;
            EntryPayload::Membership(RaftMembership::try_from(membership)?)
        }
        _ => return Err(RaftServeError::Malformed),
    })
}
