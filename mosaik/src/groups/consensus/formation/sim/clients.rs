//! One client on each host, with one call at a time.

use rand::RngExt;

use super::{raft::Kind, world::World};
use crate::groups::{
    replica::{
        encoding::session_id::SessionId,
        replay::tests::{Edit, call},
        state::{Control, LogPayload},
    },
    types::index::Index,
};

#[derive(Default)]
pub(super) struct SimClient {
    /// Zero while it has none.
    pub(super) session: SessionId,
    /// The number of answered calls in the session.
    completed: u64,
    /// The number that the unanswered call appends.
    pub(super) pending: Option<u64>,
    /// The highest index that it has read.
    version: Index,
}

impl SimClient {
    pub(super) fn end_session(&mut self) {
        *self = Self { version: self.version, ..Self::default() };
    }
}

impl World {
    pub(super) fn write(&mut self, host: usize) {
        let Some(item) = self.next_request(host) else { return };
        let Some(own) = &self.rafts[host] else { return };
        let leads = |other: &usize| {
            self.rafts[*other].as_ref().is_some_and(|raft| {
                self.passes(host, *other) && Some(raft.member) == own.leader && raft.is_online()
            })
        };
        if let Some(leader) =
            (0..self.hosts.len()).find(leads).and_then(|other| self.rafts[other].as_mut())
        {
            leader.propose(Kind::Item(item));
        }
    }

    fn next_request(&mut self, host: usize) -> Option<LogPayload> {
        let time_us = self.time_us();
        let is_late = self.now > self.writes_end();
        let raft = self.rafts[host]
            .as_ref()
            .filter(|raft| raft.is_revealed && !self.hosts[host].observer)?;
        let peer = self.hosts[host].peer;
        let client = &mut self.hosts[host].client;
        let before = std::mem::replace(&mut client.version, raft.replica.index());
        if client.version < before && self.plan.replays() {
            self.broken = Some(format!("host {host}: version {} after {before}", client.version));
        }
        let next = raft.replica.session(client.session).map(|session| session.next);
        if let Some(number) = client.pending {
            if next > Some(client.completed + 1) {
                (client.pending, client.completed) = (None, client.completed + 1);
                self.oracle.acknowledged.insert(number);
            } else if next <= Some(client.completed) {
                client.end_session();
            }
        }
        if is_late || !self.rng.random_bool(0.03) {
            return None;
        }
        if client.session == SessionId(0) {
            client.session = SessionId(self.rng.random());
        }
        let session = client.session;
        let sequence = client.completed + 1;
        if raft.replica.session(session).is_none() {
            return Some(LogPayload::control(time_us, &Control::OpenSession { session, peer }));
        }
        let number = *client.pending.get_or_insert_with(|| self.oracle.number(session, sequence));
        Some(call(time_us, session, sequence, &[Edit::Push(number)]))
    }
}
