//! `describe`.

use std::{collections::BTreeSet, io, time::Duration};

use anyhow::{Context, anyhow};
use mosaik::{
    PeerId,
    inspect::{
        Declaration, MemberReport, NodeReport, OutboxReport, ServicesReport, TypeReport,
        UpgradeOverview,
    },
    pipelines::PipelineReport,
    primitives::ShortFmtExt,
};
use serde_json::json;

use super::groups;
use crate::{
    observer::Observer,
    output::{Output, Tone, list, time},
    select,
};

pub async fn run(observer: &Observer, name: &str, out: &Output) -> anyhow::Result<()> {
    let no_peer = match select::peer(observer, name).await {
        Ok(peer) => return node(observer, peer, out).await,
        Err(error) => error,
    };

    let overview = observer.overview_with_notes(&observer.survey().await, out);
    let sources =
        Vec::from_iter(overview.pipelines.iter().filter(|source| source.report.name == name));
    if !sources.is_empty()
        && overview.groups.iter().all(|group| group.name.as_deref() != Some(name))
    {
        return Ok(out.either(&sources, || {
            sources
                .iter()
                .try_for_each(|source| pipeline(observer, source.source, &source.report, out))
        })?);
    }

    let group =
        select::group(&overview, name).map_err(|error| anyhow!("{no_peer}. Also, {error}"))?;
    let member = group.reported_by.with_context(|| format!("no member of {name} has reported"))?;
    let reports = observer.inspector().describe_one(member, group.id).await?.members;
    let report = reports.iter().find(|report| report.declaration.id == group.id);
    let report = report.with_context(|| format!("{} has left {name}", observer.title(&member)))?;

    Ok(out.either(&json!({ "group": group, "report": report }), || {
        let leader = group.leader.map_or("none".into(), |leader| observer.title(&leader));
        let state = format!(
            "{}; leader: {leader}, term: {}, index: {}",
            group.status, group.term, group.committed
        );
        declaration(&group.kind, &report.declaration, &state, out)?;
        out.parts([Tone::Dim.of("  tolerates "), groups::tolerance(group.tolerated_failures)])?;
        fields(report, out)?;
        if let Some(upgrade) = &group.upgrade {
            detail("agreed", &upgrade.agreed.to_string(), out)?;
            if !upgrade.others.is_empty() {
                let member = observer.title(&member);
                let text = format!("the types of {member}; `mosaik describe PEER` has the others");
                detail("shown", &text, out)?;
            }
        }

        out.line("")?;
        let rows =
            group.members.iter().map(|member| groups::member_cells(observer, group, member).into());
        out.table(&groups::MEMBER_HEADING, rows.collect())
    })?)
}

async fn node(observer: &Observer, peer: PeerId, out: &Output) -> anyhow::Result<()> {
    let report = observer.inspector().describe(peer).await;
    let report = report.with_context(|| format!("{} is not described", observer.title(&peer)))?;

    Ok(out.either(&report, || {
        out.parts(["node ".into(), Tone::Bold.of(peer)])?;
        out.line(format_args!("  mosaik {}, up for {}", report.version, time(report.uptime)))?;
        if let Some(health) = &report.health {
            let reasons = health.unready.join("; ");
            let ready =
                if reasons.is_empty() { "yes".to_owned() } else { format!("no: {reasons}") };
            detail("ready", &ready, out)?;
        }

        let catalog = observer.network.discovery().catalog();
        if let Some(entry) = catalog.get(&peer) {
            let labels = entry.labels().iter().map(|(name, value)| format!("{name}={value}"));
            detail("labels", &list(labels), out)?;
            detail("addresses", &list(entry.address().ip_addrs()), out)?;
        }

        parts(observer, peer, &report, out)
    })?)
}

fn parts(observer: &Observer, peer: PeerId, report: &NodeReport, out: &Output) -> io::Result<()> {
    for producer in &report.producers {
        let state = if producer.is_online { "online" } else { "offline" };
        let sent = producer.sent;
        let count = producer.subscriptions.len();
        let state = format!("{state}; sent: {sent}, subscriptions: {count}");
        section("produces", &producer.declaration, &state, out)?;
    }

    for consumer in &report.consumers {
        let received = consumer.received;
        let missed = consumer.missed;
        let count = consumer.producers.len();
        let state = format!("received: {received}, missed: {missed}, producers: {count}");
        section("consumes", &consumer.declaration, &state, out)?;
        for (peer, reason) in &consumer.refusals {
            detail("refused", &format!("{}: {reason}", observer.title(peer)), out)?;
        }
    }

    for handler in &report.handlers {
        let errors =
            handler.errors.map(|count| format!(" ({count} with an error)")).unwrap_or_default();
        let state = format!(
            "served: {}{errors}, failed: {}, running: {}",
            handler.served, handler.failed, handler.inflight
        );
        section("serves", &handler.declaration, &state, out)?;
    }

    for caller in &report.callers {
        let state = format!("handlers: {}", caller.handlers.len());
        section("calls", &caller.declaration, &state, out)?;
    }

    for source in &report.pipelines {
        out.line("")?;
        pipeline(observer, peer, source, out)?;
    }

    for member in &report.members {
        membership(observer, peer, member, out)?;
    }
    Ok(())
}

