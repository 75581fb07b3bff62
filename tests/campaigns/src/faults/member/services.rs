//! The topic, the timers and the locks of the workload `services`, in a member's process.

use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use futures::StreamExt;
use mosaik::jiff::{SignedDuration, Timestamp};
use mosaik::{
    Network,
    collections::{ConnectStruct, Error, Locks, Topic},
    groups::{ApplyContext, ConsensusConfig, GroupKey, OutboxError},
};
use tokio::{sync::watch, time::sleep};

use super::report;
use crate::faults::{
    protocol::{HistoryEvent, MemberProcessSpec, now_us},
    services::{ServiceEvent, TopicItem},
};

const PAUSE: Duration = Duration::from_millis(20);

#[mosaik::replicated(
    "faults.services",
    quorum = 3,
    consensus = ConsensusConfig::fast(),
    snapshot_every = 40,
    member_timeout = Duration::from_secs(2)
)]
struct Shared {
    items: Topic<TopicItem>,
    locks: Locks<u8>,
}

#[mosaik::group_state("faults.timers", quorum = 3, consensus = ConsensusConfig::fast(), snapshot_every = 40)]
#[derive(Clone, Default)]
struct Alarms {
    due: Timestamp,
    runs: u64,
    early_runs: u64,
    periods: u64,
}

#[mosaik::group_state]
impl Alarms {
    /// A second run for one deadline would be early for the next.
    #[timer(at = Some(self.due))]
    fn ring(&mut self, ctx: &ApplyContext) {
        self.early_runs += u64::from(ctx.timestamp() < self.due);
        (self.due, self.runs) = (ctx.timestamp() + SignedDuration::from_millis(100), self.runs + 1);
    }

    #[timer(every = "365000d")]
    fn begin_period(&mut self) {
        self.periods += 1;
    }
}

/// A member of both groups. Its calls go through a client, so that they follow the leader.
pub struct ServiceWorkload {
    node: usize,
    process: u64,
    member: SharedWriter,
    client: <Shared as ConnectStruct>::Client,
    alarms: AlarmsHandle,
    /// The sequence number of the last item that was delivered here.
    delivered: watch::Sender<u64>,
}

impl ServiceWorkload {
    pub fn new(network: &Network, spec: &MemberProcessSpec) -> Self {
        Self {
            node: spec.node,
            process: spec.process,
            member: Shared::writer(network),
            client: Shared::client(network),
            alarms: Alarms::join(network, GroupKey::from_secret("faults")),
            delivered: watch::Sender::new(0),
        }
    }

    fn report(&self, event: ServiceEvent) {
        report(self.node, HistoryEvent::Service(event));
    }

    /// Runs until a call fails that must not.
    pub async fn run(&self) -> Result<()> {
        tokio::try_join!(self.push(), self.subscribe(), self.lock()).map(drop)
    }

    async fn push(&self) -> Result<()> {
        for item in (0..).map(|number| (self.process, number)) {
            let offset = loop {
                match self.client.items().once(item).push(item).await {
                    Err(
                        Error::Offline(..) | Error::Timeout(_) | Error::Lost(_) | Error::Lagging(_),
                    ) => {}
                    outcome => break outcome?,
                }
            };
            self.report(ServiceEvent::Pushed(offset.sequence(), item));
            sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn subscribe(&self) -> Result<()> {
        let name = format!("node {}", self.node);
        let mut items = match self.process % 2 {
            0 => self.member.items().subscribe(name),
            _ => self.client.items().subscribe(name),
        };
        self.report(ServiceEvent::Subscribed);
        loop {
            let item =
                items.next().await.ok_or_else(|| anyhow!("the subscription has ended"))??;
            self.report(ServiceEvent::Delivered(item.offset().sequence(), *item));
            self.delivered.send_replace(item.offset().sequence());
            item.done().await?;
        }
    }

    async fn lock(&self) -> Result<()> {
        for turn in 0_u64.. {
            let guard = match turn % 2 {
                0 => self.member.locks().lock(0).await?,
                _ => self.client.locks().lock(0).await?,
            };
            let from_us = now_us();
            sleep(PAUSE).await;
            let until_us = now_us();
            if guard.is_held() {
                self.report(ServiceEvent::Held { token: guard.token(), from_us, until_us });
            }
        }
        Ok(())
    }

    /// Waits until the topic, the lock and the timer have made progress, and checks the timers.
    pub async fn finish(&self) -> Result<()> {
        let end = loop {
            match self.member.items().end().await {
                Err(OutboxError::Offline(_)) => {}
                end => break end?,
            }
        };
        self.delivered.subscribe().wait_for(|delivered| *delivered > end.sequence()).await?;
        drop(self.member.locks().lock(0).await?);
        let now = Timestamp::now();
        let mut has_rung = self.alarms.watch(move |alarms| alarms.due > now && alarms.periods > 0);
        while has_rung.next().await == Some(false) {}
        let Alarms { runs, early_runs, periods, .. } = self.alarms.read(Alarms::clone);
        ensure!(early_runs == 0, "{early_runs} of a timer's {runs} runs were early or repeated");
        ensure!(periods == 1, "a timer has run {periods} times in one period");
        Ok(())
    }
}
