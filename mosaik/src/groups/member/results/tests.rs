use iroh::SecretKey;

use super::{digests::KEPT, *};
use crate::{
    groups::types::{
        ids::MemberId,
        index::{Index, Term},
    },
    id::{Digest, PeerId},
};

const OLD: Build = Build { id: 1, version: 0 };
const NEW: Build = Build { id: 2, version: 0 };

fn peer(seed: u8) -> PeerId {
    SecretKey::from_bytes(&[seed; 32]).public()
}

fn member(seed: u8) -> MemberId {
    MemberId::new(&peer(seed), 1)
}

fn digest(state: &str) -> ReplicaDigest {
    ReplicaDigest { state: Digest::from(state), responses: None }
}

fn after(index: u64) -> CheckpointId {
    CheckpointId { index: Index(index), term: Term(1), time_us: 5 }
}

/// Returns a member that has restored the first `index` commands of the old build.
fn resumed(build: Build, index: u64) -> Confirmation {
    let leading = Some(LeadingBuild { number: 1, build: OLD, after: Index(0) });
    let mut state = Confirmation::new(build, Provenance { leading, unconfirmed: None });
    state.on_resumed(Index(index));
    state
}

fn compare(state: &mut Confirmation, own: ReplicaDigest, agreed: ReplicaDigest) {
    let id = after(state.applied().0);
    state.on_own_digest(state.reach(id), own);
    state.on_agreed(id, agreed);
}

/// Returns the claim of a member that has applied 9 commands.
fn claim(build: Build, snapshot: u64) -> ResultsClaim {
    let mut confirmation = resumed(build, snapshot);
    if snapshot < 9 {
        confirmation.on_commands(Index(9));
    }
    ResultsState { confirmation, ..ResultsState::default() }.claim()
}

fn three_voters(own: ResultsClaim, others: &[ResultsClaim]) -> SuccessionView {
    let voter = |(claim, seed): (&ResultsClaim, u8)| VoterResults {
        member: member(seed),
        claim: *claim,
        may_respond: true,
        is_eligible: true,
        is_willing: true,
    };
    SuccessionView {
        own,
        votes: true,
        others: others.iter().zip(1..).map(voter).collect(),
        voters: 3,
    }
}

#[test]
fn divergent_peer_is_reported_once_in_either_order() {
    let [me, a, b] = [1, 2, 3].map(peer);
    let [same, other] = ["same", "other"].map(digest);
    let mut table = DigestTable::default();
    assert_eq!(table.add(me, a, after(1), other), []);
    assert_eq!(table.add(me, me, after(1), same), [a]);
    assert_eq!(table.add(me, b, after(1), same), []);
    assert_eq!(table.add(me, b, after(2), other), []);
    assert_eq!(table.add(me, me, after(2), other), []);
    for index in 3..100 {
        table.add(me, b, after(index), other);
    }
    assert_eq!(table.0.len(), KEPT);
}

#[test]
fn checkpoints_after_the_same_command_are_not_mixed_up() {
    let [me, a] = [1, 2].map(peer);
    let id = |term, time_us| CheckpointId { index: Index(7), term: Term(term), time_us };
    let mut table = DigestTable::default();
    assert_eq!(table.add(me, me, id(1, 10), digest("first")), []);
    // The peer is ahead.
    assert_eq!(table.add(me, a, id(2, 20), digest("second")), []);
    assert_eq!(table.add(me, a, id(1, 20), digest("third")), []);
    assert_eq!(table.add(me, a, id(1, 10), digest("first")), []);
    assert_eq!(table.add(me, me, id(2, 20), digest("second")), []);
}

#[test]
fn majority_decides_and_else_the_leader() {
    let [own, a, b] = ["own", "a", "b"].map(digest);
    assert_eq!(agreed_digest(own, &[Some(a), Some(a)], 3), Some(a));
    assert_eq!(agreed_digest(own, &[Some(a), None], 3), None);
    assert_eq!(agreed_digest(own, &[Some(own), None], 3), Some(own));
    assert_eq!(agreed_digest(own, &[Some(a), Some(b)], 3), Some(own));
    assert_eq!(agreed_digest(own, &[Some(a), Some(a)], 5), Some(own));
}

