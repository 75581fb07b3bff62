//! The decoders of the messages between workers.

use bytes::Bytes;

use crate::{
    groups::{
        commands::{
            notices::{StatusWithFormats, WorkerNotice},
            requests::{MemberRequest, decode, encode},
            upkeep::UpkeepRequest,
        },
        consensus::{
            formation::{FormationStatus, FoundingQuorum, Message, Stage},
            raft::Timing,
        },
        member::results::{
            Build, CheckpointId, ReplicaDigest, ResultsClaim, ResultsEntry, StateSource,
        },
        replica::{encoding::session_id::SessionId, state::LogPayload},
        types::{
            ids::{IncarnationId, MemberId},
            index::{Index, Term},
        },
    },
    id::Digest,
    test_hooks::decoder::Decoder,
};

pub(crate) fn decoders() -> Vec<Decoder> {
    let incarnation = IncarnationId::new(7, [7; 16]);
    let member = MemberId::default();
    let timing = Timing::default();
    let join = Message::Join { incarnation, member };
    let mark = CheckpointId { index: Index(7), term: Term(7), time_us: 7 };
    let digest = ReplicaDigest { state: Digest::zero(), responses: Some(Digest::zero()) };

    let notices = Decoder::new("groups/word", |bytes| decode::<WorkerNotice>(bytes).is_some())
        .sample(encode(&WorkerNotice::Formation(join)))
        .sample(encode(&WorkerNotice::Digest { incarnation, mark, digest }))
        .sample(encode(&WorkerNotice::Compare { incarnation }))
        .sample(encode(&WorkerNotice::History(Default::default())))
        .sample(encode(&WorkerNotice::Membership(Default::default())))
        .sample(encode(&WorkerNotice::Load { incarnation, nonce: Some(7) }))
        .sample(encode(&WorkerNotice::Unwanted {
            incarnation,
            evict: vec![member],
            blocked: vec![member],
        }))
        .sample(encode(&WorkerNotice::Refused { incarnation, index: Index(7) }))
        .sample(encode(&WorkerNotice::Died {
            lives: [(iroh::SecretKey::from_bytes(&[7; 32]).public(), 7)].into(),
        }));

    let run = Bytes::from_static(&[7; 40]);
    let requests = Decoder::new("groups/request", |bytes| {
        decode::<(IncarnationId, MemberRequest)>(bytes).is_some()
    })
    .sample(encode(&(incarnation, MemberRequest::Restore(run.clone()))))
    .sample(encode(&(incarnation, MemberRequest::Replay(Default::default()))))
    .sample(encode(&(incarnation, MemberRequest::Forward(run))))
    .sample(encode(&(incarnation, MemberRequest::Upkeep(UpkeepRequest::SetFrozen(true)))))
    .sample(encode(&(incarnation, MemberRequest::OpenSession(SessionId(7)))));

    let status = FormationStatus {
        member,
        observer: false,
        reluctant: false,
        stage: Stage::Member,
        incarnation: Some(incarnation),
        leader: Some(member),
        leading: true,
        open: true,
        yielded_to: None,
        index: 7,
        voters: 3,
        timing,
        quorum: Default::default(),
        lineage: Default::default(),
        founding_quorum: FoundingQuorum::Members(11),
        is_restored: false,
        joins_only: false,
    };
    let statuses =
        Decoder::new("groups/status", |bytes| decode::<StatusWithFormats>(bytes).is_some()).sample(
            encode(&StatusWithFormats {
                quorum: Some(crate::groups::Quorum::Strict(5)),
                formation: status,
                formats: None,
                is_restored: true,
                joins_only: true,
                storage: Some(crate::groups::Storage::Disk),
                merged: vec![incarnation],
                has_storage_key: true,
                results: Some(ResultsClaim::default()),
            }),
        );

    let source = Some(StateSource { member, compares_with: None });
    let entries = Decoder::new("groups/results", |bytes| {
        ResultsEntry::of(&LogPayload::results(bytes)).is_some()
    })
    .sample(encode(&ResultsEntry::Agreed(mark, digest)))
    .sample(encode(&ResultsEntry::Lead { number: 7, build: Build::default(), source }));

    vec![notices, requests, statuses, entries]
}
