//! The flow of data from role to role: the traffic of single nodes, added up.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::Serialize;

use super::{Overview, tenths, traffic::rate};
use crate::{
    id::{FunctionId, GroupId, PeerId, UniqueId},
    inspect::{NodeReport, Survey},
};

/// The most flows of an overview. Further ones are left out.
const MAX_FLOWS: usize = 1024;
/// The end of a flow whose nodes run no role.
const NO_ROLE: &str = "no role";

/// The data of one stream, function, pipeline or group that goes from one role to another.
///
/// An end is the name of a role, `a+b` for nodes that run several, or `no role`.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct RoleFlow {
    /// The role that sends.
    pub from: String,
    /// The role that receives.
    pub to: String,
    /// The way in which the data travels.
    pub kind: FlowKind,
    /// The name of the stream, function, pipeline or group, or else its short id.
    pub name: String,
    /// The items, calls or commands a second. It is `None` before a second report, and if the reports do
    /// not say how several roles share it.
    pub rate: Option<f64>,
}

/// The way in which the data of a [`RoleFlow`] travels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum FlowKind {
    /// Items from producers to consumers.
    Stream,
    /// Calls from callers to handlers.
    Call,
    /// The items that one step of a pipeline has finished. Each step gets them from the source, to which a
    /// stage's results return.
    Pipeline,
    /// Commands and queries from clients to the members of their group.
    Client,
    /// The items of outboxes and topics, from members to clients.
    Outbox,
    /// The commands that each reader applies, from the other members.
    Reader,
}

impl fmt::Display for FlowKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stream => "stream",
            Self::Call => "call",
            Self::Pipeline => "pipeline",
            Self::Client => "client",
            Self::Outbox => "outbox",
            Self::Reader => "reader",
        })
    }
}

/// The roles at one end of some flows.
type Ends<'a> = BTreeSet<&'a str>;

/// The roles that take part in the functions and groups of an overview.
struct Participants<'a> {
    of_peer: &'a BTreeMap<PeerId, String>,
    handlers: BTreeMap<FunctionId, Ends<'a>>,
    /// The name of each group, and its members other than readers.
    groups: BTreeMap<GroupId, (String, Ends<'a>)>,
}

impl<'a> Participants<'a> {
    fn new(of_peer: &'a BTreeMap<PeerId, String>, overview: &Overview, survey: &Survey) -> Self {
        let mut all = Self { of_peer, handlers: BTreeMap::new(), groups: BTreeMap::new() };
        for function in &overview.functions {
            let handlers = all.of(function.handlers.iter().map(|handler| handler.peer));
            all.handlers.insert(function.id, handlers);
        }

        for group in &overview.groups {
            all.groups.insert(group.id, (name(&group.id, &group.name), Ends::new()));
        }
        for (peer, report) in survey.reports() {
            let role = all.of([peer]);
            for member in report.members.iter().filter(|member| !member.is_observer) {
                if let Some((_, members)) = all.groups.get_mut(&member.declaration.id) {
                    members.extend(&role);
                }
            }
        }
        all
    }

    /// Returns the roles of those of these peers that are in the catalog.
    fn of(&self, peers: impl IntoIterator<Item = PeerId>) -> Ends<'a> {
        peers.into_iter().filter_map(|peer| self.of_peer.get(&peer)).map(String::as_str).collect()
    }
}

/// The rate of each flow, by its ends, kind and name.
#[derive(Default)]
struct FlowTable<'a>(BTreeMap<(&'a str, &'a str, FlowKind, String), Option<f64>>);

impl<'a> FlowTable<'a> {
    /// Adds a flow for each pair of ends. The rate is that of all pairs, so it counts only if there is one.
    fn add(
        &mut self,
        from: &Ends<'a>,
        to: &Ends<'a>,
        kind: FlowKind,
        name: &str,
        rate: Option<f64>,
    ) {
        let rate = if from.len() == 1 && to.len() == 1 { rate } else { None };
        for (from, to) in from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to))) {
            let key = (from, to, kind, name.to_owned());
            if self.0.len() == MAX_FLOWS && !self.0.contains_key(&key) {
                return;
            }

            let total = self.0.entry(key).or_default();
            if let Some(rate) = rate {
                let before = total.unwrap_or(0.0);
                // All readers apply the same commands.
                *total = Some(if kind == FlowKind::Reader {
                    before.max(rate)
                } else {
                    tenths(before + rate)
                });
            }
        }
    }
}

/// A node's latest report, and the one before it with the seconds between them.
#[derive(Clone, Copy)]
struct ReportPair<'r> {
    latest: &'r NodeReport,
    previous: Option<(&'r NodeReport, f64)>,
}

