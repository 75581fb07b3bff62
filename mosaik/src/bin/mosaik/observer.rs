//! The command's own node.

use std::{collections::BTreeMap, future::ready, net::SocketAddr, time::Duration};

use anyhow::{Context, anyhow};
use futures::future::select_ok;
use mosaik::{
    Network, PeerId, SecretKey, UniqueId,
    discovery::{self, BootstrapHost, PeerEntry},
    futures::{StreamExt, future::join_all, stream::FuturesUnordered},
    groups::Storage,
    inspect::{HoldOverview, InspectError, Inspector, Overview, PeerOverview, Survey},
    iroh::EndpointAddr,
    network::{CloseReason, NetworkBuilder, RotatedKeys},
    primitives::ShortFmtExt,
    tickets::{Expiration, SharedKey},
};
use tokio::{
    net::lookup_host,
    time::{sleep, timeout},
};

use crate::{
    args::AccessArgs,
    files,
    output::{Output, list},
    ticket,
};

/// The time between the two surveys from which rates follow.
const RATE_SPAN: Duration = Duration::from_secs(1);

/// The most peers that are probed for admission of this node, and the pause between two rounds.
const MAX_ASKED: usize = 16;
const ASKED_AGAIN: Duration = Duration::from_millis(250);

/// The most peers that a text names in one list.
const MAX_NAMED: usize = 3;

#[derive(Debug)]
pub struct Observer {
    pub network: Network,
    pub discovery: discovery::Config,
    pub rotated_keys: Vec<RotatedKeys>,
    /// The key of `--group-key-file`.
    pub group_key: Option<mosaik::groups::GroupKey>,
    pub wait: Duration,
    pub timeout: Duration,
}

impl Observer {
    /// Starts the node with the tickets of the command line.
    pub async fn start(
        mut builder: NetworkBuilder,
        access: &AccessArgs,
        out: &Output,
    ) -> anyhow::Result<Self> {
        let shared = access
            .shared_key_file
            .as_deref()
            .map(|path| files::read_secret(path, out))
            .transpose()?;
        let shared = shared.map(SharedKey::new);

        // Only the key in a data directory is not known before the start.
        if builder.config().secret_key.is_none() && builder.config().data_dir.is_none() {
            builder = builder.with_secret_key(SecretKey::from_bytes(UniqueId::random().as_bytes()));
        }
        let id = builder.config().secret_key.as_ref().map(SecretKey::public);

        let tickets = access.ticket.iter().map(|path| ticket::read_own(path, id));
        let mut tickets = tickets.collect::<anyhow::Result<Vec<_>>>()?;
        let issue = |id| shared.as_ref().map(|key| key.issue(&id, Expiration::Never));
        tickets.extend(id.and_then(issue));
        let discovery = builder.config().discovery.clone().with_tickets(tickets);

        // It joins no group, so it stores none.
        let builder = builder.with_discovery(discovery.clone()).with_storage(Storage::Memory);
        let rotated_keys = builder.config().rotated_keys.values().copied().collect();
        let group_key = builder.config().group_key;
        let network = builder.build().await?;
        if let Some(ticket) = issue(network.local().id()) {
            network.discovery().add_ticket(ticket)?;
        }

        Ok(Self {
            network,
            discovery: discovery.build()?,
            rotated_keys,
            group_key,
            wait: access.wait,
            timeout: access.timeout,
        })
    }

    pub fn inspector(&self) -> &Inspector {
        self.network.inspector()
    }

    /// Returns the other nodes in the catalog.
    pub fn peers(&self) -> Vec<PeerId> {
        self.network.discovery().catalog().peers().map(|peer| *peer.id()).collect()
    }

    /// Returns a peer's short id, with its label `name` if it has one.
    pub fn title(&self, peer: &PeerId) -> String {
        let catalog = self.network.discovery().catalog();
        match catalog.get(peer).and_then(|entry| entry.label("name")) {
            Some(name) => format!("{} ({name})", peer.short()),
            None => peer.short().to_string(),
        }
    }

