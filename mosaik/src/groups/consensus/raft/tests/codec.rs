//! What travels: round trips, and bytes that nobody sent.

use openraft::EntryPayload;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::cluster::member;
use crate::groups::{
    consensus::raft::{
        append::{decode_append, encode_append},
        fuzzing::{decoders, sample_append, sample_head},
        messages::{SnapshotHeader, WireMembership, decode, encode},
        type_config::{AppendRequest, RaftMembership, entry_id},
    },
    types::ids::MemberId,
};

fn essence(request: &AppendRequest) -> String {
    let contents = request.entries.iter().map(|entry| match &entry.payload {
        EntryPayload::Normal(logged) => format!("{} {:?}", entry.log_id, logged.item.0),
        other => format!("{} {other:?}", entry.log_id),
    });
    let AppendRequest { vote, prev_log_id, leader_commit, .. } = request;
    format!("{vote} {prev_log_id:?} {leader_commit:?} {:?}", contents.collect::<Vec<_>>())
}

#[test]
fn append_round_trips() {
    let request = sample_append();
    let encoded = encode_append(&request);
    let decoded = decode_append(encoded.clone()).unwrap();
    assert_eq!(essence(&decoded), essence(&request));

    // From the beginning of a log, too; and nothing may be missing or follow.
    let first = AppendRequest { prev_log_id: None, entries: Vec::new(), ..sample_append() };
    assert_eq!(essence(&decode_append(encode_append(&first)).unwrap()), essence(&first));
    for len in 0..encoded.len() {
        assert!(decode_append(encoded.slice(..len)).is_err(), "{len}");
    }
    assert!(decode_append([&encoded[..], &[0]].concat().into()).is_err());
}

#[test]
fn snapshot_header_round_trips() {
    let decoded: SnapshotHeader = decode(&encode(&sample_head())).unwrap();
    assert_eq!(decoded, sample_head());
    let meta = decoded.meta().unwrap();
    assert_eq!(meta.last_log_id, Some(entry_id(6, 6)));
    assert_eq!(meta.last_membership.voter_ids().collect::<Vec<_>>(), [MemberId::default()]);
}

#[test]
fn invalid_memberships_are_refused() {
    let of = |voters: Vec<Vec<_>>, members| decode::<WireMembership>(&encode(&(voters, members)));
    let membership = of(vec![vec![member(1)]], vec![member(2)]).unwrap();
    assert!(RaftMembership::try_from(membership).is_err(), "a voter that is no member");
    let membership = of(vec![vec![member(1)]; 17], vec![member(1)]).unwrap();
    assert!(RaftMembership::try_from(membership).is_err(), "too many sets");
    let membership = of(vec![vec![member(1)], vec![]], vec![member(1)]).unwrap();
    assert!(RaftMembership::try_from(membership).is_err(), "a set without a majority");
}

#[test]
fn decoders_do_not_panic_on_arbitrary_bytes() {
    let mut random = StdRng::seed_from_u64(5);
    for decoder in decoders() {
        for round in 0..10_000 {
            let sample = &decoder.samples[round % decoder.samples.len()];
            assert!(decoder.run(sample), "{decoder:?}");
            let mut bytes = sample.clone();
            for _ in 0..random.random_range(1..4) {
                let at = random.random_range(0..bytes.len());
                match random.random_range(0..3) {
                    0 => bytes[at] = random.random(),
                    1 => bytes.truncate(at + 1),
                    _ => bytes.insert(at, random.random()),
                }
            }
            decoder.run(&bytes);
        }
    }
}