/// Prints a pipeline at one source.
fn pipeline(
    observer: &Observer,
    source: PeerId,
    report: &PipelineReport,
    out: &Output,
) -> io::Result<()> {
    let PipelineReport { name, window, submitted, retries, failed, .. } = report;
    out.parts([
        "pipeline ".into(),
        Tone::Bold.of(name),
        format!(" on {}", observer.title(&source)).into(),
    ])?;

    detail("path", &report.path(), out)?;
    let handlers = report.stages.iter().map(|stage| format!("{}: {}", stage.name, stage.handlers));
    detail("handlers", &list(handlers), out)?;

    let state =
        format!("window: {window}, submitted: {submitted}, retries: {retries}, failed: {failed}");
    detail("state", &state, out)?;
    if let Some(waits_for) = &report.waits_for {
        let age = time(Duration::from_millis(report.oldest_ms));
        detail("oldest", &format!("{age}; waits for {waits_for}"), out)?;
    }
    detail("unusable", report.unusable.as_deref().unwrap_or_default(), out)
}

/// Prints a node's part in one group.
fn membership(
    observer: &Observer,
    peer: PeerId,
    member: &MemberReport,
    out: &Output,
) -> io::Result<()> {
    let state = if member.failure().is_some() {
        "failed"
    } else if member.is_online {
        "online"
    } else {
        "offline"
    };
    let leader = member.leader.map_or("none".into(), |leader| observer.title(&leader));
    let state =
        format!("{state}; leader: {leader}, term: {}, index: {}", member.term, member.committed);
    let verb = if member.is_observer { "observes" } else { "member of" };
    section(&format!("{verb} {}", member.kind), &member.declaration, &state, out)?;

    let unready = member.health.as_ref().and_then(|health| health.unready.as_deref());
    match member.failure() {
        Some(cause) => detail("cause", cause, out)?,
        None => detail("not ready", unready.unwrap_or_default(), out)?,
    }
    fields(member, out)?;

    if let Some(upgrade) = &member.upgrade {
        let upgrade = UpgradeOverview::of(peer, upgrade);
        detail("agreed", &upgrade.agreed.to_string(), out)?;
        detail("own", &list(upgrade.others.values()), out)?;
        detail("held back", &observer.holds(&upgrade.holds), out)?;
    }

    if let Some(results) = &member.results {
        detail("build", if member.fields.is_empty() { &results.build } else { "" }, out)?;
        detail("results", &groups::remarks_on_results(results, member.is_online).join("; "), out)?;
    }

    if member.has_storage_failed {
        detail("disk", "has failed; see the node's log", out)?;
    }
    Ok(())
}

/// Prints a declaration after an empty line.
fn section(verb: &str, declared: &Declaration, state: &str, out: &Output) -> io::Result<()> {
    out.line("")?;
    declaration(verb, declared, state, out)
}

fn fields(member: &MemberReport, out: &Output) -> io::Result<()> {
    for field in &member.fields {
        let columns =
            list(field.columns.iter().map(|column| format!("{}: {}", column.role, name(column))));
        let role = if field.name.is_empty() { "entries" } else { &field.name };
        detail(role, &format!("{} of {} ({columns})", field.kind, field.len), out)?;
    }
    definitions(member.fields.iter().flat_map(|field| &field.columns), out)?;
    member.services.iter().try_for_each(|report| services(report, out))
}

fn services(report: &ServicesReport, out: &Output) -> io::Result<()> {
    let requests = report.client_requests;
    let keys = report.keys;
    detail("clients", &format!("requests: {requests}, keys of once: {keys}"), out)?;

    for (name, due) in &report.timers {
        let due = due.map_or("no deadline".into(), |due| format!("due {due}"));
        detail("timer", &format!("{name}: {due}"), out)?;
    }

    for OutboxReport { name, len, subscribers, lags, .. } in &report.outboxes {
        let name = if name.is_empty() { String::new() } else { format!("{name}; ") };
        detail("outbox", &format!("{name}items: {len}, subscribers: {subscribers}"), out)?;
        lags.iter()
            .try_for_each(|(name, lag)| detail("", &format!("{name}: {lag} behind"), out))?;
    }
    Ok(())
}

fn declaration(verb: &str, declared: &Declaration, state: &str, out: &Output) -> io::Result<()> {
    let id = Tone::Dim.of(format_args!(" {}", declared.id.short()));
    out.parts([format!("{verb} ").into(), Tone::Bold.of(declared.name()), id])?;

    detail("state", state, out)?;
    detail("zone", declared.zone.as_deref().unwrap_or_default(), out)?;
    let options = declared.options.iter().map(|(name, value)| format!("{name}: {value}"));
    detail("options", &options.collect::<Vec<_>>().join("; "), out)?;

    declared.types.iter().try_for_each(|report| detail(&report.role, &name(report), out))?;
    definitions(&declared.types, out)
}

fn name(report: &TypeReport) -> String {
    let unknown = || format!("(a schema too large to send, {})", report.fingerprint.short());
    report.schema.as_ref().map_or_else(unknown, ToString::to_string)
}

/// Prints each struct and enum of these types once.
fn definitions<'a>(
    types: impl IntoIterator<Item = &'a TypeReport>,
    out: &Output,
) -> io::Result<()> {
    let mut seen = BTreeSet::new();
    for schema in types.into_iter().filter_map(|report| report.schema.as_ref()) {
        for line in format!("{schema:#}").lines().skip(1) {
            if seen.insert(line.to_owned()) {
                detail("", line, out)?;
            }
        }
    }
    Ok(())
}

/// Prints an indented line, unless its text is empty.
fn detail(name: &str, text: &str, out: &Output) -> io::Result<()> {
    if text.is_empty() {
        Ok(())
    } else {
        out.parts([Tone::Dim.of(format!("  {name:<9} ")), text.into()])
    }
}