    /// Returns the titles of the first peers, and the number of the others.
    pub fn titles<'a>(&self, peers: impl IntoIterator<Item = &'a PeerId>) -> String {
        let peers: Vec<_> = peers.into_iter().collect();
        let named = list(peers.iter().take(MAX_NAMED).map(|peer| self.title(peer)));
        match peers.len().saturating_sub(MAX_NAMED) {
            0 => named,
            more => format!("{named} and {more} more"),
        }
    }

    /// Returns each reason once, with the [titles](Self::titles) of the peers that have it.
    pub fn titles_by_reason<R: Ord>(
        &self,
        reasons: impl IntoIterator<Item = (PeerId, R)>,
    ) -> Vec<(R, String)> {
        let mut peers = BTreeMap::<R, Vec<PeerId>>::new();
        for (peer, reason) in reasons {
            peers.entry(reason).or_default().push(peer);
        }

        peers.into_iter().map(|(reason, peers)| (reason, self.titles(&peers))).collect()
    }

    /// Names each member that holds a switch back, with its reason.
    pub fn holds<'a>(&self, holds: impl IntoIterator<Item = &'a HoldOverview>) -> String {
        list(holds.into_iter().map(|hold| format!("{} {}", self.title(&hold.peer), hold.text)))
    }

    /// Waits for a first peer, and takes its catalog. Returns false if none is found in time, or
    /// if those that are found refuse this node.
    pub async fn wait_for_peer(&self) -> bool {
        let discovery = self.network.discovery();
        let mut catalog = discovery.catalog_watch();
        // Commands that start together may find each other first, and know nothing yet.
        let is_observer = |peer: &PeerEntry| peer.label("role") == Some("observer");
        let _ =
            timeout(self.wait, catalog.wait_for(|catalog| !catalog.peers().all(is_observer))).await;

        let mut peers: Vec<_> =
            discovery.catalog().peers().map(|record| (is_observer(record), *record.id())).collect();
        peers.sort();
        let found = !peers.is_empty();

        // Several, since one may be dead or may have only just started.
        let sync = |(_, peer)| timeout(self.timeout, discovery.sync_with(peer));
        let syncs: FuturesUnordered<_> = peers.into_iter().take(3).map(sync).collect();
        let mut synced = syncs.filter(|outcome| ready(matches!(outcome, Ok(Ok(())))));
        let is_admitted = synced.next().await.is_some();
        let _ = timeout(self.timeout / 10, synced.count()).await;

        found && (is_admitted || timeout(self.wait, self.is_refused()).await != Ok(true))
    }

    /// Waits until a peer admits this node or refuses it. A peer that requires tickets waits some
    /// seconds for them first.
    async fn is_refused(&self) -> bool {
        let admits = async |peer| {
            while self.inspector().ping(peer).await.is_err() {
                sleep(ASKED_AGAIN).await;
            }
        };
        let refusal = async {
            while self.network.refused_by().is_none() {
                sleep(ASKED_AGAIN).await;
            }
        };

        let mut admissions: FuturesUnordered<_> =
            self.peers().into_iter().take(MAX_ASKED).map(admits).collect();
        tokio::select! {
            Some(()) = admissions.next() => false,
            () = refusal => true,
        }
    }

    /// Like [`Observer::wait_for_peer`], with an error that gives the cause.
    pub async fn join(&self) -> anyhow::Result<()> {
        if self.wait_for_peer().await {
            return Ok(());
        }

        let name = self.network.name();
        let reason = self.why_alone().await;
        Err(anyhow!("the network \"{name}\" cannot be joined: {reason}"))
    }

    /// Returns the most specific known reason why [`Observer::wait_for_peer`] has failed.
    pub async fn why_alone(&self) -> String {
        let skew = *self.network.discovery().clock_skew().borrow();
        if let Some(skew) = skew {
            return format!("{skew}; correct the wrong clock");
        }

        let mut failure = None;
        if self.network.refused_by().is_none() {
            let mut outcomes = self.ping_bootstrap().await.into_iter();
            failure = outcomes.find_map(|(peer, outcome)| Some((peer, outcome.err()?)));
        }

        match (self.network.refused_by(), failure) {
            (Some(peer), _) => {
                let error = InspectError::NotAdmitted(CloseReason::NoTicket);
                format!("{}: {error}; use --ticket or --shared-key-file", peer.short())
            }
            (None, Some((peer, error))) => format!("{peer}: {error:#}"),
            (None, None) if self.network.is_confined() => {
                "no node was found on this machine; check --network and the network's secret. For other \
                 machines, a network with only a name or tickets needs --open"
                    .into()
            }
            (None, None) => "no node was found; check --network and the network's secret, or name \
                a node with --bootstrap"
                .into(),
        }
    }

    /// Pings each bootstrap node.
    pub async fn ping_bootstrap(&self) -> Vec<(String, anyhow::Result<Duration>)> {
        let ping = async |address: anyhow::Result<EndpointAddr>| {
            Ok(self.inspector().ping(address?).await?.rtt)
        };

        let direct = self.discovery.bootstrap_peers.iter();
        let direct = direct
            .map(async |address| (address.id.short().to_string(), ping(Ok(address.clone())).await));
        let named = self.discovery.bootstrap_hosts.iter();
        let named =
            named.map(async |host| (host.id.short().to_string(), ping(resolve(host).await).await));
        let any = self.discovery.bootstrap_names.iter();
        let any = any.map(async |name| (name.clone(), ping(self.any_node_at(name).await).await));

        let (direct, named, any) = tokio::join!(join_all(direct), join_all(named), join_all(any));
        direct.into_iter().chain(named).chain(any).collect()
    }

    async fn any_node_at(&self, name: &str) -> anyhow::Result<EndpointAddr> {
        let found = lookup_host(name).await.context("the host is not found")?;
        let requests = found.take(MAX_ASKED).map(|address| Box::pin(self.identify(address)));
        let requests = Vec::from_iter(requests);
        anyhow::ensure!(!requests.is_empty(), "the host has no address");

        let (node, _) = select_ok(requests).await?;
        Ok(node)
    }

    async fn identify(&self, address: SocketAddr) -> anyhow::Result<EndpointAddr> {
        let id = self.inspector().identify(address).await?;
        Ok(EndpointAddr::new(id).with_ip_addr(address))
    }

    /// Asks all peers for their reports.
    pub async fn survey(&self) -> Survey {
        let mut survey = Survey::default();
        survey.refresh_all(self.inspector(), self.timeout).await;

        // A node that has joined the catalog meanwhile would be neither ready nor missing.
        let mut late = self.peers();
        late.retain(|peer| survey.response(peer).is_none());
        survey.refresh(self.inspector(), late, self.timeout / 10).await;
        survey
    }

    /// Like [`Observer::survey`], but gives a peer that seems dead the whole timeout too.
    pub async fn survey_patiently(&self) -> Survey {
        let mut survey = Survey::default();
        survey.refresh(self.inspector(), self.peers(), self.timeout).await;
        survey
    }

    /// Like [`Observer::survey`], twice, so that rates are known.
    pub async fn survey_rates(&self) -> Survey {
        let mut survey = self.survey().await;
        sleep(RATE_SPAN).await;
        let responsive = survey.reports().map(|(peer, _)| peer).collect();
        survey.refresh(self.inspector(), responsive, self.timeout).await;
        survey
    }

    /// Returns the overview without this node.
    pub fn overview(&self, survey: &Survey) -> Overview {
        let mut overview = self.inspector().overview(survey);
        overview.peers.retain(|peer| !peer.is_local);
        overview
    }

    /// Like [`Observer::overview`], with one note on all silent peers, and one for each other
    /// reason why peers gave no report.
    pub fn overview_with_notes(&self, survey: &Survey, out: &Output) -> Overview {
        let overview = self.overview(survey);

        let (silent, others): (Vec<_>, Vec<_>) =
            overview.peers.iter().partition(|peer| peer.is_silent);
        let silence = silent.first().and_then(|peer| peer.problem.as_ref());
        let silent = silent.iter().filter_map(|peer| Some((peer.id, silence?)));
        let others = others.iter().filter_map(|peer| Some((peer.id, peer.problem.as_ref()?)));

        for (problem, peers) in self.titles_by_reason(silent.chain(others)) {
            out.note(format_args!("no report from {peers}: {problem}"));
        }
        overview
    }
}

/// Returns true for the node of another command, which is no part of the service.
pub fn is_command(peer: &PeerOverview, survey: &Survey) -> bool {
    let is_member =
        matches!(survey.response(&peer.id), Some(Ok(report)) if !report.members.is_empty());
    !is_member && peer.labels.get("role").is_some_and(|role| role == "observer")
}

async fn resolve(node: &BootstrapHost) -> anyhow::Result<EndpointAddr> {
    let found = lookup_host((node.host.as_str(), node.port)).await;
    let found = found.with_context(|| format!("the host {} is not found", node.host))?;
    Ok(found.fold(EndpointAddr::new(node.id), EndpointAddr::with_ip_addr))
}
