//! The whole network at one moment, from the catalog and the reports of its nodes.

mod flows;
mod groups;
mod roles;
mod shards;
mod traffic;
mod upgrades;

use std::collections::BTreeMap;

use serde::Serialize;

pub use self::{
    flows::{FlowKind, RoleFlow},
    groups::{GroupOverview, GroupStatus, MemberOverview, MemberRole, MemberStatus},
    roles::RoleOverview,
    shards::{HostOverview, ShardedOverview},
    traffic::{FlowOverview, FunctionOverview, HandlerErrors, PeerRate, StreamOverview},
    upgrades::{GroupVersion, HoldOverview, UpgradeOverview},
};
use super::{InspectError, Inspector, RoleReport, Survey};
use crate::{
    discovery::{Catalog, PeerEntry},
    id::{PeerId, Tag, UniqueId},
    pipelines::PipelineReport,
};

/// The nodes of a network, and its streams, functions and groups in the order of their names.
///
/// A node that has not reported contributes only what its record announces.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Overview {
    /// The nodes in the catalog, this one included.
    pub peers: Vec<PeerOverview>,
    /// The streams.
    pub streams: Vec<StreamOverview>,
    /// The groups and collections.
    pub groups: Vec<GroupOverview>,
    /// The sharded services. Their groups are among `groups`.
    pub sharded: Vec<ShardedOverview>,
    /// The functions.
    pub functions: Vec<FunctionOverview>,
    /// The pipelines, once for each source.
    pub pipelines: Vec<PipelineOverview>,
    /// The roles that any node declares, in the order of their declaration.
    pub roles: Vec<RoleOverview>,
    /// The data that goes from role to role, in at most 1,024 flows.
    pub flows: Vec<RoleFlow>,
}

/// A pipeline at one source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct PipelineOverview {
    /// The node that submits the items.
    pub source: PeerId,
    /// Its path and state.
    #[serde(flatten)]
    pub report: PipelineReport,
}

/// One node.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct PeerOverview {
    /// Its id.
    pub id: PeerId,
    /// True for the node that made the overview.
    pub is_local: bool,
    /// Its socket addresses and relays.
    pub addresses: Vec<String>,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its tags, other than those of its labels.
    pub tags: Vec<Tag>,
    /// The roles that it runs.
    pub roles: Vec<String>,
    /// Its start by its own clock, in milliseconds since 1970.
    pub started_ms: i64,
    /// The round-trip time to it, in milliseconds.
    pub rtt_ms: Option<f64>,
    /// The peers to which it has reported a lane over TCP. It reaches all others by QUIC alone.
    pub tcp_peers: Vec<PeerId>,
    /// True if the survey has its report.
    pub has_reported: bool,
    /// The reason why it gave no report, if one was requested.
    pub problem: Option<String>,
    /// True if it was polled and has sent no response at all: it is dead or cut off.
    pub is_silent: bool,
    /// The reasons why it is not ready; empty if it is ready, or has not reported them.
    pub unready: Vec<String>,
}

impl Inspector {
    /// Combines this node's catalog with the reports of a survey.
    #[must_use]
    pub fn overview(&self, survey: &Survey) -> Overview {
        let catalog = self.0.parts.discovery.catalog();
        let declared = roles::declared(survey);
        let peers = catalog
            .iter()
            .map(|entry| self.peer_overview(entry, catalog.local_id(), &declared, survey));
        let mut peers: Vec<_> = peers.collect();
        peers.sort_by_key(|peer| peer.id);

        let mut groups = groups::groups(&catalog, survey);
        let overview = Overview {
            roles: roles::roles(declared, &peers, survey),
            peers,
            streams: traffic::streams(&catalog, survey),
            sharded: shards::services(&catalog, survey, &mut groups),
            groups,
            functions: traffic::functions(&catalog, survey),
            pipelines: pipelines(&catalog, survey),
            flows: Vec::new(),
        };
        Overview { flows: flows::flows(&overview, survey), ..overview }
    }

    fn peer_overview(
        &self,
        entry: &PeerEntry,
        local: PeerId,
        roles: &[RoleReport],
        survey: &Survey,
    ) -> PeerOverview {
        let id = *entry.id();
        let address = entry.address();
        let relays = address.relay_urls().map(ToString::to_string);
        let of_label = |(name, value)| Tag::hash(format!("{name}={value}").as_bytes());
        let of_labels: Vec<Tag> = entry.labels().iter().map(of_label).collect();

        let rtt = self.0.parts.discovery.rtt(&id);
        let response = survey.response(&id);
        let report = response.and_then(Result::ok);
        let health = report.and_then(|report| report.health.as_ref());

        PeerOverview {
            id,
            is_local: id == local,
            addresses: address.ip_addrs().map(ToString::to_string).chain(relays).collect(),
            labels: entry.labels().clone(),
            tags: entry.tags().iter().filter(|tag| !of_labels.contains(tag)).copied().collect(),
            roles: roles::of_peer(roles, entry, survey),
            started_ms: entry.started_at().as_millisecond(),
            rtt_ms: rtt.map(|rtt| tenths(rtt.as_secs_f64() * 1000.0)),
            tcp_peers: report.map(|report| report.tcp_peers.clone()).unwrap_or_default(),
            has_reported: response.is_some_and(|response| response.is_ok()),
            problem: response.and_then(Result::err).map(ToString::to_string),
            is_silent: response.and_then(Result::err).is_some_and(InspectError::is_silence),
            unready: health.map(|health| health.unready.clone()).unwrap_or_default(),
        }
    }
}

fn pipelines(catalog: &Catalog, survey: &Survey) -> Vec<PipelineOverview> {
    let mut all = Vec::new();
    for (source, node) in survey.reports().filter(|(peer, _)| catalog.get(peer).is_some()) {
        all.extend(
            node.pipelines.iter().map(|report| PipelineOverview { source, report: report.clone() }),
        );
    }
    all.sort_by(|a, b| (&a.report.name, a.source).cmp(&(&b.report.name, b.source)));
    all
}

/// Rounds to one decimal.
fn tenths(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}

/// Sorts by name, with the nameless last.
fn by_name<T>(all: BTreeMap<UniqueId, T>, name: impl Fn(&T) -> &Option<String>) -> Vec<T> {
    let mut all: Vec<T> = all.into_values().collect();
    all.sort_by(|a, b| (name(a).is_none(), name(a)).cmp(&(name(b).is_none(), name(b))));
    all
}
