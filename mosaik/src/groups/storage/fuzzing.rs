//! The decoders of the disk format.

use std::path::Path;

use super::{
    StoredChange, StoredEntry, StoredMember,
    change::{StoredMembers, decode_batch},
    names::StoredTypes,
    wal::{
        batch::{BatchRead, MARK, SegmentBytes, header},
        head::WalHead,
    },
};
use crate::{
    groups::replica::format::description::MachineFormat,
    id::{GroupId, PeerId, UniqueId},
    schema::{self, declaration::Declarations},
    test_hooks::decoder::Decoder,
};

pub(super) fn owner() -> PeerId {
    iroh::SecretKey::from_bytes(&[7; 32]).public()
}

pub(crate) fn new_member() -> StoredMember {
    let machine = MachineFormat { version: 7, schema: UniqueId::zero() };
    StoredMember::new(Default::default(), Default::default(), machine)
}

pub(super) fn append(index: u64, bytes: usize) -> StoredChange {
    let content = Vec::from_iter((0..bytes).map(|at| (at as u64 + index) as u8 | 8));
    StoredChange::Append([StoredEntry::from((1, index, StoredEntry::ITEM, content.into()))].into())
}

pub(crate) fn decoders() -> Vec<Decoder> {
    let changes = [
        StoredChange::Member(Box::new(new_member())),
        StoredChange::Start { nonce: 7 },
        append(0, 7),
        StoredChange::Commit { term: 1, index: 0 },
        StoredChange::TruncateAfter(None),
    ];
    let batch = schema::encode(&changes.map(|change| (GroupId::zero(), change)));
    let types = [("value", schema::schema_of::<Vec<String>>())];
    let types = Declarations::within(usize::MAX).declare((GroupId::zero(), None), None, types);

    vec![
        Decoder::new("groups/disk-types", |bytes| schema::decode::<StoredTypes>(bytes).is_ok())
            .sample(schema::encode(&(new_member().machine, types.types)).unwrap_or_default()),
        Decoder::new("groups/disk-batch", |bytes| {
            let Some((changes, _)) = decode_batch(bytes) else { return false };
            StoredMembers::replay(vec![(0, changes)]);
            true
        })
        .sample(batch.unwrap_or_default()),
        Decoder::new("groups/disk-head", |bytes| WalHead::decode(Path::new("head"), bytes).is_ok())
            .sample(WalHead::new(owner()).encode(None)),
        Decoder::new("groups/disk-segment", |bytes| {
            matches!(SegmentBytes { start: 0, bytes }.batch(0), BatchRead::Whole { .. })
        })
        .sample([&header(0, 0, &[7, MARK])[..], &[7, MARK]].concat()),
    ]
}
