//! The state and the event loop of the simulation.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use iroh::SecretKey;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::Instant;

use super::{
    hosts::Host,
    links::Bond,
    oracle::CommandOracle,
    plan::{FAULTS, HEALING, Plan},
    raft::{self, Kind, Raft},
};
use crate::groups::{
    consensus::{
        autopilot::{Autopilot, Settings},
        formation::{FormationView, Input, Stage},
    },
    types::ids::{IncarnationId, MemberId},
};

const STEP: Duration = Duration::from_millis(50);

pub(super) enum Event {
    Deliver {
        host: usize,
        life: u64,
        bond: Option<(usize, u64)>,
        input: Input,
    },
    View {
        host: usize,
        member: MemberId,
        view: FormationView,
    },
    Start {
        host: usize,
        member: MemberId,
        incarnation: IncarnationId,
        is_founder: bool,
        snapshot: Option<Kind>,
    },
    Drop {
        host: usize,
        life: u64,
        incarnation: IncarnationId,
        only_at: Option<Option<u64>>,
    },
    Propose {
        host: usize,
        member: MemberId,
        kind: Kind,
    },
    Tick {
        host: usize,
    },
    Step,
    Fault,
    Split,
    Back {
        host: usize,
    },
    Crash {
        host: usize,
    },
    Die {
        host: usize,
    },
}

pub(super) struct World {
    pub(super) plan: Plan,
    pub(super) rng: StdRng,
    pub(super) base: Instant,
    pub(super) now: Instant,
    pub(super) hosts: Vec<Host>,
    pub(super) rafts: Vec<Option<Raft>>,
    pub(super) queue: BTreeMap<(Instant, u64), Event>,
    pub(super) sequence: u64,
    /// From whom nothing gets to whom.
    pub(super) cut: BTreeSet<(usize, usize)>,
    pub(super) bonds: BTreeMap<(usize, usize), Bond>,
    pub(super) in_order: BTreeMap<(usize, usize), Instant>,
    pub(super) oracle: CommandOracle,
    /// Incarnations that ever opened, and when.
    pub(super) opened: BTreeMap<IncarnationId, Instant>,
    pub(super) broken: Option<String>,
    pub(super) healed_at: Option<Instant>,
    pub(super) trace: Vec<String>,
}

impl World {
    pub(super) fn new(plan: Plan, seed: u64) -> Self {
        let base = Instant::now();
        let rng = StdRng::seed_from_u64(seed);
        let mut world = Self {
            rng,
            base,
            now: base,
            hosts: Vec::new(),
            rafts: (0..plan.hosts).map(|_| None).collect(),
            queue: BTreeMap::new(),
            sequence: 0,
            cut: BTreeSet::new(),
            bonds: BTreeMap::new(),
            in_order: BTreeMap::new(),
            oracle: CommandOracle::default(),
            opened: BTreeMap::new(),
            broken: None,
            healed_at: None,
            trace: Vec::new(),
            plan,
        };
        for number in 0..world.plan.hosts {
            let key = SecretKey::from_bytes(&[u8::try_from(number).unwrap() + 1; 32]);
            let observer = number >= world.plan.hosts - world.plan.observers;
            world.hosts.push(Host {
                peer: key.public(),
                observer,
                life: 0,
                formation: None,
                autopilot: Autopilot::new(Settings::new(world.plan.strict, 5)),
                led: false,
                joining: BTreeSet::new(),
                last_view: None,
                tick: None,
                sessions: 0,
                is_dead: false,
                client: Default::default(),
                retained: None,
                uncommitted: 0,
                has_yielded: false,
                handover: None,
                stored: None,
            });
            let at = world.first_start(number);
            world.push(at, Event::Back { host: number });
        }
        world.push(base, Event::Step);
        let at = world.soon(4_000);
        world.push(at, Event::Fault);
        world
    }

    pub(super) fn soon(&mut self, most_ms: u64) -> Instant {
        self.now + Duration::from_millis(self.rng.random_range(0..=most_ms))
    }

    pub(super) fn push(&mut self, at: Instant, event: Event) {
        self.sequence += 1;
        self.queue.insert((at, self.sequence), event);
    }

    pub(super) fn note(&mut self, what: impl FnOnce() -> String) {
        let at = self.now.duration_since(self.base).as_millis();
        self.trace.push(format!("{at:>6} {}", what()));
    }