#[test]
fn other_build_is_confirmed_by_equal_state_and_responses_and_then_its_lead() {
    let mut state = resumed(NEW, 5);
    state.on_commands(Index(9));
    let same = digest("same");
    compare(&mut state, ReplicaDigest { responses: Some(Digest::zero()), ..same }, same);
    assert_eq!(state.exact_until(), Some(Index(5)));
    compare(&mut state, same, same);
    assert_eq!(state.exact_until(), Some(Index(9)));
    assert!(state.on_lead(2, NEW, None, member(0)) && state.is_confirmed());
}

#[test]
fn command_that_slips_through_a_build_change_leaves_the_successor_unconfirmed() {
    let mut state = resumed(NEW, 9);
    state.on_commands(Index(10));
    assert!(!state.on_lead(2, NEW, None, member(0)));
    assert_eq!(state.exact_until(), Some(Index(9)));
}

#[test]
fn difference_survives_a_restart_and_ends_with_a_load() {
    let mut state = resumed(OLD, 5);
    state.on_commands(Index(9));
    compare(&mut state, digest("odd"), digest("agreed"));
    let mut state = Confirmation::new(OLD, state.provenance());
    state.on_resumed(Index(9));
    assert_eq!((state.exact_until(), state.differs_at()), (Some(Index(5)), Some(Index(9))));
    let before_load = state.reach(after(9));
    state.on_installed(Index(9), None, None);
    state.on_own_digest(before_load, digest("odd"));
    state.on_agreed(after(9), digest("agreed"));
    assert!(state.is_confirmed());
}

#[test]
fn raised_version_counts_as_the_leading_build() {
    assert_eq!(claim(Build { version: 1, ..NEW }, 5).exact_until, None);
}

#[test]
fn unconfirmed_leader_prefers_a_confirmed_voter_and_then_the_latest_snapshot() {
    let decide = |others| three_voters(claim(NEW, 5), others).decide();
    let with_confirmed = [claim(NEW, 8), claim(OLD, 0)];
    assert_eq!(decide(&with_confirmed), Succession::Transfer(member(2)));
    let later = [claim(NEW, 8), claim(NEW, 6)];
    assert_eq!(decide(&later), Succession::Transfer(member(1)));
    let earlier = [claim(NEW, 5), claim(NEW, 2)];
    assert_eq!(decide(&earlier), Succession::Recompute);
    assert_eq!(three_voters(claim(NEW, 9), &later).decide(), Succession::Lead);
}

#[test]
fn commands_after_the_snapshots_are_new_only_if_all_voters_have_stopped_in_order() {
    let stopped = ResultsClaim { has_stopped_in_order: true, ..claim(NEW, 5) };
    assert_eq!(three_voters(stopped, &[stopped; 2]).decide(), Succession::Lead);
    assert_eq!(three_voters(stopped, &[stopped]).decide(), Succession::Recompute);
}

#[test]
fn build_challenges_with_a_majority_of_all_voters() {
    assert_eq!(three_voters(claim(OLD, 0), &[claim(NEW, 5)]).challenger(), None);
    let view = three_voters(claim(OLD, 0), &[claim(NEW, 8), claim(NEW, 5)]);
    assert_eq!((view.challenger(), view.successor(NEW)), (Some(NEW), Some(member(1))));
}

#[test]
fn commands_before_the_first_lead_belong_to_its_build() {
    for (build, exact_until) in [(OLD, None), (NEW, Some(Index(0)))] {
        let mut state = Confirmation::new(build, Provenance::default());
        state.on_commands(Index(3));
        state.on_lead(1, OLD, None, member(0));
        assert_eq!(state.exact_until(), exact_until);
    }
}

#[test]
fn restored_state_stays_exact_under_another_digest_function() {
    let mut state = resumed(NEW, 5);
    compare(&mut state, digest("new function"), digest("old function"));
    assert_eq!(state.unconfirmed(), None);
}
