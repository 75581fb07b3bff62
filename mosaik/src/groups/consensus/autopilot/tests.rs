use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use iroh::SecretKey;
use tokio::time::Instant;

use super::{Action, Autopilot, AutopilotView, Member, Reason, Settings, VotingPreference};
use crate::groups::types::ids::MemberId;

fn member(number: u8, session: u64) -> MemberId {
    MemberId::new(&SecretKey::from_bytes(&[number; 32]).public(), session)
}

fn well() -> Member {
    let acknowledged = Some(Duration::from_millis(100));
    Member { matched: Some(100), acknowledged, ..Member::default() }
}

/// So many voters, the first of them the leader, and learners after them; all well.
fn group(voters: u8, learners: u8) -> AutopilotView {
    let voter = |number| member(number, 1);
    let mut view =
        AutopilotView { me: voter(1), open: true, log_end: 100, ..AutopilotView::default() };
    view.voters = (1..=voters).map(voter).collect();
    view.learners = (voters + 1..=voters + learners).map(voter).collect();
    for it in view.voters.union(&view.learners) {
        view.members.insert(*it, well());
    }
    view
}

fn pilot(strict: Option<usize>) -> Autopilot {
    Autopilot::new(Settings::new(strict, 5))
}

fn edit(view: &mut AutopilotView, number: u8, f: impl FnOnce(&mut Member)) {
    f(view.members.entry(member(number, 1)).or_default());
}

/// Returns the action after the view has stayed the same for `span`.
fn after(pilot: &mut Autopilot, view: &AutopilotView, span: Duration) -> Option<Action> {
    let now = Instant::now();
    // Only what is seen counts, from when it is first seen.
    let calm = AutopilotView { changing: true, ..view.clone() };
    assert!(pilot.plan(&calm, now).is_none());
    pilot.plan(view, now + span)
}

const SOON: Duration = Duration::from_millis(500);
const LATER: Duration = Duration::from_secs(11);

fn voters(action: Option<Action>) -> (BTreeSet<MemberId>, Reason) {
    match action {
        Some(Action::SetVoters { voters, reason, .. }) => (voters, reason),
        other => panic!("{other:?}"),
    }
}

#[test]
fn stable_learners_are_promoted_to_an_odd_voter_count() {
    let mut view = group(1, 2);
    assert_eq!(after(&mut pilot(None), &view, SOON), None);
    let (three, reason) = voters(after(&mut pilot(None), &view, LATER));
    assert_eq!((three.len(), reason), (3, Reason::Stable));
    edit(&mut view, 3, |member| member.matched = Some(1));
    assert_eq!(voters(after(&mut pilot(None), &view, LATER)).0.len(), 2);
    assert_eq!(after(&mut pilot(None), &group(3, 1), LATER), None);
    assert_eq!(voters(after(&mut pilot(None), &group(3, 3), LATER)).0.len(), 5);
    let mut reader = group(1, 1);
    edit(&mut reader, 2, |member| member.preference = VotingPreference::Observer);
    assert_eq!(after(&mut pilot(None), &reader, LATER), None);
}

#[test]
fn a_silent_voter_is_removed_only_if_the_rest_is_a_quorum() {
    let silent = |member: &mut Member| member.acknowledged = Some(Duration::from_secs(60));
    let mut view = group(3, 0);
    edit(&mut view, 3, silent);
    assert_eq!(after(&mut pilot(None), &view, SOON), None, "it may be about to answer");
    let (two, reason) = voters(after(&mut pilot(None), &view, LATER));
    assert_eq!((two.len(), reason), (2, Reason::Silent));
    edit(&mut view, 2, silent);
    assert_eq!(after(&mut pilot(None), &view, LATER), None);
    let mut disk = Autopilot::new(Settings {
        replace_after: Some(Duration::from_secs(3_600)),
        ..Settings::new(None, 5)
    });
    let mut view = group(3, 0);
    edit(&mut view, 3, |member| member.acknowledged = Some(Duration::from_secs(7_200)));
    assert_eq!(after(&mut disk, &view, Duration::from_secs(7_200)), None);
}

#[test]
fn leaving_voter_goes_with_the_silent_one_that_it_has_waited_for() {
    let mut view = group(3, 0);
    edit(&mut view, 2, |member| member.leaving = true);
    edit(&mut view, 3, |member| member.acknowledged = Some(Duration::from_secs(60)));
    assert_eq!(after(&mut pilot(None), &view, SOON), None);
    let alone = BTreeSet::from([member(1, 1)]);
    assert_eq!(voters(after(&mut pilot(None), &view, LATER)), (alone, Reason::Silent));
    assert_eq!(after(&mut pilot(Some(3)), &view, LATER), None);
}

