//! The formation state machine: input handling and the state that all phases share.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::Instant;

use super::{
    config::Config,
    effect::{DiscardReason, Effect, FormationEvent, LogRetention},
    input::{FormationView, Input, Veto},
    message::{IncarnationEnd, Message},
    peers::{EndedIncarnations, Peers},
    phase::{MemberPhase, PartingPhase, Phase},
    retention::Retention,
    status::{FormationStatus, Stage},
};
use crate::{
    groups::{
        consensus::raft::Timing,
        replica::replay::HistorySummary,
        types::ids::{IncarnationId, MemberId},
    },
    id::PeerId,
};

/// Decides when this node founds, joins and leaves the incarnations of one group. `protocol.md`
/// describes the protocol.
#[derive(derive_more::Debug)]
#[debug("Formation({me:?}, {phase:?}, {raft:?})")]
pub(crate) struct Formation {
    pub(super) config: Config,
    pub(super) peer: PeerId,
    pub(super) me: MemberId,
    pub(super) peers: Peers,
    pub(super) ended: EndedIncarnations,
    /// The yields reported in peers' statuses, kept so that a chain of yields can be followed after
    /// those peers have left their incarnations.
    pub(super) yields: EndedIncarnations,
    /// `None` only during a phase transition.
    pub(super) phase: Option<Phase>,
    pub(super) raft: Option<FormationView>,
    /// The Raft timing of the incarnation.
    pub(super) timing: Timing,
    pub(super) rng: StdRng,
    pub(super) started: Instant,
    /// The time at which the initial wait for other candidates ended.
    pub(super) ready_since: Option<Instant>,
    /// The time since which nothing keeps this node from founding.
    pub(super) unblocked_since: Option<Instant>,
    /// True from the start of an entering until the next input.
    pub(super) has_just_started: bool,
    /// The end of the pause after a start that has failed at once.
    pub(super) paused_until: Instant,
    /// The last founding that this node gave up for lack of time, and the number of those.
    pub(super) timed_out: Option<(IncarnationId, u32)>,
    pub(super) too_many_reported: bool,
    /// True from this node's removal until it is a member again.
    pub(super) was_removed: bool,
    /// The time of the last [`Input::NoCapacity`].
    pub(super) refused_at: Option<Instant>,
    /// See [`Self::await_readmission`].
    pub(super) rejoins: Option<IncarnationId>,
    pub(super) retention: Option<Retention>,
    /// The end of an operator's request to recover.
    pub(super) recovers_until: Option<Instant>,
    /// The member of the last [`Input::Ended`].
    pub(super) ended_voter: Option<MemberId>,
    pub(super) has_ticket: bool,
    pub(super) veto: Veto,
    /// The types of each rival relative to this incarnation's, if they differ: `Greater` for newer ones,
    /// and `None` if a migration lies between.
    pub(super) rival_types: BTreeMap<IncarnationId, Option<Ordering>>,
    /// See [`Self::set_history`].
    pub(super) history: Option<Box<HistorySummary>>,
    pub(super) now: Instant,
    wake: Option<Instant>,
    last_status: Option<(FormationStatus, Instant)>,
    /// See [`Self::set_spread`].
    pub(super) spread: Duration,
    /// The time at which a delayed status is sent.
    status_due: Option<Instant>,
    out: Vec<Effect>,
}

impl Formation {
    /// Creates an idle formation. `seed` seeds the generator of nonces and incarnation ids.
    pub(crate) fn new(
        config: Config,
        peer: PeerId,
        me: MemberId,
        seed: [u8; 32],
        now: Instant,
    ) -> Self {
        Self {
            timing: config.timing,
            peer,
            me,
            peers: Peers::default(),
            ended: EndedIncarnations::default(),
            yields: EndedIncarnations::default(),
            phase: Some(Phase::Idle(now)),
            raft: None,
            rng: StdRng::from_seed(seed),
            started: now,
            ready_since: None,
            unblocked_since: None,
            has_just_started: false,
            paused_until: now,
            timed_out: None,
            too_many_reported: false,
            was_removed: false,
            refused_at: None,
            rejoins: None,
            retention: None,
            recovers_until: None,
            ended_voter: None,
            has_ticket: true,
            veto: Veto::default(),
            rival_types: BTreeMap::new(),
            history: None,
            now,
            // Nothing is founded before the first input, which comes after the first veto.
            wake: Some(now + config.bootstrap_delay),
            config,
            last_status: None,
            spread: Duration::ZERO,
            status_due: None,
            out: Vec::new(),
        }
    }

