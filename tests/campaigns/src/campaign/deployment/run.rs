//! One run from its start to its verdict: the faults, the waits for health, and the final check.

use std::{cell::Cell, collections::BTreeSet, convert::identity, time::Duration};

use anyhow::{Context, Result, anyhow, bail, ensure};
use futures::future::join_all;
use mosaik::{
    groups::GroupKey,
    inspect::{GroupOverview, Inspector, Survey},
    testing::{DiskCondition, DiskFaults, Faults, LinkQuality, Simulation},
};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    DeploymentEvent, DeploymentOutcome, DeploymentPlan, MachineFault, Place, bank, fleet::Fleet,
    journal::Journal, program::LOG_RATE,
};
use crate::secs;

/// The time after the last fault within which everything must serve again.
const HEALING: Duration = Duration::from_secs(60);

pub(super) struct DeploymentRun {
    pub(super) fleet: Mutex<Fleet>,
    pub(super) journal: Journal,
    pub(super) inspector: Inspector,
    /// The key in the operator's `MOSAIK_GROUP_KEY`.
    pub(super) key: Cell<GroupKey>,
    /// The end of the last fault, as far as it is known.
    faults_end: Cell<Instant>,
}

pub(super) async fn run(simulation: Simulation, plan: DeploymentPlan) -> DeploymentOutcome {
    let journal = Journal::default();
    let fleet = Fleet::new(simulation, journal.clone()).await;
    let run = DeploymentRun {
        inspector: fleet.operator().inspector().clone(),
        fleet: Mutex::new(fleet),
        journal,
        key: Cell::new(bank::key()),
        faults_end: Cell::new(Instant::now()),
    };

    if let Err((promise, error)) = run.play(&plan.events).await {
        run.journal.lock().report(promise, format!("{error:#}"));
    }
    run.journal.lock().outcome()
}

impl DeploymentRun {
    /// Returns the promise whose violation has ended the run.
    async fn play(&self, events: &[DeploymentEvent]) -> Result<(), (&'static str, anyhow::Error)> {
        let started = Instant::now();
        self.found(events).await.map_err(|error| ("founding", error))?;

        let faults = events.iter().map(|event| async move {
            if let DeploymentEvent::Fault { at, lasts, place, fault } = *event {
                self.suffer(fault, place, Instant::now() + secs(at), secs(lasts)).await;
            }
        });
        let procedures = async {
            for event in events {
                if let DeploymentEvent::Procedure(procedure) = *event {
                    tracing::info!(?procedure, "a procedure begins");
                    self.perform(procedure).await.with_context(|| format!("{procedure:?}"))?;
                }
            }
            Ok(())
        };
        tokio::join!(join_all(faults), procedures).1.map_err(|error| ("procedures", error))?;

        if let Err(error) = self.until_all_serve().await {
            self.journal.lock().report("healing", error);
        }
        self.check_books(started).await?;
        if events.contains(&DeploymentEvent::Wallet) {
            self.check_wallet().await.map_err(|error| ("mail", error))?;
        }
        Ok(())
    }

    async fn found(&self, events: &[DeploymentEvent]) -> Result<()> {
        let mut fleet = self.fleet.lock().await;
        if events.contains(&DeploymentEvent::Confidential) {
            fleet.release.image = Some(super::confidential::FIRST_IMAGE);
        }
        for event in events {
            if let DeploymentEvent::Outsiders(count) = *event {
                for outsider in 0..count {
                    fleet.add(Place::Outsider(outsider), identity).await;
                }
                sleep(secs(2)).await;
            }
        }
        for place in Place::MEMBERS.into_iter().chain(Place::OTHERS) {
            fleet.add(place, identity).await;
        }
        drop(fleet);

        if events.contains(&DeploymentEvent::Wallet) {
            self.found_wallet().await?;
        }
        self.until_all_serve().await
    }

    async fn suffer(&self, fault: MachineFault, place: Place, at: Instant, lasts: Duration) {
        self.faults_end.set(self.faults_end.get().max(at + lasts));
        sleep_until(at).await;

        tracing::info!(?fault, ?place, "a fault begins");
        let Some(node) = self.begin_fault(fault, place).await else { return };
        self.faults_end.set(self.faults_end.get().max(Instant::now() + lasts));
        sleep(lasts).await;

        tracing::info!(?fault, ?place, "a fault ends");
        self.end_fault(fault, place, node).await;
    }

    /// Returns the index of the node that the fault has hit, if one runs at this place.
    async fn begin_fault(&self, fault: MachineFault, place: Place) -> Option<usize> {
        let Fleet { nodes, machines, release, .. } = &mut *self.fleet.lock().await;
        let fault = match (fault, release.image) {
            (MachineFault::WrongClock(skew), Some(_)) => {
                MachineFault::WrongClock(skew.clamp(-30, 30))
            }
            _ => fault,
        };
        let node = machines.get(&place).filter(|machine| machine.program.is_some())?.node;
        let cut_off = |side: &[usize]| {
            let others = Vec::from_iter((1..nodes.len()).filter(|other| !side.contains(other)));
            nodes.partition(&[side, &others]);
        };

        match fault {
            MachineFault::Kill => nodes.crash(node),
            MachineFault::PowerCut => nodes.cut_power(node),
            MachineFault::Away => nodes[node].clone().shutdown().await,
            MachineFault::CutOff => cut_off(&[node]),
            MachineFault::Split(other) => cut_off(&[node, machines.get(&other)?.node]),
            MachineFault::SlowLink => {
                let slow = LinkQuality::default().with_bandwidth(LOG_RATE as u64 / 2);
                (1..nodes.len()).for_each(|from| nodes.set_link(from, node, slow.clone()));
            }
            MachineFault::SlowDisk(millis) => {
                nodes.set_disk(node, DiskCondition::Slow(Duration::from_millis(millis)));
            }
            MachineFault::WrongClock(skew @ 0..) => nodes.set_clock_ahead(node, secs(skew as u64)),
            MachineFault::WrongClock(skew) => {
                nodes.set_clock_behind(node, secs(skew.unsigned_abs()))
            }
        }

        if matches!(fault, MachineFault::Kill | MachineFault::PowerCut | MachineFault::Away) {
            machines.get_mut(&place)?.program = None;
        }
        Some(node)
    }