impl<'r> ReportPair<'r> {
    /// Returns each counter of the latest report, with its value and its growth in a second.
    fn rates<K: Ord, I: Iterator<Item = (K, u64)>>(
        self,
        counters: impl Fn(&'r NodeReport) -> I,
    ) -> impl Iterator<Item = (K, u64, Option<f64>)> {
        let earlier =
            self.previous.map(|(report, seconds)| (BTreeMap::from_iter(counters(report)), seconds));

        counters(self.latest).map(move |(key, count)| {
            let before =
                earlier.as_ref().and_then(|(all, seconds)| Some((*all.get(&key)?, *seconds)));
            (key, count, rate(count, before))
        })
    }
}

/// Returns the flows of an overview whose other parts are complete; none in a network without roles.
pub(super) fn flows(overview: &Overview, survey: &Survey) -> Vec<RoleFlow> {
    if overview.roles.is_empty() {
        return Vec::new();
    }

    let of_peer = BTreeMap::from_iter(overview.peers.iter().map(|peer| match &peer.roles[..] {
        [] => (peer.id, NO_ROLE.to_owned()),
        roles => (peer.id, roles.join("+")),
    }));
    let roles = Participants::new(&of_peer, overview, survey);

    let mut table = FlowTable::default();
    add_streams(&mut table, &roles, overview);
    add_calls(&mut table, &roles, overview);
    for (peer, latest) in survey.reports() {
        let reports = ReportPair { latest, previous: survey.previous(&peer) };
        let own = roles.of([peer]);
        add_pipelines(&mut table, &roles, &own, reports);
        add_groups(&mut table, &roles, &own, reports);
    }

    let flows = table.0.into_iter().map(|((from, to, kind, name), rate)| RoleFlow {
        from: from.to_owned(),
        to: to.to_owned(),
        kind,
        name,
        rate,
    });
    flows.collect()
}

fn add_streams<'a>(table: &mut FlowTable<'a>, roles: &Participants<'a>, overview: &Overview) {
    for stream in &overview.streams {
        let name = name(&stream.id, &stream.name);
        for flow in &stream.flows {
            let (from, to) = (roles.of([flow.producer]), roles.of([flow.consumer]));
            table.add(&from, &to, FlowKind::Stream, &name, flow.rate);
        }
    }
}

fn add_calls<'a>(table: &mut FlowTable<'a>, roles: &Participants<'a>, overview: &Overview) {
    // A source's calls of its stages are part of its pipeline's flows.
    let mut stages = BTreeSet::new();
    for pipeline in &overview.pipelines {
        stages.extend(pipeline.report.stages.iter().map(|stage| (pipeline.source, stage.id)));
    }

    for function in &overview.functions {
        let name = name(&function.id, &function.name);
        let (sources, callers): (Vec<PeerId>, Vec<PeerId>) =
            function.callers.iter().partition(|caller| stages.contains(&(**caller, function.id)));
        let callers = roles.of(callers);

        for handler in &function.handlers {
            let rate = if sources.is_empty() { handler.rate } else { None };
            table.add(&callers, &roles.of([handler.peer]), FlowKind::Call, &name, rate);
        }
    }
}

fn add_pipelines<'a>(
    table: &mut FlowTable<'a>,
    roles: &Participants<'a>,
    source: &Ends<'a>,
    reports: ReportPair<'_>,
) {
    for (at, pipeline) in reports.latest.pipelines.iter().enumerate() {
        let rates = reports.rates(|report| {
            let same = report.pipelines.get(at).filter(|earlier| earlier.name == pipeline.name);
            let counters = same.into_iter().flat_map(|pipeline| {
                pipeline.stages.iter().map(|stage| stage.responses).chain([pipeline.applied])
            });
            counters.enumerate()
        });
        let stages = pipeline.stages.iter().map(|stage| roles.handlers.get(&stage.id));
        let end =
            pipeline.group.iter().map(|(id, _)| roles.groups.get(id).map(|(_, members)| members));

        for (to, (_, _, rate)) in stages.chain(end).zip(rates) {
            if let Some(to) = to {
                table.add(source, to, FlowKind::Pipeline, &pipeline.name, rate);
            }
        }
    }
}

/// Adds the flows of one node's clients and readers.
fn add_groups<'a>(
    table: &mut FlowTable<'a>,
    roles: &Participants<'a>,
    own: &Ends<'a>,
    reports: ReportPair<'_>,
) {
    let counters = reports.rates(|report| {
        let clients = report.clients.iter().flat_map(|(group, client)| {
            [((*group, FlowKind::Client), client.calls), ((*group, FlowKind::Outbox), client.items)]
        });
        let readers = report.members.iter().filter(|member| member.is_observer);
        clients.chain(
            readers.map(|reader| ((reader.declaration.id, FlowKind::Reader), reader.committed)),
        )
    });

    for ((group, kind), count, rate) in counters {
        let Some((name, members)) = roles.groups.get(&group) else { continue };
        let mut ends =
            reports.latest.pipelines.iter().filter_map(|pipeline| pipeline.group.as_ref());
        match kind {
            // A source's commands are its pipeline's flow, as are its calls of the stages.
            FlowKind::Client if ends.any(|(end, _)| *end == group) => {}
            FlowKind::Client => table.add(own, members, kind, name, rate),
            FlowKind::Outbox if count == 0 => {}
            _ => table.add(members, own, kind, name, rate),
        }
    }
}

fn name(id: &UniqueId, intent: &Option<String>) -> String {
    intent.clone().unwrap_or_else(|| id.fmt_short().to_string())
}