    /// Continues as a member whose log was stored. Call it before the first input.
    pub(crate) fn resume(&mut self, me: MemberId, incarnation: IncarnationId, timing: Timing) {
        self.me = me;
        self.timing = timing;
        self.phase = Some(Phase::Member(MemberPhase::new(incarnation)));
    }

    /// Once this node has left its incarnation, it only joins that one or a descendant: anything else
    /// would replace its stored log, which is safe only if a quorum has the state.
    pub(crate) fn await_readmission(&mut self) {
        self.rejoins = self.incarnation();
    }

    /// Sets the time over which the statuses of an election are spread. Those of many groups at once would
    /// delay the heartbeats, which changes the statuses again. Foundings also get that much more time.
    /// It is zero on a node with few groups.
    pub(crate) fn set_spread(&mut self, spread: Duration) {
        self.spread = spread;
    }

    /// Handles an input and returns the effects to carry out.
    pub(crate) fn on(&mut self, input: Input, now: Instant) -> Vec<Effect> {
        self.now = self.now.max(now);
        self.handle_input(input);
        self.step_phases();
        self.broadcast_status();
        std::mem::take(&mut self.out)
    }

    /// Returns the time of the next [`Input::Tick`], or `None` if no timer is pending.
    pub(crate) fn next_wakeup(&self) -> Option<Instant> {
        self.wake
    }

    /// Returns this node's current member id.
    pub(crate) fn me(&self) -> MemberId {
        self.me
    }

    /// Sets the summary of the applied state. Under replay, a leader holds no contest without it.
    pub(crate) fn set_history(&mut self, history: Option<HistorySummary>) {
        self.history = history.map(Box::new);
    }

    /// Sets the effect of the peers that refuse this node, from the next input on.
    pub(crate) fn set_veto(&mut self, veto: Veto) {
        self.veto = veto;
    }

    /// Sets the incarnations that this node does not enter, from the next input on.
    pub(crate) fn set_refused(&mut self, refused: BTreeSet<IncarnationId>) {
        self.peers.refused = refused;
    }

    /// Sets the storage of the voters, from which an observer's own may differ.
    pub(crate) fn set_on_disk(&mut self, is_on_disk: bool) {
        self.config.is_on_disk = is_on_disk;
    }

    pub(crate) fn set_barred(&mut self, is_barred: bool) {
        self.config.is_barred = is_barred;
    }

    pub(crate) fn is_barred(&self) -> bool {
        self.config.is_barred
    }

    pub(crate) fn set_reluctant(&mut self, is_reluctant: bool) {
        self.config.reluctant = is_reluctant;
    }

    pub(crate) fn set_rival_types(&mut self, types: BTreeMap<IncarnationId, Option<Ordering>>) {
        self.rival_types = types;
    }

    /// Turns an observer into a node that may found and vote.
    pub(crate) fn enlist(&mut self) {
        self.config.observer = false;
    }

    /// Returns the peers that could take part in founding, each with true if it is bonded. Those
    /// that are not bonded may be gone.
    pub(crate) fn other_founders(&self) -> impl Iterator<Item = (&PeerId, bool)> {
        let others = self.peers.eligible(&self.peer);
        others.map(move |peer| (peer, self.peers.get(peer).is_some()))
    }

    /// Returns the incarnation of the local Raft node, if there is one.
    pub(crate) fn incarnation(&self) -> Option<IncarnationId> {
        match self.phase.as_ref()? {
            Phase::Idle(_) => None,
            Phase::Entering(entering) => Some(entering.incarnation),
            Phase::Member(state) => Some(state.incarnation),
            Phase::Parting(parting) => Some(parting.incarnation),
        }
    }

    /// Returns this node's current status, as sent to a new bond.
    pub(crate) fn status(&self) -> FormationStatus {
        let stage = match &self.phase {
            None | Some(Phase::Idle(_)) => Stage::Idle,
            Some(Phase::Entering(entering)) if entering.founds => Stage::Founding,
            Some(Phase::Entering(_)) => Stage::Joining,
            Some(Phase::Member(_) | Phase::Parting(_)) => Stage::Member,
        };
        let view = self.raft.clone().unwrap_or_default();
        let incarnation = self.incarnation();

        FormationStatus {
            member: self.me,
            observer: self.config.observer,
            reluctant: self.config.reluctant,
            stage,
            incarnation,
            leader: view.leader,
            leading: view.leading,
            open: view.open,
            yielded_to: view.yielded_to.filter(|winner| Some(*winner) != incarnation),
            index: view.logged,
            voters: u16::try_from(view.membership.voters().len()).unwrap_or(u16::MAX),
            timing: self.timing,
            quorum: self.quorum_status(),
            lineage: view.lineage,
            founding_quorum: self.founding_quorum(),
            is_restored: view.is_restored,
            joins_only: self.config.never_founds(),
        }
    }

