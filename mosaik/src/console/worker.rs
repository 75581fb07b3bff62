//! The task that keeps the console's view of the network.
//!
//! It requests the peers' reports only while a page is open.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::{
    sync::{Notify, broadcast::error::RecvError, watch},
    time::{Instant, MissedTickBehavior, interval, timeout},
};

use super::{feeds::event, log::EventLog};
use crate::{
    Network,
    discovery::{Catalog, Discovery, PeerEntry, PeerEntryVersion},
    id::PeerId,
    inspect::{InspectError, Inspector, NodeReport, Overview, Survey},
};

/// The time between two updates of the page.
pub(super) const UPDATE_INTERVAL: Duration = Duration::from_millis(500);
/// The most reports that are requested for one update. In a larger network each peer is polled less
/// often: every ten seconds with 500 active peers.
const REQUESTS_PER_UPDATE: usize = 25;
/// The longest that the first view waits for the first reports, without which it has no names.
const FIRST_REPORTS: Duration = Duration::from_millis(200);
/// The most requests in flight.
const MAX_REQUESTS: usize = 64;
/// The time for a report. After it the peer counts as dead, and its last report is dropped.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// The time after which a peer that gave no report is polled again.
const AFTER_FAILURE: Duration = Duration::from_secs(5);
/// The same for a peer that announces no stream, function or group and runs no role, in a network of
/// more than [`REQUESTS_PER_UPDATE`].
const IDLE_PEER: Duration = Duration::from_secs(60);

/// Each part of the overview as a server-sent event.
pub(super) type Sections = [Bytes; 8];

/// The network at one update.
#[derive(Debug)]
pub(super) struct NetworkView {
    pub(super) overview: Overview,
    pub(super) sections: Sections,
    pub(super) log: EventLog,
}

/// Hands out receivers of the views. The worker makes views only while there are some.
#[derive(Clone, Debug, Default)]
pub(super) struct NetworkViews {
    latest: watch::Sender<Option<Arc<NetworkView>>>,
    opened: Arc<Notify>,
}

impl NetworkViews {
    pub(super) fn subscribe(&self) -> watch::Receiver<Option<Arc<NetworkView>>> {
        let receiver = self.latest.subscribe();
        self.opened.notify_one();
        receiver
    }
}

/// The schedule of one peer's reports.
struct PeerSchedule {
    /// `None` while a request is in flight.
    due: Option<Instant>,
    /// The version of its record at the last request.
    version: PeerEntryVersion,
}

/// The reason why a peer's report is due, the most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ReportDue {
    /// Its record is new or has changed.
    Changed,
    /// Its pause has ended at this time.
    Since(Instant),
}

pub(super) struct Worker {
    discovery: Discovery,
    inspector: Inspector,
    views: NetworkViews,
    survey: Survey,
    log: EventLog,
    schedules: BTreeMap<PeerId, PeerSchedule>,
    requests: FuturesUnordered<BoxFuture<'static, (PeerId, Result<NodeReport, InspectError>)>>,
}

impl Worker {
    pub(super) fn new(network: &Network) -> (Self, NetworkViews) {
        let views = NetworkViews::default();
        let worker = Self {
            discovery: network.discovery().clone(),
            inspector: network.inspector().clone(),
            views: views.clone(),
            survey: Survey::default(),
            log: EventLog::default(),
            schedules: BTreeMap::new(),
            requests: FuturesUnordered::new(),
        };
        (worker, views)
    }

