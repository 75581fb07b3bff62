//! `describe`.

use std::{collections::BTreeSet, io};

use anyhow::{Context, anyhow};
use mosaik::{
    PeerId,
    inspect::{
        Declaration, MemberReport, NodeReport, OutboxReport, ServicesReport, TypeReport,
        UpgradeOverview,
    },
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
    let group =
        select::group(&overview, name).map_err(|error| anyhow!("{no_peer}. Also, {error}"))?;
    let member = group.reported_by.with_context(|| format!("no member of {name} has reported"))?;
    let reports = observer.inspector().describe_one(member, group.id).await?.members;
    let report = reports.iter().find(|it| it.declaration.id == group.id);
    let report = report.with_context(|| format!("{} has left {name}", observer.title(&member)))?;
    Ok(out.either(&json!({ "group": group, "report": report }), || {
        let leader = group.leader.map_or("none".into(), |leader| observer.title(&leader));
        let state = format!(
            "{}; leader: {leader}, term: {}, index: {}",
            group.status, group.term, group.committed
        );
        declaration(&group.kind, &report.declaration, &state, out)?;
        out.parts([Tone::Dim.of("  tolerates "), groups::tolerance(group)])?;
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
        let rows = group.members.iter().map(|it| groups::member_cells(observer, group, it).into());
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
            let reasons = Some(health.unready.join("; ")).filter(|it| !it.is_empty());
            detail("ready", &reasons.map_or("yes".into(), |it| format!("no: {it}")), out)?;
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
    let declaration = |verb: &str, it, state: &str, out: &Output| {
        out.line("")?;
        declaration(verb, it, state, out)
    };
    for it in &report.producers {
        let state = if it.is_online { "online" } else { "offline" };
        let sent = it.sent;
        let count = it.subscriptions.len();
        let state = format!("{state}; sent: {sent}, subscriptions: {count}");
        declaration("produces", &it.declaration, &state, out)?;
    }
    for it in &report.consumers {
        let received = it.received;
        let missed = it.missed;
        let count = it.producers.len();
        let state = format!("received: {received}, missed: {missed}, producers: {count}");
        declaration("consumes", &it.declaration, &state, out)?;
        for (peer, reason) in &it.refusals {
            detail("refused", &format!("{}: {reason}", observer.title(peer)), out)?;
        }
    }
    for it in &report.handlers {
        let errors = it.errors.map(|count| format!(" ({count} with an error)")).unwrap_or_default();
        let state = format!(
            "served: {}{errors}, failed: {}, running: {}",
            it.served, it.failed, it.inflight
        );
        declaration("serves", &it.declaration, &state, out)?;
    }
    for it in &report.callers {
        declaration("calls", &it.declaration, &format!("handlers: {}", it.handlers.len()), out)?;
    }
    for it in &report.members {
        let state = if it.failure().is_some() {
            "failed"
        } else if it.is_online {
            "online"
        } else {
            "offline"
        };
        let leader = it.leader.map_or("none".into(), |leader| observer.title(&leader));
        let state =
            format!("{state}; leader: {leader}, term: {}, index: {}", it.term, it.committed);
        let verb = if it.is_observer { "observes" } else { "member of" };
        declaration(&format!("{verb} {}", it.kind), &it.declaration, &state, out)?;
        let unready = it.health.as_ref().and_then(|it| it.unready.as_deref());
        match it.failure() {
            Some(cause) => detail("cause", cause, out)?,
            None => detail("not ready", unready.unwrap_or_default(), out)?,
        }
        fields(it, out)?;
        if let Some(upgrade) = it.upgrade.as_ref().map(|it| UpgradeOverview::of(peer, it)) {
            detail("agreed", &upgrade.agreed.to_string(), out)?;
            detail("own", &list(upgrade.others.values()), out)?;
            detail("held back", &observer.holds(&upgrade.holds), out)?;
        }
        if let Some(results) = &it.results {
            detail("build", if it.fields.is_empty() { &results.build } else { "" }, out)?;
            detail("results", &groups::remarks_on_results(results, it.is_online).join("; "), out)?;
        }
        detail(
            "disk",
            if it.has_storage_failed { "has failed; see the node's log" } else { "" },
            out,
        )?;
    }
    Ok(())
}

fn fields(it: &MemberReport, out: &Output) -> io::Result<()> {
    for field in &it.fields {
        let columns = list(field.columns.iter().map(|it| format!("{}: {}", it.role, name(it))));
        let role = if field.name.is_empty() { "entries" } else { &field.name };
        detail(role, &format!("{} of {} ({columns})", field.kind, field.len), out)?;
    }
    definitions(it.fields.iter().flat_map(|field| &field.columns), out)?;
    it.services.iter().try_for_each(|it| services(it, out))
}

fn services(it: &ServicesReport, out: &Output) -> io::Result<()> {
    let requests = it.client_requests;
    let keys = it.keys;
    detail("clients", &format!("requests: {requests}, keys of once: {keys}"), out)?;
    for (name, due) in &it.timers {
        let due = due.map_or("no deadline".into(), |due| format!("due {due}"));
        detail("timer", &format!("{name}: {due}"), out)?;
    }
    for OutboxReport { name, len, subscribers, lags, .. } in &it.outboxes {
        let name = if name.is_empty() { String::new() } else { format!("{name}; ") };
        detail("outbox", &format!("{name}items: {len}, subscribers: {subscribers}"), out)?;
        lags.iter()
            .try_for_each(|(name, lag)| detail("", &format!("{name}: {lag} behind"), out))?;
    }
    Ok(())
}

fn declaration(verb: &str, it: &Declaration, state: &str, out: &Output) -> io::Result<()> {
    let id = Tone::Dim.of(format_args!(" {}", it.id.short()));
    out.parts([format!("{verb} ").into(), Tone::Bold.of(it.name()), id])?;
    detail("state", state, out)?;
    detail("zone", it.zone.as_deref().unwrap_or_default(), out)?;
    let options = it.options.iter().map(|(name, value)| format!("{name}: {value}"));
    detail("options", &options.collect::<Vec<_>>().join("; "), out)?;
    it.types.iter().try_for_each(|it| detail(&it.role, &name(it), out))?;
    definitions(&it.types, out)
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
    for schema in types.into_iter().filter_map(|it| it.schema.as_ref()) {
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