#[test]
fn strict_never_goes_below_n_and_defers_the_removal() {
    let mut view = group(3, 0);
    edit(&mut view, 3, |member| member.evict = true);
    let mut strict = pilot(Some(3));
    assert_eq!(after(&mut strict, &view, LATER), None);
    assert_eq!(strict.deferred_removals(), &BTreeMap::from([(member(3, 1), Reason::Evicted)]));
    assert!(!strict.is_needed(&member(3, 1)));
    // A change under way says nothing else about it.
    assert!(strict.plan(&AutopilotView { changing: true, ..view }, Instant::now()).is_none());
    assert_eq!(strict.deferred_removals().len(), 1);
    let mut view = group(3, 1);
    edit(&mut view, 3, |member| member.evict = true);
    let (three, reason) = voters(after(&mut strict, &view, SOON));
    assert_eq!((three.len(), reason), (3, Reason::Evicted));
    assert!(!three.contains(&member(3, 1)));
}

#[test]
fn a_peer_with_another_session_is_replaced_at_once() {
    let mut view = group(3, 1);
    view.alive.insert(SecretKey::from_bytes(&[3; 32]).public(), member(3, 2));
    let (three, reason) = voters(after(&mut pilot(None), &view, SOON));
    assert_eq!(reason, Reason::Restarted);
    assert_eq!(three, BTreeSet::from([1, 2, 4].map(|number| member(number, 1))));
}

#[test]
fn of_four_voters_one_becomes_a_learner() {
    let (three, reason) = voters(after(&mut pilot(None), &group(4, 0), LATER));
    assert_eq!((three.len(), reason), (3, Reason::Even));
    assert!(three.contains(&member(1, 1)), "not the leader");
}

#[test]
fn leaving_leader_transfers_and_promotes_a_successor_if_needed() {
    let mut view = group(3, 0);
    edit(&mut view, 1, |member| member.leaving = true);
    let action = after(&mut pilot(None), &view, SOON);
    std::assert_matches!(action, Some(Action::Transfer { reason: Reason::Leaving, .. }));
    let mut view = group(1, 1);
    edit(&mut view, 1, |member| member.leaving = true);
    assert_eq!(voters(after(&mut pilot(None), &view, SOON)).0.len(), 2);
}

#[test]
fn a_joint_configuration_is_finished_once_it_is_committed() {
    let mut view = AutopilotView { joint: true, ..group(1, 2) };
    let finish = Some(Action::FinishJoint { reason: Reason::Unfinished });
    assert_eq!(after(&mut pilot(None), &view, LATER), finish);
    view.changing = true;
    assert_eq!(after(&mut pilot(None), &view, LATER), None);
}

#[test]
fn a_founding_promotes_without_delay_once_there_are_enough_learners() {
    let plan = |learners| {
        after(
            &mut pilot(Some(3)),
            &AutopilotView { open: false, ..group(1, learners) },
            Duration::ZERO,
        )
    };
    assert_eq!(plan(1), None);
    std::assert_matches!(plan(2), Some(Action::SetVoters { voters, .. }) if voters.len() == 3);
}

#[test]
fn a_learner_that_may_lack_the_opening_does_not_vote() {
    let mut view = group(1, 1);
    assert!(after(&mut pilot(None), &view, LATER).is_some());
    edit(&mut view, 2, |member| member.matched = Some(99));
    assert_eq!(after(&mut pilot(None), &view, LATER), None);
}

#[test]
fn evicted_peer_needs_longer_stabilization() {
    let mut pilot = pilot(None);
    let mut view = group(1, 1);
    edit(&mut view, 2, |member| member.acknowledged = Some(Duration::from_secs(60)));
    let action = after(&mut pilot, &view, LATER);
    std::assert_matches!(action, Some(Action::RemoveLearners { reason: Reason::Silent, .. }));
    let view = group(1, 1);
    pilot.begin();
    assert_eq!(after(&mut pilot, &view, Duration::from_secs(3)), None, "not after two seconds");
    pilot.begin();
    assert_eq!(voters(after(&mut pilot, &view, Duration::from_secs(5))).1, Reason::Stable);
}

#[test]
fn member_removed_before_replication_keeps_normal_stabilization() {
    let mut pilot = pilot(None);
    let mut view = group(1, 1);
    edit(&mut view, 2, |member| (member.matched, member.acknowledged) = (None, None));
    let action = after(&mut pilot, &view, LATER);
    std::assert_matches!(action, Some(Action::RemoveLearners { reason: Reason::Silent, .. }));
    pilot.begin();
    let promoted = after(&mut pilot, &group(1, 1), Duration::from_secs(3));
    assert_eq!(voters(promoted).1, Reason::Stable);
}

#[test]
fn a_group_of_one_needs_no_ticks() {
    assert!(!Autopilot::wants_ticks(&group(1, 0)) && Autopilot::wants_ticks(&group(1, 1)));
}