    fn handle_input(&mut self, input: Input) {
        // Without a pause the start would fail again and again, and the worker would read no input.
        if std::mem::take(&mut self.has_just_started) && matches!(input, Input::Renewed(_)) {
            self.paused_until = self.now + self.config.retry;
        }

        match input {
            Input::NonFounders(peers) => self.peers.non_founders = peers,
            Input::Candidates(candidates) => self.peers.candidates = candidates,
            Input::Dead(dead) => self.peers.dead = dead,
            Input::Ended(voter) => self.ended_voter = Some(voter),
            Input::Bonded { peer, status } | Input::Status { from: peer, status } => {
                let of = status.incarnation;
                let winner = status.yielded_to;
                let leads = status.leads_open();
                if self.config.is_on_disk {
                    self.peers.allow_return(&peer);
                }
                if peer != self.peer && self.peers.record_status(peer, status) {
                    match (of, winner) {
                        (Some(of), Some(winner)) => {
                            self.yields.insert(of, IncarnationEnd::Yielded(winner))
                        }
                        (Some(of), None) if leads => self.yields.remove(of),
                        _ => {}
                    }
                    self.notify_if_ended(peer);
                }
            }
            Input::Unbonded(peer) => self.peers.unbonded(&peer),
            Input::NoCapacity => self.refused_at = Some(self.now),
            Input::Message { from, message } => {
                if self.peers.get(&from).is_some() {
                    self.on_message(from, message);
                }
            }
            Input::Raft(view) => {
                if view.member == self.me && self.incarnation() == Some(view.incarnation) {
                    self.config.awaits_restore &= !view.is_restored && view.logged == 0;
                    self.config.joins_only |= self.config.founds_once && view.open;
                    self.raft = Some(view);
                }
            }
            Input::Kept(incarnation) => self.on_kept(incarnation),
            Input::Renewed(member) => {
                self.me = member;
                self.raft = None;
                self.timing = self.config.timing;
                self.phase = Some(Phase::Idle(self.now));
            }
            Input::HandedOver(to, outcome) => self.handed_over(to, outcome),
            Input::Recover => self.recover(),
            Input::Ticket(is_valid) => self.has_ticket = is_valid,
            Input::Tick => {}
        }
    }

    /// Returns to the member phase because the log grew before it could be abandoned.
    fn on_kept(&mut self, incarnation: IncarnationId) {
        if matches!(&self.phase, Some(Phase::Parting(parting)) if parting.incarnation == incarnation)
        {
            self.phase = Some(Phase::Member(MemberPhase::new(incarnation)));
        }
    }

    /// Sends `Gone` to the peer if its status names an incarnation that has ended.
    pub(super) fn notify_if_ended(&mut self, peer: PeerId) {
        let incarnation = self.peers.get(&peer).and_then(|status| status.incarnation);
        let Some(incarnation) = incarnation else { return };
        if let Some(ending) = self.ended.get(incarnation) {
            self.send(peer, Message::Gone { incarnation, ending });
        }
    }

    fn on_message(&mut self, from: PeerId, message: Message) {
        if let Message::Gone { incarnation, ending } = message {
            self.on_gone(incarnation, ending);
            return;
        }

        let Some(phase) = self.phase.take() else { return };
        let phase = match phase {
            Phase::Member(mut state) => {
                let parted = self.on_member_message(&mut state, from, message);
                parted.map_or(Phase::Member(state), Phase::Parting)
            }
            phase => phase,
        };
        self.phase = Some(phase);
    }

    fn on_gone(&mut self, incarnation: IncarnationId, ending: IncarnationEnd) {
        if self.incarnation() != Some(incarnation) {
            self.ended.insert(incarnation, ending);
            return;
        }

        let Some(phase) = self.phase.take() else { return };
        let phase = match (phase, ending) {
            (Phase::Entering(entering), IncarnationEnd::Dissolved | IncarnationEnd::Yielded(_)) => {
                Phase::Parting(self.abandon(entering.incarnation, None, DiscardReason::NotJoined))
            }
            // An open incarnation never dissolves, so such a report about one is ignored.
            (Phase::Member(state), IncarnationEnd::Dissolved) if !self.is_open() => {
                self.ended.insert(incarnation, ending);
                Phase::Parting(self.discard(state.incarnation, DiscardReason::Dissolved))
            }
            (Phase::Member(mut state), IncarnationEnd::Yielded(winner)) => {
                state.reported_winner = Some(winner);
                Phase::Member(state)
            }
            (phase, _) => phase,
        };
        self.phase = Some(phase);
    }

