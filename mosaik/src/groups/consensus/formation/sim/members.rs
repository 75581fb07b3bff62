//! The hosts as members: their Raft is shown to their formations, and led.

use std::{collections::BTreeSet, time::Duration};

use rand::RngExt;

use super::{
    raft::{Kind, Raft},
    world::{Event, World},
};
use crate::groups::{
    consensus::autopilot::{self, Action, AutopilotView, VotingPreference},
    types::ids::MemberId,
};

impl World {
    pub(super) fn send_view(&mut self, host: usize) {
        let Some(view) = self.rafts[host].as_ref().map(|raft| raft.view(self.now)) else { return };
        if self.hosts[host].last_view.as_ref() != Some(&view) {
            self.hosts[host].last_view = Some(view.clone());
            let at = self.in_order(host, host, Duration::from_millis(30));
            self.push(at, Event::View { host, member: view.member, view });
        }
    }

    pub(super) fn pilot(&mut self, host: usize) {
        let Some(raft) = &self.rafts[host] else { return };
        let leads = raft.is_established();
        if leads && !self.hosts[host].led {
            self.hosts[host].autopilot.begin();
        }
        self.hosts[host].led = leads;
        if !leads || self.rng.random_bool(0.7) {
            return;
        }
        let view = self.view(host, raft);
        if let Some(action) = self.hosts[host].autopilot.plan(&view, self.now) {
            self.note(|| format!("{host}: {action:?}"));
            self.act(host, action);
            if !view.open {
                self.split_soon(0.25);
            }
        }
    }

    pub(super) fn view(&self, host: usize, raft: &Raft) -> AutopilotView {
        let (at, configs, learners) = raft.config();
        let voters: BTreeSet<MemberId> = configs.iter().flatten().copied().collect();
        let mut view = AutopilotView {
            me: raft.member,
            open: raft.replica.is_open(),
            yielded: raft.replica.yielded_to().is_some(),
            joint: configs.len() > 1,
            changing: raft.commit <= at,
            log_end: raft.log.len() as u64,
            joining: self.hosts[host].joining.clone(),
            ..AutopilotView::default()
        };
        for member in voters.iter().chain(&learners).chain(&view.joining) {
            let last_contact = raft.matched.get(member);
            let observer =
                self.hosts.iter().any(|other| member.is_of(&other.peer) && other.observer);
            let state = autopilot::Member {
                matched: last_contact.map(|(len, _)| *len as u64),
                acknowledged: last_contact.map(|(_, at)| self.now.duration_since(*at)),
                preference: if observer {
                    VotingPreference::Observer
                } else {
                    VotingPreference::Normal
                },
                ..autopilot::Member::default()
            };
            view.members.insert(*member, state);
        }
        for (other, it) in self.hosts.iter().enumerate() {
            let pair = (host.min(other), host.max(other));
            if let Some(formation) = &it.formation
                && self.bonds.contains_key(&pair)
                && self.is_reachable(host, other)
            {
                view.alive.insert(it.peer, formation.me());
            }
        }
        view.voters = voters;
        view.learners = learners;
        view
    }

    pub(super) fn act(&mut self, host: usize, action: Action) {
        let Some(raft) = &mut self.rafts[host] else { return };
        let (_, configs, mut learners) = raft.config();
        let old = configs.last().cloned().unwrap_or_default();
        let configs = match action {
            Action::FinishJoint { .. } => vec![old],
            Action::AddLearner { member, .. } => {
                learners.insert(member);
                vec![old]
            }
            Action::RemoveLearners { members, .. } => {
                learners.retain(|learner| !members.contains(learner));
                vec![old]
            }
            Action::SetVoters { voters, retain, .. } => {
                if retain {
                    learners.extend(old.difference(&voters));
                }
                learners.retain(|learner| !voters.contains(learner));
                vec![old, voters]
            }
            Action::Transfer { .. } => return,
        };
        raft.propose(Kind::Config { configs, learners });
        let (_, configs, learners) = raft.config();
        let is_member = |member: &MemberId| {
            learners.contains(member) || configs.iter().any(|voters| voters.contains(member))
        };
        self.hosts[host].joining.retain(|joiner| !is_member(joiner));
    }
}