#[test]
fn voter_needed_for_quorum_is_no_deferred_removal() {
    let mut view = group(3, 0);
    edit(&mut view, 2, |member| member.acknowledged = Some(Duration::from_secs(5)));
    edit(&mut view, 3, |member| member.evict = true);
    for strict in [Some(3), None] {
        let mut pilot = pilot(strict);
        assert_eq!(after(&mut pilot, &view, SOON), None);
        assert!(pilot.deferred_removals().is_empty() && pilot.is_needed(&member(3, 1)));
    }
}

#[test]
fn manually_evicted_peer_needs_longer_stabilization() {
    let mut pilot = pilot(None);
    let mut view = group(1, 1);
    edit(&mut view, 2, |member| member.evict = true);
    let action = after(&mut pilot, &view, SOON);
    std::assert_matches!(action, Some(Action::RemoveLearners { reason: Reason::Evicted, .. }));
    // It comes back as another member.
    let back = member(2, 2);
    let mut view = group(1, 0);
    view.learners.insert(back);
    view.members.insert(back, well());
    pilot.begin();
    assert_eq!(after(&mut pilot, &view, Duration::from_secs(3)), None, "not after two seconds");
    pilot.begin();
    assert_eq!(voters(after(&mut pilot, &view, Duration::from_secs(5))).1, Reason::Stable);
}

#[test]
fn leader_due_for_removal_defers_no_removals() {
    let mut view = group(3, 0);
    for number in [1, 3] {
        edit(&mut view, number, |member| member.expired = true);
    }
    let mut pilot = pilot(Some(3));
    let action = after(&mut pilot, &view, SOON);
    let to = member(2, 1);
    assert_eq!(action, Some(Action::Transfer { to, reason: Reason::TicketExpired }));
    assert!(pilot.deferred_removals().is_empty());
}

#[test]
fn observers_and_other_members_have_separate_limits() {
    let (observer, writer) = (member(254, 1), member(255, 1));
    let admitted = |writers: u8, observers: u8, is_bonded: bool| {
        let mut view = group(5, writers + observers - 5);
        for number in (writers + 1..=writers + observers).chain([254]) {
            edit(&mut view, number, |member| member.preference = VotingPreference::Observer);
        }
        let bonded = view.learners.iter().map(|learner| (learner.peer().unwrap(), *learner));
        view.alive = if is_bonded { bonded.collect() } else { Default::default() };
        view.joining = BTreeSet::from([observer, writer]);
        match after(&mut pilot(None), &view, SOON) {
            Some(Action::AddLearner { member, .. }) => Some(member),
            _ => None,
        }
    };
    assert_eq!(admitted(5, 1, true), Some(writer), "observers wait for the others");
    assert_eq!(admitted(5, 192, true), Some(writer));
    assert_eq!(admitted(64, 100, true), Some(observer));
    assert_eq!(admitted(64, 0, false), Some(writer), "learners without a bond may be observers");
}

/// Five voters and some learners, whose failure domains are these letters.
fn in_domains(domains: &str) -> AutopilotView {
    let mut view = group(5, domains.len() as u8 - 5);
    for (number, domain) in (1..).zip(domains.bytes()) {
        edit(&mut view, number, |member| {
            member.domain = Some(crate::id::UniqueId::hash(&[domain]))
        });
    }
    view
}

#[test]
fn votes_spread_over_domains_and_the_leader_keeps_its_own() {
    let mut view = in_domains("aaaaabbcc");
    let all = &view.voters | &view.learners;
    assert_eq!(after(&mut pilot(Some(3)), &view, SOON), None);
    for _ in 0..3 {
        assert!(!pilot(Some(3)).is_stable(&view, Instant::now()));
        view.voters = voters(after(&mut pilot(Some(3)), &view, LATER)).0;
        view.learners = &all - &view.voters;
        assert!(view.voters.len() == 5 && view.voters.contains(&view.me));
    }
    assert_eq!(after(&mut pilot(Some(3)), &view, LATER), None);
    assert!(pilot(Some(3)).is_stable(&view, Instant::now()));
}

#[test]
fn votes_stay_while_a_member_lags_or_names_no_domain() {
    let changes: [fn(&mut Member); 2] =
        [|member| member.domain = None, |member| member.matched = Some(1)];
    for change in changes {
        let mut view = in_domains("aaabbcc");
        edit(&mut view, 4, change);
        assert_eq!(after(&mut pilot(Some(3)), &view, LATER), None);
    }
}

#[test]
fn leadership_goes_to_a_bonded_voter() {
    for to in [member(2, 1), member(3, 1)] {
        let mut view = group(3, 0);
        edit(&mut view, 1, |member| member.leaving = true);
        view.alive.insert(to.peer().unwrap(), to);
        assert_eq!(
            after(&mut pilot(Some(3)), &view, SOON),
            Some(Action::Transfer { to, reason: Reason::Leaving })
        );
    }
}