    pub(super) fn run(&mut self) {
        let end = self.base + FAULTS + HEALING;
        while let Some(((at, _), event)) = self.queue.pop_first() {
            if at > end || self.broken.is_some() {
                break;
            }
            self.now = at;
            self.handle(event);
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Deliver { host, life, bond, input } => self.deliver(host, life, bond, input),
            Event::View { host, member, view } => {
                if self.rafts[host].as_ref().is_some_and(|raft| raft.member == member) {
                    self.input(host, Input::Raft(view));
                }
            }
            Event::Start { host, member, incarnation, is_founder, snapshot } => {
                let mut raft = Raft::new(member, incarnation, self.plan.replay_limit, self.now);
                if is_founder {
                    raft.initialize(snapshot);
                }
                let present = self.hosts[host]
                    .formation
                    .as_ref()
                    .map(|formation| (formation.me(), formation.incarnation()));
                if present == Some((member, Some(incarnation))) {
                    self.rafts[host] = Some(raft);
                    if is_founder {
                        self.hosts[host].stored = None;
                    }
                    let client = &mut self.hosts[host].client;
                    if client.pending.is_none() || !self.plan.replays() {
                        client.end_session();
                    }
                }
            }
            Event::Drop { host, life, incarnation, only_at } => {
                self.drop_log(host, life, incarnation, only_at);
            }
            Event::Propose { host, member, kind } => {
                if let Some(raft) = &mut self.rafts[host]
                    && raft.member == member
                    && raft.leading
                {
                    raft.propose(kind);
                }
            }
            Event::Tick { host } => {
                if self.hosts[host].tick == Some(self.now) {
                    self.hosts[host].tick = None;
                    self.input(host, Input::Tick);
                }
            }
            Event::Step => self.step(),
            Event::Fault => self.fault(),
            Event::Split => self.split(),
            Event::Back { host } => {
                self.restart(host);
                self.update_candidates();
            }
            Event::Crash { host } => self.crash(host),
            Event::Die { host } => self.die(host),
        }
    }

    fn step(&mut self) {
        let at = self.now + STEP;
        self.push(at, Event::Step);
        self.bonds();
        let cut = self.cut.clone();
        let passes = |from: usize, to: usize| !cut.contains(&(from, to));
        raft::step(&mut self.rafts, &passes, self.now, &mut self.rng);
        self.rafts.iter_mut().flatten().for_each(Raft::apply);
        for host in 0..self.hosts.len() {
            self.write(host);
            self.hand_over(host);
            self.send_view(host);
            self.pilot(host);
        }
        self.record();
    }

    fn record(&mut self) {
        let online = self.rafts.iter().flatten().filter(|raft| raft.is_online());
        let halves = online.map(|raft| raft.incarnation).collect::<BTreeSet<_>>().len();
        self.oracle.halves = self.oracle.halves.max(halves);
        for raft in self.rafts.iter_mut().flatten() {
            if raft.is_revealed && raft.replica.take_report_signal() {
                self.oracle.read_reports(&raft.replica);
            }
            if raft.replica.is_open() {
                self.opened.entry(raft.incarnation).or_insert(self.now);
            }
        }
        if self.plan.succession.is_some() && self.living() > 1 {
            self.broken = Some("two strict incarnations live beside each other".to_owned());
        }
        if self.now > self.base + FAULTS {
            match super::check::is_whole(self).map(drop) {
                Ok(()) => _ = self.healed_at.get_or_insert(self.now),
                Err(_) => self.healed_at = None,
            }
        }
    }

    pub(super) fn time_us(&self) -> u64 {
        (self.now - self.base).as_micros() as u64
    }

    /// Clients stop early, so that the final states can be compared.
    pub(super) fn writes_end(&self) -> Instant {
        self.faults_ended() + HEALING / 2
    }

    pub(super) fn faults_ended(&self) -> Instant {
        self.base + FAULTS
    }

    pub(super) fn is_inside(&self, host: usize, incarnation: IncarnationId) -> bool {
        self.hosts[host].formation.as_ref().is_some_and(|formation| {
            let status = formation.status();
            status.stage == Stage::Member && status.incarnation == Some(incarnation)
        })
    }
}