    pub(super) async fn run(mut self) {
        let mut peers = self.discovery.events();
        let opened = self.views.opened.clone();
        let mut earlier = self.discovery.catalog();
        let mut updates = interval(UPDATE_INTERVAL);
        updates.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            let is_shown = self.views.latest.borrow().is_some();
            tokio::select! {
                () = opened.notified(), if !is_shown => {
                    updates.reset();
                    self.open().await;
                }
                _ = updates.tick(), if is_shown => self.update(),
                Some((peer, response)) = self.requests.next() => self.take(peer, response),
                change = peers.recv() => match change {
                    Ok(change) => {
                        self.log.peer_changed(&change, &earlier, &self.discovery);
                        if peers.is_empty() {
                            earlier = self.discovery.catalog();
                        }
                    }
                    Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return,
                },
            }
        }
    }

    async fn open(&mut self) {
        self.request_reports(&self.discovery.catalog());
        let responses = async {
            while let Some((peer, response)) = self.requests.next().await {
                self.take(peer, response);
            }
        };
        // Later responses are in the next update.
        let _ = timeout(FIRST_REPORTS, responses).await;
        self.publish();
    }

    fn update(&mut self) {
        if self.views.latest.is_closed() {
            self.survey = Survey::default();
            self.schedules.clear();
            self.requests.clear();
            self.views.latest.send_replace(None);
            return;
        }

        let catalog = self.discovery.catalog();
        self.survey.retain(|peer| catalog.get(peer).is_some());
        self.schedules.retain(|peer, _| catalog.get(peer).is_some());
        self.request_reports(&catalog);
        self.publish();
    }

    fn publish(&mut self) {
        let overview = self.inspector.overview(&self.survey);
        if let Some(before) = self.views.latest.borrow().as_ref() {
            self.log.compare(&before.overview, &overview, self.discovery.date());
        }

        let sections = [
            event("peers", &overview.peers),
            event("roles", &overview.roles),
            event("flows", &overview.flows),
            event("streams", &overview.streams),
            event("groups", &overview.groups),
            event("sharded", &overview.sharded),
            event("pipelines", &overview.pipelines),
            event("functions", &overview.functions),
        ];
        let view = NetworkView { overview, sections, log: self.log.clone() };
        self.views.latest.send_replace(Some(Arc::new(view)));
    }

    /// Asks the peers whose records have changed, and then those that have waited longest. Of the
    /// former, those that announce most come first, so that names are known soon.
    fn request_reports(&mut self, catalog: &Catalog) {
        let now = Instant::now();
        let due = catalog.iter().filter_map(|entry| Some((self.report_due(entry, now)?, entry)));
        let mut due: Vec<_> = due.collect();
        due.sort_by_key(|(reason, entry)| (*reason, std::cmp::Reverse(announced(entry))));

        let free = MAX_REQUESTS.saturating_sub(self.requests.len()).min(REQUESTS_PER_UPDATE);
        for (_, entry) in due.into_iter().take(free) {
            let peer = *entry.id();
            let inspector = self.inspector.clone();
            self.schedules
                .insert(peer, PeerSchedule { due: None, version: entry.update_version() });
            let request = async move {
                let response = timeout(REPORT_TIMEOUT, inspector.status(peer)).await;
                (peer, response.unwrap_or(Err(InspectError::Timeout)))
            };
            self.requests.push(request.boxed());
        }
    }

    /// Returns `None` while a request to the peer is in flight, or its pause lasts.
    fn report_due(&self, entry: &PeerEntry, now: Instant) -> Option<ReportDue> {
        match self.schedules.get(entry.id()) {
            Some(PeerSchedule { due: None, .. }) => None,
            Some(PeerSchedule { due: Some(due), version })
                if *version == entry.update_version() =>
            {
                (*due <= now).then_some(ReportDue::Since(*due))
            }
            _ => Some(ReportDue::Changed),
        }
    }

    fn take(&mut self, peer: PeerId, response: Result<NodeReport, InspectError>) {
        let catalog = self.discovery.catalog();
        let (Some(entry), Some(schedule)) = (catalog.get(&peer), self.schedules.get_mut(&peer))
        else {
            return;
        };

        let has_roles = response.as_ref().is_ok_and(|report| !report.roles.is_empty());
        let is_idle =
            announced(entry) == 0 && !has_roles && catalog.peers_count() > REQUESTS_PER_UPDATE;
        let pause = match response {
            _ if is_idle => IDLE_PEER,
            Err(_) => AFTER_FAILURE,
            Ok(_) => Duration::ZERO,
        };
        schedule.due = Some(Instant::now() + pause);

        let is_silent = response.as_ref().is_err_and(InspectError::is_silence);
        self.log.peer_responded(entry, is_silent, self.discovery.date());
        self.survey.insert(peer, response);
    }
}

fn announced(entry: &PeerEntry) -> usize {
    entry.streams().len() + entry.functions().len() + entry.groups().len()
}
