//! Starts and stops hosts, and carries out the effects of their formations.

use std::collections::BTreeSet;

use rand::RngExt;
use tokio::time::Instant;

use super::{
    clients::SimClient,
    handover::PendingHandover,
    raft::{Kind, Raft},
    world::{Event, World},
};
use crate::{
    groups::{
        consensus::{
            autopilot::{Autopilot, Settings},
            formation::{
                Config, DiscardReason, Effect, Formation, FormationEvent, FormationProposal,
                FormationView, Input, LogRetention,
            },
        },
        replica::state::{Control, FrozenReplica, LogPayload},
        types::ids::{IncarnationId, MemberId},
    },
    id::PeerId,
};

pub(super) struct Host {
    pub(super) peer: PeerId,
    pub(super) observer: bool,
    /// Counts restarts and renewals: what was meant for the one before is not delivered.
    pub(super) life: u64,
    pub(super) formation: Option<Formation>,
    pub(super) autopilot: Autopilot,
    pub(super) led: bool,
    pub(super) joining: BTreeSet<MemberId>,
    pub(super) last_view: Option<FormationView>,
    pub(super) tick: Option<Instant>,
    pub(super) sessions: u64,
    /// For good.
    pub(super) is_dead: bool,
    pub(super) client: SimClient,
    pub(super) retained: Option<(IncarnationId, FrozenReplica)>,
    /// The commands at the end of the retained log that are not known to be committed.
    pub(super) uncommitted: u64,
    /// True if the host retains its log because of a yield.
    pub(super) has_yielded: bool,
    pub(super) handover: Option<PendingHandover>,
    /// The log on disk that a restart resumes, if it is not that of the running Raft.
    pub(super) stored: Option<Raft>,
}

impl World {
    pub(super) fn input(&mut self, host: usize, input: Input) {
        let now = self.now;
        let Some(formation) = &mut self.hosts[host].formation else { return };
        let leader = self.rafts[host].as_ref().filter(|raft| raft.leading);
        formation.set_history(leader.map(|raft| raft.replica.summary()));
        let effects = formation.on(input, now);
        let wake = formation.next_wakeup();
        if let Some(at) = wake {
            assert!(at > now, "a formation never spins");
            if self.hosts[host].tick != Some(at) {
                self.hosts[host].tick = Some(at);
                self.push(at, Event::Tick { host });
            }
        } else {
            self.hosts[host].tick = None;
        }
        for effect in effects {
            self.carry_out(host, effect);
        }
    }

    pub(super) fn me(&self, host: usize) -> MemberId {
        self.hosts[host].formation.as_ref().map(Formation::me).unwrap_or_default()
    }

    pub(super) fn carry_out(&mut self, host: usize, effect: Effect) {
        if !matches!(effect, Effect::Broadcast(_)) {
            self.note(|| format!("{host}: {effect:?}"));
        }
        match effect {
            Effect::Send { to, message } => self.send(host, to, message),
            Effect::Broadcast(status) => {
                for other in 0..self.hosts.len() {
                    self.send_status(host, other, (*status).clone());
                }
            }
            Effect::Start { incarnation, is_founder, .. } => {
                let member = self.me(host);
                self.strike_soon(&[host]);
                let at = self.soon(60);
                self.push(
                    at,
                    Event::Start { host, member, incarnation, is_founder, snapshot: None },
                );
            }
            Effect::Reform { incarnation, .. } => {
                let (parent, state) =
                    self.hosts[host].retained.as_ref().expect("a log is retained");
                let bytes = state.encode_reformed(*parent, self.time_us()).unwrap().to_bytes();
                let snapshot = Some(Kind::Snapshot(bytes, state.applied().index()));
                let is_online =
                    |raft: &Raft| raft.incarnation == *parent && raft.leading && raft.is_online();
                self.oracle.live_parents += u64::from(self.rafts.iter().flatten().any(is_online));
                self.oracle.vanished_winners += u64::from(self.hosts[host].has_yielded);
                self.oracle.reformings += 1;
                self.strike_soon(&[host]);
                let at = self.soon(60);
                let member = self.me(host);
                self.push(
                    at,
                    Event::Start { host, member, incarnation, is_founder: true, snapshot },
                );
            }
            Effect::HandOver { leader, incarnation: to, has_lost } => {
                let leader = self.hosts.iter().position(|other| other.peer == leader).unwrap();
                self.hosts[host].handover =
                    Some(PendingHandover { leader, to, has_lost, batches: None, waited: 0 });
                self.strike_soon(&[host, leader]);
            }
            Effect::Release => (self.hosts[host].retained, self.hosts[host].stored) = (None, None),
            Effect::Discard { incarnation, retain, reason } => {
                self.hosts[host].has_yielded = matches!(reason, DiscardReason::Yielded { .. });
                self.stop_raft(host, retain);
                let at = self.soon(200);
                let life = self.hosts[host].life;
                self.push(at, Event::Drop { host, life, incarnation, only_at: None });
            }
            Effect::Abandon { incarnation, log_end, .. } => {
                let at = self.soon(200);
                let life = self.hosts[host].life;
                self.push(at, Event::Drop { host, life, incarnation, only_at: Some(log_end) });
            }
            Effect::Propose(proposal) => {
                let control = self.control(host, proposal);
                let at = self.soon(60);
                let member = self.me(host);
                self.push(
                    at,
                    Event::Propose {
                        host,
                        member,
                        kind: Kind::Item(LogPayload::control(self.time_us(), &control)),
                    },
                );
            }
            Effect::AddMember(member) => {
                self.hosts[host].joining.insert(member);
            }
            Effect::Event(FormationEvent::YieldWithdrawn { .. }) => {
                self.oracle.vanished_winners += 1
            }
            Effect::Event(_) => {}
        }
    }

