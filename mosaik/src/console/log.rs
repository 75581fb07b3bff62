//! The console's event log.

use std::collections::{BTreeMap, BTreeSet};

use imbl::{OrdSet, Vector};
use jiff::Timestamp;
use serde::Serialize;

use crate::{
    discovery::{Catalog, Discovery, Event, PeerEntry},
    groups::ResultsReport,
    id::{PeerId, UniqueId},
    inspect::{GroupOverview, MemberStatus, Overview, PeerOverview},
};

/// The number of events that are kept.
const MAX_EVENTS: usize = 200;

#[derive(Clone, Debug, Serialize)]
pub(super) struct LoggedEvent {
    pub(super) seq: u64,
    time_ms: i64,
    kind: &'static str,
    text: String,
}

/// The latest events. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct EventLog {
    events: Vector<LoggedEvent>,
    /// The peers in the catalog that were logged as dead.
    silent: OrdSet<PeerId>,
}

impl EventLog {
    /// Returns the events whose numbers are greater than `seq`.
    pub(super) fn after(&self, seq: u64) -> Vec<&LoggedEvent> {
        self.events.iter().filter(|event| event.seq > seq).collect()
    }

    fn add(&mut self, date: Timestamp, kind: &'static str, text: String) {
        // Numbers begin at the date, so that they also grow for a page that outlives this node.
        let time_ms = date.as_millisecond();
        let seq = self.events.back().map_or(time_ms.unsigned_abs() * 1000, |last| last.seq + 1);
        self.events.push_back(LoggedEvent { seq, time_ms, kind, text });
        if self.events.len() > MAX_EVENTS {
            self.events.pop_front();
        }
    }

    /// Logs a peer that joins, leaves or has died. Only an `earlier` catalog has the name of the
    /// latter two.
    pub(super) fn peer_changed(
        &mut self,
        change: &Event,
        earlier: &Catalog,
        discovery: &Discovery,
    ) {
        let date = discovery.date();
        match change {
            Event::PeerDiscovered(peer) => {
                let name = peer_name(peer.id(), peer.label("name"));
                self.add(date, "joined", format!("{name} joined the network"));
            }
            Event::PeerDeparted(peer) => {
                let name =
                    peer_name(peer, earlier.get(peer).and_then(|record| record.label("name")));
                let was_silent = self.silent.remove(peer).is_some();
                match discovery.has_departed(peer) {
                    true => self.add(date, "left", format!("{name} left the network")),
                    false if was_silent => self.add(date, "left", format!("{name} is forgotten")),
                    false => self.add(
                        date,
                        "died",
                        format!("{name} is gone without leaving: it has died or is cut off"),
                    ),
                }
            }
            Event::PeerUpdated(peer) => {
                let before = earlier.get(peer.id());
                if before.is_some_and(|record| record.started_at() < peer.started_at())
                    && !self.silent.contains(peer.id())
                {
                    let name = peer_name(peer.id(), peer.label("name"));
                    self.add(
                        date,
                        "died",
                        format!("{name} has died without leaving, and has restarted"),
                    );
                }
            }
        }
    }

    /// Logs a peer that has stopped responding, or responds again.
    pub(super) fn peer_responded(&mut self, peer: &PeerEntry, is_silent: bool, date: Timestamp) {
        let name = || peer_name(peer.id(), peer.label("name"));
        if is_silent && self.silent.insert(*peer.id()).is_none() {
            self.add(
                date,
                "died",
                format!("{} has died or is cut off: it does not respond", name()),
            );
        } else if !is_silent && self.silent.remove(peer.id()).is_some() {
            self.add(date, "back", format!("{} responds again", name()));
        }
    }

    /// Logs the differences between two updates.
    pub(super) fn compare(&mut self, before: &Overview, now: &Overview, date: Timestamp) {
        let earlier = declared(before);
        let present = declared(now);
        let ids: BTreeSet<_> = earlier.keys().chain(present.keys()).collect();
        for id in ids {
            let (kind, _) = *id;
            match (earlier.get(id), present.get(id)) {
                (None, Some(name)) => self.add(date, kind, format!("{kind} {name} appeared")),
                (Some(name), None) => self.add(date, kind, format!("{kind} {name} is gone")),
                _ => {}
            }
        }

        let reported = before.groups.iter().filter(|group| group.reported_by.is_some());
        let earlier: BTreeMap<_, _> = reported.map(|group| (group.id, group)).collect();
        for group in now.groups.iter().filter(|group| group.reported_by.is_some()) {
            self.compare_group(earlier.get(&group.id).copied(), group, now, date);
        }
    }