    fn is_open(&self) -> bool {
        self.raft.as_ref().is_some_and(|view| view.open)
    }

    /// Applies the rules of the current phase until the phase stops changing.
    fn step_phases(&mut self) {
        // One input leads through at most four phases: idle, entering, member, parting.
        for _ in 0..4 {
            self.wake = None;
            let Some(phase) = self.phase.take() else { return };
            let before = std::mem::discriminant(&phase);
            let phase = match phase {
                Phase::Idle(idle) => self.step_idle(idle),
                Phase::Entering(entering) => self.step_entering(entering),
                Phase::Member(state) => self.step_member(state),
                Phase::Parting(parting) => Phase::Parting(parting),
            };

            let is_unchanged = before == std::mem::discriminant(&phase);
            self.phase = Some(phase);
            if is_unchanged {
                return;
            }
        }
    }

    /// Broadcasts the status if it has changed. If only the index has changed, only a leader sends
    /// it, at most once per `retry`.
    fn broadcast_status(&mut self) {
        if matches!(self.phase, Some(Phase::Parting(_))) {
            return;
        }

        let status = self.status();
        let due = self.status_due.take();
        if let Some((last_status, at)) = &self.last_status {
            let only_index =
                *last_status == FormationStatus { index: last_status.index, ..status.clone() };
            let again_at = *at + self.config.retry;
            if only_index && (!status.leading || last_status.index == status.index) {
                return;
            }
            if only_index && self.now < again_at {
                self.wake_at(again_at);
                return;
            }

            // A peer outside of the incarnation needs the leader, to join it.
            if !only_index
                && !self.spread.is_zero()
                && status.differs_only_in_leadership(last_status)
                && self
                    .peers
                    .bonded()
                    .all(|(_, other)| other.open && other.inside() == status.incarnation)
            {
                let due = due.unwrap_or_else(|| self.now + self.spread.mul_f64(self.rng.random()));
                if self.now < due {
                    self.status_due = Some(due);
                    return self.wake_at(due);
                }
            }
        }

        self.last_status = Some((status.clone(), self.now));
        self.out.push(Effect::Broadcast(Box::new(status)));
    }

    pub(super) fn send(&mut self, to: PeerId, message: Message) {
        self.out.push(Effect::Send { to, message });
    }

    pub(super) fn emit(&mut self, effect: Effect) {
        self.out.push(effect);
    }

    pub(super) fn event(&mut self, event: FormationEvent) {
        self.out.push(Effect::Event(event));
    }

    /// Requests a tick at `at`, unless an earlier one is already requested.
    pub(super) fn wake_at(&mut self, at: Instant) {
        // The minimum delay prevents a busy loop.
        let at = at.max(self.now + Duration::from_millis(1));
        self.wake = Some(self.wake.map_or(at, |before| before.min(at)));
    }

    /// Returns true if the time has come, and otherwise requests a tick for it.
    pub(super) fn is_due(&mut self, at: Instant) -> bool {
        if self.now < at {
            self.wake_at(at);
        }
        self.now >= at
    }

    /// Leaves an incarnation unconditionally.
    pub(super) fn discard(
        &mut self,
        incarnation: IncarnationId,
        reason: DiscardReason,
    ) -> PartingPhase {
        self.part(incarnation, reason, LogRetention::Nothing)
    }

    pub(super) fn part(
        &mut self,
        incarnation: IncarnationId,
        reason: DiscardReason,
        retain: LogRetention,
    ) -> PartingPhase {
        self.out.push(Effect::Discard { incarnation, reason, retain });
        self.event(FormationEvent::Left { incarnation, reason });
        PartingPhase { incarnation }
    }

    /// Leaves an incarnation if the log still ends at `log_end`.
    pub(super) fn abandon(
        &mut self,
        incarnation: IncarnationId,
        log_end: Option<u64>,
        reason: DiscardReason,
    ) -> PartingPhase {
        self.out.push(Effect::Abandon { incarnation, log_end, reason });
        PartingPhase { incarnation }
    }
}
