//! `describe`.

use std::{collections::BTreeSet, io};

use anyhow::Context;
use mosaik::{
    inspect::{Declaration, NodeReport, TypeReport},
    primitives::ShortFmtExt,
};

use crate::{
    observer::Observer,
    output::{Output, Tone, list, time},
    select,
};

pub async fn run(observer: &Observer, peer: &str, out: &Output) -> anyhow::Result<()> {
    let peer = select::peer(observer, peer)?;
    let report = observer.inspector().describe(peer).await;
    let report = report.with_context(|| format!("{} is not described", observer.title(&peer)))?;
    Ok(out.either(&report, || {
        out.parts(["node ".into(), Tone::Bold.of(peer)])?;
        out.line(format_args!("  mosaik {}, up for {}", report.version, time(report.uptime)))?;
        let catalog = observer.network.discovery().catalog();
        if let Some(entry) = catalog.get(&peer) {
            let labels = entry.labels().iter().map(|(name, value)| format!("{name}={value}"));
            detail("labels", &list(labels), out)?;
            detail("addresses", &list(entry.address().ip_addrs()), out)?;
        }
        parts(observer, &report, out)
    })?)
}

fn parts(observer: &Observer, report: &NodeReport, out: &Output) -> io::Result<()> {
    for it in &report.producers {
        let state = if it.is_online { "online" } else { "offline" };
        let (sent, count) = (it.sent, it.subscriptions.len());
        let state = format!("{state}; sent: {sent}, subscriptions: {count}");
        declaration("produces", &it.declaration, &state, out)?;
    }
    for it in &report.consumers {
        let (received, missed, count) = (it.received, it.missed, it.producers.len());
        let state = format!("received: {received}, missed: {missed}, producers: {count}");
        declaration("consumes", &it.declaration, &state, out)?;
        for (peer, reason) in &it.refusals {
            detail("refused", &format!("{}: {reason}", observer.title(peer)), out)?;
        }
    }
    for it in &report.handlers {
        let state =
            format!("served: {}, failed: {}, running: {}", it.served, it.failed, it.inflight);
        declaration("serves", &it.declaration, &state, out)?;
    }
    for it in &report.callers {
        declaration("calls", &it.declaration, &format!("handlers: {}", it.handlers.len()), out)?;
    }
    for it in &report.members {
        let state = if it.is_online { "online" } else { "offline" };
        let leader = it.leader.map_or("none".into(), |leader| observer.title(&leader));
        let state =
            format!("{state}; leader: {leader}, term: {}, index: {}", it.term, it.committed);
        let verb = if it.is_observer { "observes" } else { "member of" };
        declaration(&format!("{verb} {}", it.kind), &it.declaration, &state, out)?;
        for field in &it.fields {
            let columns = list(field.columns.iter().map(|it| format!("{}: {}", it.role, name(it))));
            let role = if field.name.is_empty() { "entries" } else { &field.name };
            detail(role, &format!("{} of {} ({columns})", field.kind, field.len), out)?;
        }
        definitions(it.fields.iter().flat_map(|field| &field.columns), out)?;
        detail(
            "disk",
            if it.has_storage_failed { "has failed; see the node's log" } else { "" },
            out,
        )?;
    }
    Ok(())
}

fn declaration(verb: &str, it: &Declaration, state: &str, out: &Output) -> io::Result<()> {
    out.line("")?;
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
