//! The console's event log.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, Utc};
use imbl::Vector;
use serde::Serialize;

use crate::{
    discovery::{Catalog, Event},
    id::{PeerId, UniqueId},
    inspect::{Overview, PeerOverview},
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
pub(super) struct EventLog(Vector<LoggedEvent>);

impl EventLog {
    /// Returns the events whose numbers are greater than `seq`.
    pub(super) fn after(&self, seq: u64) -> Vec<&LoggedEvent> {
        self.0.iter().filter(|event| event.seq > seq).collect()
    }

    fn add(&mut self, date: DateTime<Utc>, kind: &'static str, text: String) {
        // Numbers begin at the date, so that they also grow for a page that outlives this node.
        let time_ms = date.timestamp_millis();
        let seq = self.0.back().map_or(time_ms.unsigned_abs() * 1000, |last| last.seq + 1);
        self.0.push_back(LoggedEvent { seq, time_ms, kind, text });
        if self.0.len() > MAX_EVENTS {
            self.0.pop_front();
        }
    }

    /// Logs a peer that joins or leaves. Only an `earlier` catalog has the name of the latter.
    pub(super) fn peer_changed(&mut self, change: &Event, earlier: &Catalog, date: DateTime<Utc>) {
        match change {
            Event::PeerDiscovered(peer) => {
                let name = peer_name(peer.id(), peer.label("name"));
                self.add(date, "joined", format!("{name} joined the network"));
            }
            Event::PeerDeparted(peer) => {
                let name = peer_name(peer, earlier.get(peer).and_then(|it| it.label("name")));
                self.add(date, "left", format!("{name} left the network"));
            }
            Event::PeerUpdated(_) => {}
        }
    }

    /// Logs the differences between two updates.
    pub(super) fn compare(&mut self, before: &Overview, now: &Overview, date: DateTime<Utc>) {
        let (earlier, present) = (declared(before), declared(now));
        let ids: BTreeSet<_> = earlier.keys().chain(present.keys()).collect();
        for id in ids {
            match (earlier.get(id), present.get(id)) {
                (None, Some(name)) => self.add(date, id.0, format!("{} {name} appeared", id.0)),
                (Some(name), None) => self.add(date, id.0, format!("{} {name} is gone", id.0)),
                _ => {}
            }
        }
        let reported = before.groups.iter().filter(|group| group.reported_by.is_some());
        let earlier: BTreeMap<_, _> = reported.map(|group| (group.id, group)).collect();
        for group in now.groups.iter().filter(|group| group.reported_by.is_some()) {
            let Some(earlier) = earlier.get(&group.id) else { continue };
            let title = format!("{} {}", group.kind, name(&group.id, group.name.as_deref()));
            match (earlier.is_online, group.is_online) {
                (true, false) => self.add(date, "offline", format!("{title} accepts no commands")),
                (false, true) => self.add(date, "online", format!("{title} accepts commands")),
                _ => {}
            }
            if let Some(leader) = group.leader.filter(|leader| Some(*leader) != earlier.leader) {
                let peer = now.peers.iter().find(|peer| peer.id == leader);
                let label = peer.and_then(|peer: &PeerOverview| peer.labels.get("name"));
                let (leader, term) = (peer_name(&leader, label.map(String::as_str)), group.term);
                self.add(date, "leader", format!("{title}: {leader} leads in term {term}"));
            }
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

/// Returns the names of what is produced, served or replicated. A record announces all of these, so
/// none appears only because a report has arrived.
fn declared(overview: &Overview) -> BTreeMap<(&'static str, UniqueId), String> {
    let streams = overview.streams.iter().filter(|it| !it.producers.is_empty());
    let functions = overview.functions.iter().filter(|it| !it.handlers.is_empty());
    let all = (streams.map(|it| ("stream", it.id, &it.name)))
        .chain(functions.map(|it| ("function", it.id, &it.name)))
        .chain(overview.groups.iter().map(|it| ("group", it.id, &it.name)));
    all.map(|(kind, id, known)| ((kind, id), name(&id, known.as_deref()))).collect()
}
