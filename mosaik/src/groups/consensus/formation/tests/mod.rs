//! Tests of single formation rules on one node. The simulation tests the rules together.

mod expected_founders;
mod founding;
mod member_phase;
mod rivals;

use std::{collections::BTreeSet, time::Duration};

use iroh::SecretKey;
use tokio::time::Instant;

use super::{
    message::{ContestScore, IncarnationEnd},
    phase::{MemberPhase, Phase},
    *,
};
use crate::{
    groups::{
        consensus::raft::Timing,
        types::ids::{IncarnationId, MemberId, precedence},
    },
    id::PeerId,
};

/// Nodes are named by their places in the order of founding.
fn peer(number: usize) -> PeerId {
    let mut peers = Vec::from_iter((1..=8).map(|seed| SecretKey::from_bytes(&[seed; 32]).public()));
    peers.sort_by_key(|peer| precedence(&elastic().group, peer));
    peers[number]
}

fn member(number: usize) -> MemberId {
    MemberId::new(&peer(number), 1)
}

/// Those with smaller numbers are older.
fn incarnation(number: u64) -> IncarnationId {
    IncarnationId::new(number, [0; 16])
}

fn elastic() -> Config {
    Config::new(None, 5)
}

fn strict(founders: usize) -> Config {
    Config::new(Some(founders), 5)
}

/// Of a node that is in nothing.
fn idle(number: usize) -> FormationStatus {
    FormationStatus {
        member: member(number),
        observer: false,
        reluctant: false,
        stage: Stage::Idle,
        incarnation: None,
        leader: None,
        leading: false,
        open: false,
        yielded_to: None,
        index: 0,
        voters: 0,
        timing: Timing::default(),
        quorum: Default::default(),
        lineage: Default::default(),
        founding_quorum: FoundingQuorum::Voters,
        is_restored: false,
        joins_only: false,
    }
}

/// Of one that leads an incarnation which takes commands.
fn leading(number: usize, of: IncarnationId) -> FormationStatus {
    FormationStatus {
        stage: Stage::Member,
        incarnation: Some(of),
        leader: Some(member(number)),
        leading: true,
        open: true,
        voters: 3,
        ..idle(number)
    }
}

/// Returns the Raft view of a follower in an open incarnation of the first three nodes.
fn following(number: usize, leader: usize, of: IncarnationId) -> FormationView {
    FormationView {
        member: member(number),
        incarnation: of,
        leader: Some(member(leader)),
        log_end: Some(5),
        open: true,
        membership: LoggedMembership {
            at: 1,
            term: 0,
            configs: vec![(0..3).map(member).collect()],
            learners: BTreeSet::new(),
            committed: true,
        },
        ..FormationView::default()
    }
}

fn led_by(number: usize, of: IncarnationId) -> FormationView {
    FormationView { leading: true, ..following(number, number, of) }
}

/// One node.
struct Node {
    formation: Formation,
    now: Instant,
}

impl Node {
    fn new(number: usize, config: Config) -> Self {
        let now = Instant::now();
        Self { formation: Formation::new(config, peer(number), member(number), [7; 32], now), now }
    }

    /// One that is in an incarnation, as Raft says.
    fn inside(number: usize, config: Config, view: FormationView) -> Self {
        let mut node = Self::new(number, config);
        node.formation.phase = Some(Phase::Member(MemberPhase::new(view.incarnation)));
        node.view(view);
        node
    }

    fn on(&mut self, input: Input) -> Vec<Effect> {
        self.formation.on(input, self.now)
    }

    fn bonded(&mut self, status: FormationStatus) -> Vec<Effect> {
        self.on(Input::Bonded { peer: status.member.peer().unwrap(), status })
    }

    fn view(&mut self, view: FormationView) -> Vec<Effect> {
        self.on(Input::Raft(view))
    }

    fn receives(&mut self, from: usize, message: Message) -> Vec<Effect> {
        self.on(Input::Message { from: peer(from), message })
    }

    /// Ticks at each wake-up within `span`, and returns the effects.
    fn waits(&mut self, span: Duration) -> Vec<Effect> {
        let end = self.now + span;
        let mut effects = Vec::new();
        while let Some(wakeup) = self.formation.next_wakeup().filter(|wakeup| *wakeup <= end) {
            self.now = self.now.max(wakeup);
            effects.extend(self.on(Input::Tick));
        }
        self.now = end;
        effects
    }
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Returns the sent messages with their receivers.
fn sent(effects: &[Effect]) -> Vec<(usize, Message)> {
    let number = |to: &PeerId| (0..8).find(|number| peer(*number) == *to).unwrap();
    let sent = effects.iter().filter_map(|effect| match effect {
        Effect::Send { to, message } => Some((number(to), message.clone())),
        _ => None,
    });
    sent.collect()
}

fn proposed(effects: &[Effect]) -> Vec<FormationProposal> {
    let proposed = effects.iter().filter_map(|effect| match effect {
        Effect::Propose(proposal) => Some(*proposal),
        _ => None,
    });
    proposed.collect()
}

/// Returns `Some(true)` if the node founds, `Some(false)` if it joins.
fn started(effects: &[Effect]) -> Option<bool> {
    effects.iter().find_map(|effect| match effect {
        Effect::Start { is_founder, .. } => Some(*is_founder),
        _ => None,
    })
}

/// Returns the reason of an unconditional discard of the log.
fn discarded(effects: &[Effect]) -> Option<DiscardReason> {
    effects.iter().find_map(|effect| match effect {
        Effect::Discard { reason, .. } => Some(*reason),
        _ => None,
    })
}
