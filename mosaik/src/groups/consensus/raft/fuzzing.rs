//! Fuzz targets for the Raft messages that other members send.

use std::collections::BTreeSet;

use bytes::Bytes;
use openraft::EntryPayload;

use super::{
    append::{decode_append, encode_append},
    messages::{
        Address, RaftRequest, RaftResponse, SnapshotHeader, WireAppendResponse, WireMembership,
        decode, encode,
    },
    type_config::{AppendRequest, Entry, EntryData, RaftMembership, Vote, entry_id},
};
use crate::{
    groups::{
        replica::state::LogPayload,
        types::{
            ids::{IncarnationId, MemberId},
            index::Index,
        },
    },
    test_hooks::decoder::Decoder,
};

pub(crate) fn decoders() -> Vec<Decoder> {
    let appends = Decoder::new("groups/raft/append", |bytes| {
        decode_append(Bytes::copy_from_slice(bytes)).is_ok()
    })
    .sample(encode_append(&sample_append()))
    .sample(encode_append(&AppendRequest { entries: Vec::new(), ..sample_append() }));

    let heartbeat = RaftRequest::Heartbeat { vote: sample_head().vote, has_quorum: true };
    let read = RaftRequest::ReadIndex { vote: sample_head().vote, reader: MemberId::default() };
    let requests = Decoder::new("groups/raft/request", |bytes| {
        decode::<(Address, RaftRequest)>(bytes).is_ok()
    })
    .sample(encode(&(sample_head().address, heartbeat)))
    .sample(encode(&(sample_head().address, read)));

    let answers = Decoder::new("groups/raft/answer", |bytes| decode::<RaftResponse>(bytes).is_ok())
        .sample(encode(&RaftResponse::Heartbeat(WireAppendResponse::Matching(None))))
        .sample(encode(&RaftResponse::Heartbeat(WireAppendResponse::Conflict(
            entry_id(1, 2).into(),
        ))));

    let heads = Decoder::new("groups/raft/snapshot", |bytes| {
        decode::<SnapshotHeader>(bytes).and_then(|head| head.meta()).is_ok()
    })
    .sample(encode(&sample_head()));

    vec![appends, requests, answers, heads]
}

fn membership() -> RaftMembership {
    let all = BTreeSet::from([MemberId::default()]);
    RaftMembership::new(vec![all.clone()], all).unwrap_or_default()
}

/// Returns an append with an entry of each kind.
pub(super) fn sample_append() -> AppendRequest {
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(EntryData::new(LogPayload(Bytes::from_static(&[0; 40])))),
        EntryPayload::Membership(membership()),
        EntryPayload::Normal(EntryData::new(LogPayload(Bytes::from_static(&[1; 13])))),
    ];
    let entries = payloads.into_iter().zip(8..);
    AppendRequest {
        vote: Vote::new_committed(7, MemberId::default()),
        prev_log_id: Some(entry_id(6, 7)),
        entries: entries
            .map(|(payload, index)| Entry { log_id: entry_id(7, index), payload })
            .collect(),
        leader_commit: Some(entry_id(6, 6)),
    }
}

pub(super) fn sample_head() -> SnapshotHeader {
    SnapshotHeader {
        address: Address { incarnation: IncarnationId::new(1, [1; 16]), to: MemberId::default() },
        vote: (&Vote::new_committed(7, MemberId::default())).into(),
        last: Some(entry_id(6, 6).into()),
        membership_at: Some(entry_id(1, 0).into()),
        membership: WireMembership::from(&membership()),
        index: Index(17),
        hash: [3; 32],
        len: 99,
    }
}