    /// Logs the differences between two reports of a group.
    fn compare_group(
        &mut self,
        earlier: Option<&GroupOverview>,
        group: &GroupOverview,
        now: &Overview,
        date: Timestamp,
    ) {
        let title = format!("{} {}", group.kind, name(&group.id, group.name.as_deref()));
        for peer in failed(group) {
            let had_failed =
                earlier.is_some_and(|earlier| failed(earlier).any(|other| other == peer));
            if !had_failed {
                let cause = group.reasons.get(&peer).map_or("", String::as_str);
                let text = format!("{title} has failed on {}: {cause:.512}", name_in(now, &peer));
                self.add(date, "failed", text);
            }
        }

        let Some(earlier) = earlier else { return };
        for (peer, results) in &group.results {
            let Some(before) = earlier.results.get(peer) else { continue };
            for (kind, text) in changes_of_results(before, results) {
                self.add(date, kind, format!("{title} on {} {text:.512}", name_in(now, peer)));
            }
        }

        match (earlier.is_online, group.is_online) {
            (true, false) => self.add(date, "offline", format!("{title} accepts no commands")),
            (false, true) => self.add(date, "online", format!("{title} accepts commands")),
            _ => {}
        }
        if group.tolerated_failures == Some(0) && earlier.tolerated_failures > Some(0) {
            self.add(date, "risk", format!("{title} tolerates no further failure"));
        }

        if let (Some(before), Some(now)) = (&earlier.upgrade, &group.upgrade)
            && before.agreed != now.agreed
        {
            self.add(date, "upgrade", format!("{title} has switched to {}", now.agreed));
        }

        if let Some(leader) = group.leader
            && group.leader != earlier.leader
        {
            let leader = name_in(now, &leader);
            let term = group.term;
            self.add(date, "leader", format!("{title}: {leader} leads in term {term}"));
        }
    }
}

fn name(id: &UniqueId, name: Option<&str>) -> String {
    name.map_or_else(|| id.fmt_short().to_string(), |name| format!("{name:.128}"))
}

fn peer_name(id: &PeerId, label: Option<&str>) -> String {
    let id = id.fmt_short();
    label.map_or_else(|| id.to_string(), |name| format!("{name} ({id})"))
}

fn name_in(overview: &Overview, id: &PeerId) -> String {
    let peer = overview.peers.iter().find(|peer| peer.id == *id);
    peer_name(id, peer.and_then(|peer: &PeerOverview| peer.labels.get("name")).map(String::as_str))
}

/// Returns the kind and the text of each event between two reports of a member.
fn changes_of_results(before: &ResultsReport, now: &ResultsReport) -> Vec<(&'static str, String)> {
    let mut events = Vec::new();
    if let Some(problem) = &now.problem
        && before.problem.is_none()
    {
        events.push(("fault", problem.clone()));
    }
    if let Some((first, last)) = now.recomputed
        && now.recomputed != before.recomputed
    {
        events.push(("recomputed", format!("has computed commands {first} to {last} anew")));
    }
    if now.loads > before.loads {
        events.push(("cured", "has loaded the leader's state".into()));
    }
    events
}

fn failed(group: &GroupOverview) -> impl Iterator<Item = PeerId> {
    group
        .members
        .iter()
        .filter(|member| member.status == MemberStatus::Failed)
        .map(|member| member.peer)
}

/// Returns the names of what is produced, served or replicated. A record announces all of these, so
/// none appears only because a report has arrived.
fn declared(overview: &Overview) -> BTreeMap<(&'static str, UniqueId), String> {
    let streams = overview.streams.iter().filter(|stream| !stream.producers.is_empty());
    let functions = overview.functions.iter().filter(|function| !function.handlers.is_empty());
    let all = (streams.map(|stream| ("stream", stream.id, &stream.name)))
        .chain(functions.map(|function| ("function", function.id, &function.name)))
        .chain(overview.groups.iter().map(|group| ("group", group.id, &group.name)));
    all.map(|(kind, id, known)| ((kind, id), name(&id, known.as_deref()))).collect()
}