    /// Translates a proposal, and may strike at the hosts that it concerns.
    fn control(&mut self, host: usize, proposal: FormationProposal) -> Control {
        let leader_of = |winner| {
            self.rafts.iter().position(|raft| {
                raft.as_ref().is_some_and(|raft| raft.leading && raft.incarnation == winner)
            })
        };
        let own = self.hosts[host].formation.as_ref().and_then(Formation::incarnation);
        let (control, other) = match proposal {
            FormationProposal::Open => (Control::Open, None),
            FormationProposal::Dissolve => (Control::Dissolve, None),
            FormationProposal::Yield { winner } if Some(winner) == own => (Control::Resume, None),
            FormationProposal::Yield { winner } => (Control::Yield { winner }, leader_of(winner)),
        };
        self.strike_soon(&[host, other.unwrap_or(host)]);
        control
    }

    fn stop_raft(&mut self, host: usize, retain: LogRetention) {
        let Some(raft) = self.rafts[host].take() else { return };
        if retain != LogRetention::Nothing {
            let len = if retain == LogRetention::All { raft.log.len() } else { raft.commit };
            let (incarnation, state) = raft.retain(len, self.plan.replay_limit);
            self.hosts[host].uncommitted =
                state.applied().index().0.saturating_sub(raft.replica.index().0);
            self.hosts[host].retained = Some((incarnation, state));
            self.hosts[host].stored = self.plan.is_on_disk.then_some(raft);
            self.strike_soon(&[host]);
        }
    }

    pub(super) fn drop_log(
        &mut self,
        host: usize,
        life: u64,
        incarnation: IncarnationId,
        only_at: Option<Option<u64>>,
    ) {
        if self.hosts[host].life != life {
            return;
        }
        let raft = self.rafts[host].as_ref();
        let end = raft.and_then(|raft| raft.log.len().checked_sub(1)).map(|end| end as u64);
        if only_at.is_some_and(|at| at != end) {
            self.note(|| format!("{host}: kept"));
            self.input(host, Input::Kept(incarnation));
            return;
        }
        self.rafts[host] = None;
        self.hosts[host].last_view = None;
        let member = self.new_member(host);
        self.note(|| format!("{host}: renewed as {member}"));
        self.input(host, Input::Renewed(member));
    }

    pub(super) fn new_member(&mut self, host: usize) -> MemberId {
        let session = self.rng.random();
        self.hosts[host].sessions += 1;
        self.hosts[host].joining.clear();
        MemberId::new(&self.hosts[host].peer, session)
    }

    /// A host starts, or starts again.
    pub(super) fn restart(&mut self, host: usize) {
        let member = self.new_member(host);
        let seed = self.rng.random();
        let mut config = Config::new(self.plan.strict, 5);
        config.needs_majority = self.plan.needs_majority;
        config.observer = self.hosts[host].observer;
        config.expected_founders = (host < self.plan.expecting).then_some(self.plan.hosts);
        config.date_us = self.now.duration_since(self.base).as_micros() as u64;
        self.note(|| format!("{host}: starts as {member}"));
        let peer = self.hosts[host].peer;
        (config.replays, config.is_on_disk) = (self.plan.replays(), self.plan.is_on_disk);
        config.reform_after = self.plan.reform_after;
        let mut formation = Formation::new(config, peer, member, seed, self.now);
        if let Some(mut raft) = self.hosts[host].stored.take().filter(|raft| !raft.log.is_empty()) {
            formation.resume(raft.member, raft.incarnation, Default::default());
            (raft.leading, raft.leader) = (false, None);
            self.oracle.resumptions += 1;
            self.rafts[host] = Some(raft);
        }
        self.hosts[host].formation = Some(formation);
        let mut settings = Settings::new(self.plan.strict, 5);
        settings.replace_after =
            self.plan.is_on_disk.then_some(std::time::Duration::from_secs(3600));
        self.hosts[host].autopilot = Autopilot::new(settings);
        let life = self.hosts[host].life;
        if self.plan.succession.is_none() {
            let everybody = self.hosts.iter().map(|other| other.peer).collect();
            let at = self.soon(500);
            let input = Input::Candidates(everybody);
            self.push(at, Event::Deliver { host, life, bond: None, input });
        }
        self.input(host, Input::Tick);
    }

    pub(super) fn stop(&mut self, host: usize) {
        self.note(|| format!("{host}: dies"));
        self.hosts[host].life += 1;
        self.hosts[host].formation = None;
        self.hosts[host].last_view = None;
        self.lose_memory(host);
        for other in 0..self.hosts.len() {
            self.unbond(host, other);
        }
    }
}