    async fn end_fault(&self, fault: MachineFault, place: Place, node: usize) {
        let mut fleet = self.fleet.lock().await;
        let nodes = &fleet.nodes;
        match fault {
            MachineFault::Kill | MachineFault::PowerCut | MachineFault::Away => {
                // The operator may have given the machine up meanwhile.
                if fleet.machines.get(&place).is_some_and(|machine| machine.node == node) {
                    fleet.restart(place).await;
                }
            }
            MachineFault::CutOff | MachineFault::Split(_) => nodes.heal(),
            MachineFault::SlowLink => {
                (1..nodes.len())
                    .for_each(|from| nodes.set_link(from, node, LinkQuality::default()));
            }
            MachineFault::SlowDisk(_) => nodes.set_disk(node, DiskCondition::Sound),
            MachineFault::WrongClock(_) => nodes.set_clock_ahead(node, Duration::ZERO),
        }
    }

    /// Repeats an attempt until it succeeds. A minute after the last fault, it takes the action that
    /// `status` names, which must help within another.
    pub(super) async fn until<T>(&self, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
        let mut since = Instant::now();
        let mut has_acted = false;
        loop {
            let error = match timeout(HEALING, attempt()).await.context("no response").flatten() {
                Ok(output) => return Ok(output),
                Err(error) => error,
            };

            if Instant::now() > since.max(self.faults_end.get()) + HEALING {
                if has_acted || !self.take_named_action().await? {
                    return Err(anyhow!("{error:#}; {}", self.unready_reasons().await));
                }
                (since, has_acted) = (Instant::now(), true);
            }
            sleep(secs(1)).await;
        }
    }

    /// Returns the bank as `mosaik status` shows it.
    pub(super) async fn status(&self) -> Result<GroupOverview> {
        let mut survey = Survey::default();
        survey.refresh_all(&self.inspector, secs(2)).await;

        let mut groups = self.inspector.overview(&survey).groups.into_iter();
        groups
            .find(|group| group.name.as_deref() == Some(bank::NAME))
            .context("no node has the bank")
    }

    /// Returns false if `status` names no action.
    async fn take_named_action(&self) -> Result<bool> {
        let bank = self.status().await?;
        let Some(leader) = bank.leader.filter(|_| bank.is_closed()) else { return Ok(false) };

        tracing::info!("the operator accepts the new results");
        self.inspector.accept_results(leader, bank.id, &self.key.get()).await?;
        Ok(true)
    }

    async fn unready_reasons(&self) -> String {
        let fleet = self.fleet.lock().await;
        let reasons = fleet.running().map(|(place, node)| (place, node.readiness().reasons()));
        format!("not ready: {:?}", Vec::from_iter(reasons.filter(|(_, all)| !all.is_empty())))
    }

    pub(super) async fn until_ready(&self, place: Place) -> Result<()> {
        self.until(async || {
            let fleet = self.fleet.lock().await;
            let node = fleet.running().find(|(at, _)| *at == place);
            ensure!(
                node.is_some_and(|(_, node)| node.readiness().is_ready()),
                "{place:?} is not ready"
            );
            Ok(())
        })
        .await
    }

    /// Waits until each machine is ready, and has done all of its work since the call.
    pub(super) async fn until_all_serve(&self) -> Result<()> {
        let since = Instant::now();
        self.until(async || {
            let fleet = self.fleet.lock().await;
            let journal = self.journal.lock();
            let mut idle = Vec::new();
            for place in fleet.machines.keys() {
                let services = place.services().iter();
                let unserved =
                    services.filter(|service| !journal.has_served(*place, **service, since));
                idle.extend(unserved.map(|service| (place, service)));
            }
            ensure!(idle.is_empty(), "these do not serve: {idle:?}");

            ensure!(
                fleet.running().all(|(_, node)| node.readiness().is_ready()),
                "a node is unready"
            );
            Ok(())
        })
        .await
    }

    /// Ends the load, and checks that all work that follows from it is done.
    async fn check_books(&self, started: Instant) -> Result<(), (&'static str, anyhow::Error)> {
        self.journal.lock().is_load_over = true;
        let books = async || self.fleet.lock().await.books(Place::Member(0)).context("no books");

        let last = books().await.map_err(|error| ("healing", error))?;
        // Each founding, reform or change of the group's time begins a period.
        if bank::TICK * last.ticks > started.elapsed() * 2 {
            return Err(("timers", anyhow!("the timer has run {} times", last.ticks)));
        }

        let paid = BTreeSet::from_iter(last.payments.into_keys());
        let mailed =
            self.until(async || match paid.difference(&self.journal.lock().mailed).next() {
                Some(id) => bail!("no subscriber has got payment {id}"),
                None => Ok(()),
            });
        mailed.await.map_err(|error| ("outbox", error))?;

        let imported = self.until(async || {
            let imported = books().await?.deposits;
            let pushed = self.journal.lock().deposits;
            ensure!(Some(imported) == pushed, "{imported} of {pushed:?} deposits are imported");
            Ok(())
        });
        imported.await.map_err(|error| ("feeder", error))
    }
}
