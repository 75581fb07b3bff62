//! The decoders of bonds: the handshake, messages, headers of requests, heartbeats.

use bytes::Bytes;

use super::{
    handshake::{Claim, Greeting, Hello, Mismatch, read, read_claim},
    heartbeats::{HeartbeatRequest, HeartbeatResponse},
    protocol::{BondMessage, RequestHeader, RequestKind, VERSION},
    samples,
};
use crate::{
    groups::consensus::raft::Heartbeat,
    id::GroupId,
    schema::{
        declaration::{Declarations, TypeReport},
        fuzzing::encoded,
        schema_of,
    },
    test_hooks::decoder::Decoder,
};

fn types() -> Vec<TypeReport> {
    let types = [("key", schema_of::<String>()), ("value", schema_of::<Claim>())];
    Declarations::within(usize::MAX).declare((GroupId::from("a group"), None), None, types).types
}

pub(crate) fn decoders() -> Vec<Decoder> {
    let claim = Claim {
        version: VERSION,
        group: GroupId::from("a group"),
        proof: [7; 32],
        newer_proof: Some([8; 32]),
        rotation_proof: Some(super::handshake::RotationProof {
            original: [9; 32],
            current: "key".into(),
        }),
    };
    let mut claims =
        Decoder::new("groups/claim", |bytes| read_claim(bytes).is_ok()).sample(encoded(&claim));
    // A claim of another version is refused.
    claims.refused = vec![encoded(&(VERSION + 1, "whatever"))];

    let hello = samples::hello();
    let hellos =
        Decoder::new("groups/hello", |bytes| read::<Hello>(bytes).is_ok()).sample(encoded(&hello));
    let greetings = Decoder::new("groups/greeting", |bytes| read::<Greeting>(bytes).is_ok())
        .sample(encoded(&Greeting { proof: [7; 32], hello }));

    let types = Decoder::new("groups/types", |bytes| {
        let mut mismatch = Mismatch::new(Mismatch::SCHEMA, "", "");
        let Ok(theirs) = read::<Vec<TypeReport>>(bytes) else { return false };
        mismatch.explain(&types(), &theirs);
        true
    })
    .sample(encoded(&types()));

    let status = Bytes::from_static(&[9; 5]);
    let messages = Decoder::new("groups/bond", |bytes| read::<BondMessage>(bytes).is_ok())
        .sample(encoded(&BondMessage::Notice(status.clone())))
        .sample(encoded(&BondMessage::Identity { session: 7, observer: true, status }));

    let headers =
        Decoder::new("groups/header", |bytes| read::<RequestHeader>(bytes).is_ok()).sample(
            encoded(&RequestHeader { bond: 7, kind: RequestKind::Snapshot { length: 1 << 30 } }),
        );

    let heartbeats = vec![(u64::MAX, Heartbeat { term: 7, has_quorum: true }); 3];
    let requests =
        Decoder::new("groups/heartbeats", |bytes| read::<HeartbeatRequest>(bytes).is_ok()).sample(
            encoded(&HeartbeatRequest {
                list: 7,
                heartbeats,
                commits: vec![(u64::MAX, 7)],
                sent_ms: Some(7),
            }),
        );
    let responses =
        Decoder::new("groups/heartbeat-answers", |bytes| read::<HeartbeatResponse>(bytes).is_ok())
            .sample(encoded(&HeartbeatResponse {
                count: 3,
                clock_ms: Some(u64::MAX),
                refused: [1, u64::MAX].into(),
            }));

    vec![claims, hellos, greetings, types, messages, headers, requests, responses]
}
