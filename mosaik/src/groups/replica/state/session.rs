//! Client sessions, which make a command apply once however often it is sent.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::outcome::ApplyOutcomeKind;
use crate::{
    groups::{
        replica::encoding::{reply::Reply, response::MachineResponse, session_id::SessionId},
        types::index::Index,
    },
    id::PeerId,
};

/// The most responses kept for one session. Beyond it, the oldest are dropped. So a client or an
/// unconfirmed member has at most this many calls under way, and further ones wait.
pub(crate) const MAX_RESPONSES: usize = 4096;
/// The most bytes of responses kept for one session. Beyond it, the oldest are dropped.
pub(super) const MAX_RESPONSE_BYTES: usize = 16 * 1024 * 1024;
/// The most sessions of members. Beyond it, the least recently used one ends.
pub(super) const MAX_SESSIONS: usize = 256;
/// The same for clients, which open theirs again. An unanswered call of an ended session fails with
/// `Lost`.
pub(super) const MAX_CLIENT_SESSIONS: usize = 4096;
/// The same for the clients of one node.
const MAX_SESSIONS_OF_CLIENT: usize = 16;
/// The most bytes of responses in the sessions of clients that have more than their equal share of
/// it. Beyond it, the least recently used ones lose their responses.
const MAX_CLIENT_BYTES: usize = 256 * 1024 * 1024;
/// The most ended sessions that are remembered, so that an entry proposed twice does not reopen
/// one. Beyond it, the oldest is forgotten.
pub(super) const MAX_ENDED: usize = 1024;

/// A client session. Its calls are applied in the order of their sequence numbers, from 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClientSessionState {
    pub(super) peer: PeerId,
    /// The sequence number of the first kept response.
    pub(super) lowest: u64,
    pub(super) kept: VecDeque<CachedResponse>,
    /// The total size of the kept responses.
    bytes: usize,
    /// The index at which the session was last used.
    pub(super) used: Index,
    /// True if the peer calls as a client, and not as a member.
    pub(super) is_client: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CachedResponse {
    pub(super) index: Index,
    pub(super) response: MachineResponse,
}

impl CachedResponse {
    pub(super) fn without_reply(&self) -> Self {
        let response = match &self.response {
            MachineResponse::Applied(_) => MachineResponse::Applied(Reply::new(&[])),
            MachineResponse::Skipped(_) => MachineResponse::panicked(Box::default()),
            other => other.clone(),
        };
        Self { index: self.index, response }
    }
}

impl ClientSessionState {
    pub(super) fn new(peer: PeerId, lowest: u64, used: Index) -> Self {
        Self { peer, lowest, kept: VecDeque::new(), bytes: 0, used, is_client: false }
    }

    /// Returns the next expected sequence number.
    pub(super) fn next(&self) -> u64 {
        self.lowest + self.kept.len() as u64
    }

    /// Stores the response to the next call, and drops the oldest responses beyond the limits.
    pub(super) fn keep(&mut self, index: Index, response: MachineResponse) {
        let kept = CachedResponse { index, response };
        self.bytes += kept.response.len();
        self.kept.push_back(kept);
        while self.kept.len() > MAX_RESPONSES || self.bytes > MAX_RESPONSE_BYTES {
            self.drop_first();
        }
    }

    /// Drops the responses below this sequence number, which the caller has received.
    pub(super) fn release(&mut self, lowest_outstanding: u64) {
        while self.lowest < lowest_outstanding && !self.kept.is_empty() {
            self.drop_first();
        }
    }

    /// Skips to this sequence number, if calls before it are missing.
    pub(super) fn continue_at(&mut self, next: u64) {
        if self.next() != next {
            *self = Self { is_client: self.is_client, ..Self::new(self.peer, next, self.used) };
        }
    }

    fn drop_first(&mut self) {
        if let Some(kept) = self.kept.pop_front() {
            self.bytes -= kept.response.len();
            self.lowest += 1;
        }
    }

    /// Returns the outcome of a duplicate call.
    pub(super) fn repeat(&self, sequence: u64) -> (Index, ApplyOutcomeKind) {
        let kept = sequence.checked_sub(self.lowest);
        match kept.and_then(|offset| self.kept.get(usize::try_from(offset).ok()?)) {
            Some(kept) => (kept.index, ApplyOutcomeKind::Repeated(kept.response.clone())),
            None => (Index::zero(), ApplyOutcomeKind::Forgotten),
        }
    }
}

/// All sessions of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Sessions {
    pub(super) open: BTreeMap<SessionId, ClientSessionState>,
    /// The most recently ended sessions, oldest first.
    pub(super) ended: VecDeque<SessionId>,
}

impl Sessions {
    /// Opens a member's session, and ends the member's other sessions, whose processes are gone.
    pub(super) fn open(&mut self, id: SessionId, peer: PeerId, now: Index) -> OpenSessionOutcome {
        if let Some(outcome) = self.reopen(id, peer, now) {
            return outcome;
        }

        let mut ended = self.end_all(peer);
        ended.extend(self.end_idlest(MAX_SESSIONS, |session| !session.is_client));
        self.open.insert(id, ClientSessionState::new(peer, 1, now));
        OpenSessionOutcome::Open { ended }
    }

    pub(super) fn open_client(&mut self, id: SessionId, peer: PeerId, now: Index) {
        if self.reopen(id, peer, now).is_none() {
            self.end_idlest(MAX_SESSIONS_OF_CLIENT, |session| {
                session.is_client && session.peer == peer
            });
            self.end_idlest(MAX_CLIENT_SESSIONS, |session| session.is_client);
            let session = ClientSessionState::new(peer, 1, now);
            self.open.insert(id, ClientSessionState { is_client: true, ..session });
        }
    }

    /// Returns the outcome of opening a session that is known already.
    fn reopen(&mut self, id: SessionId, peer: PeerId, now: Index) -> Option<OpenSessionOutcome> {
        match self.open.get_mut(&id) {
            Some(session) if session.peer != peer => Some(OpenSessionOutcome::Foreign),
            Some(session) => {
                session.used = now;
                Some(OpenSessionOutcome::Open { ended: Vec::new() })
            }
            None => self.ended.contains(&id).then_some(OpenSessionOutcome::Ended),
        }
    }

    /// Ends the least recently used of the selected sessions, if there are `limit` of them.
    fn end_idlest(
        &mut self,
        limit: usize,
        selects: impl Fn(&ClientSessionState) -> bool,
    ) -> Option<SessionId> {
        let selected = || self.open.iter().filter(|(_, session)| selects(session));
        selected().nth(limit - 1)?;
        let idlest = *selected().min_by_key(|(id, session)| (session.used, **id))?.0;
        self.end(idlest);
        Some(idlest)
    }

    /// Keeps the responses of all clients within their limit, after this session has got new ones.
    pub(super) fn limit_client_bytes(&mut self, id: SessionId) {
        let is_large = |session: &ClientSessionState| {
            session.is_client && session.bytes > MAX_CLIENT_BYTES / MAX_CLIENT_SESSIONS
        };
        if !self.open.get(&id).is_some_and(is_large) {
            return;
        }

        let mut large: Vec<_> =
            self.open.values_mut().filter(|session| is_large(session)).collect();
        large.sort_by_key(|session| std::cmp::Reverse(session.used));

        let mut bytes = 0;
        for session in large {
            bytes += session.bytes;
            if bytes > MAX_CLIENT_BYTES {
                session.release(u64::MAX);
            }
        }
    }

    /// Returns the sessions of members, or those of clients.
    pub(super) fn of_class(
        &self,
        is_client: bool,
    ) -> impl Iterator<Item = (&SessionId, &ClientSessionState)> {
        self.open.iter().filter(move |(_, session)| session.is_client == is_client)
    }

    /// Opens a session that comes from another incarnation, even if it has ended in this one.
    pub(super) fn resume(&mut self, id: SessionId, peer: PeerId, next: u64, now: Index) {
        if !self.open.contains_key(&id) {
            self.ended.retain(|ended| *ended != id);
            self.open(id, peer, now);
            self.open.insert(id, ClientSessionState::new(peer, next, now));
        }
    }

    /// Like [`Self::resume`], for a session whose process may be gone. It displaces no other session.
    pub(super) fn adopt(&mut self, id: SessionId, peer: PeerId, next: u64, now: Index) {
        if !self.open.contains_key(&id)
            && self.of_class(false).count() < MAX_SESSIONS
            && !self.ended.contains(&id)
            && self.of_class(false).all(|(_, session)| session.peer != peer)
        {
            self.open.insert(id, ClientSessionState::new(peer, next, now));
        }
    }

    /// Ends the sessions of a member, and returns their ids.
    pub(super) fn end_all(&mut self, peer: PeerId) -> Vec<SessionId> {
        let of_peer = |(_, session): &(&SessionId, &ClientSessionState)| session.peer == peer;
        let ending: Vec<SessionId> =
            self.of_class(false).filter(of_peer).map(|(id, _)| *id).collect();
        ending.iter().for_each(|id| self.end(*id));
        ending
    }

    fn end(&mut self, id: SessionId) {
        if self.open.remove(&id).is_some() {
            self.ended.push_back(id);
            if self.ended.len() > MAX_ENDED {
                self.ended.pop_front();
            }
        }
    }
}

/// The result of opening a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum OpenSessionOutcome {
    /// The session is open, and has displaced those in `ended`.
    Open { ended: Vec<SessionId> },
    /// The session has ended before, and is not reopened.
    Ended,
    /// The session belongs to another peer.
    Foreign,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(seed: u8) -> PeerId {
        iroh::SecretKey::from_bytes(&[seed; 32]).public()
    }

    fn reply(bytes: usize) -> MachineResponse {
        MachineResponse::Applied(Reply::new(&vec![0; bytes]))
    }

    #[test]
    fn responses_are_kept_until_acknowledged() {
        let mut session = ClientSessionState::new(peer(1), 1, Index::zero());
        (1..=5_u64).for_each(|n| session.keep(Index(n * 10), reply(n as usize)));
        session.release(3);
        assert_eq!((session.lowest, session.next(), session.bytes), (3, 6, 12));
        assert_eq!(session.repeat(3), (Index(30), ApplyOutcomeKind::Repeated(reply(3))));
        assert_eq!(session.repeat(2), (Index::zero(), ApplyOutcomeKind::Forgotten));
        // More than there is to release.
        session.release(u64::MAX);
        assert_eq!((session.lowest, session.next(), session.bytes), (6, 6, 0));
    }

    #[test]
    fn session_that_never_acknowledges_loses_its_oldest_responses() {
        let mut session = ClientSessionState::new(peer(1), 1, Index::zero());
        (0..MAX_RESPONSES as u64 + 10).for_each(|n| session.keep(Index(n), reply(1)));
        assert_eq!((session.lowest, session.kept.len()), (11, MAX_RESPONSES));
        session.keep(Index(1), reply(MAX_RESPONSE_BYTES - 10));
        assert_eq!((session.kept.len(), session.bytes), (11, MAX_RESPONSE_BYTES));
        let next = session.next();
        session.keep(Index(1), reply(MAX_RESPONSE_BYTES + 1));
        assert_eq!((session.kept.len(), session.bytes, session.next()), (0, 0, next + 1));
    }

    fn ended(ids: &[u64]) -> OpenSessionOutcome {
        OpenSessionOutcome::Open { ended: ids.iter().copied().map(SessionId).collect() }
    }

    #[test]
    fn a_session_that_has_ended_is_not_opened_again() {
        let mut sessions = Sessions::default();
        let [a, b, c] = [SessionId(1), SessionId(2), SessionId(3)];
        assert_eq!(sessions.open(a, peer(1), Index(1)), ended(&[]));
        assert_eq!(sessions.open(c, peer(2), Index(1)), ended(&[]));
        assert_eq!(sessions.open(c, peer(1), Index(1)), OpenSessionOutcome::Foreign);
        assert_eq!(sessions.open(b, peer(1), Index(1)), ended(&[1]));
        // A late request from a process that is gone ends no session.
        assert_eq!(sessions.open(a, peer(1), Index(2)), OpenSessionOutcome::Ended);
        assert_eq!(sessions.open(b, peer(1), Index(2)), ended(&[]));
        assert_eq!(sessions.open.keys().copied().collect::<Vec<_>>(), [b, c]);
        assert_eq!(sessions.end_all(peer(1)), [b]);
        assert_eq!(sessions.open(b, peer(1), Index(3)), OpenSessionOutcome::Ended);
    }

    #[test]
    fn clients_displace_only_clients() {
        let mut sessions = Sessions::default();
        sessions.open(SessionId(0), peer(0), Index(0));
        let peers: Vec<_> = (0..=255).map(peer).collect();
        for n in 1..=MAX_CLIENT_SESSIONS as u64 {
            sessions.open_client(SessionId(n), peers[n as usize % 256], Index(n));
        }
        assert!(sessions.ended.is_empty());
        sessions.open_client(SessionId(9000), peers[5], Index(9000));
        let another = iroh::SecretKey::from_bytes(blake3::hash(b"another").as_bytes()).public();
        sessions.open_client(SessionId(9001), another, Index(9000));
        assert_eq!(sessions.ended, [SessionId(5), SessionId(1)]);
        assert_eq!(sessions.end_all(peer(0)), [SessionId(0)]);
    }

    #[test]
    fn idle_clients_lose_large_responses_first() {
        let mut sessions = Sessions::default();
        let large = reply(MAX_RESPONSE_BYTES);
        for n in 0..=(MAX_CLIENT_BYTES / MAX_RESPONSE_BYTES) as u8 {
            let id = SessionId(n.into());
            sessions.open_client(id, peer(n), Index(n.into()));
            sessions.open.get_mut(&id).unwrap().keep(Index(1), large.clone());
            sessions.limit_client_bytes(id);
        }
        let lost = sessions.open.iter().filter(|(_, session)| session.kept.is_empty());
        assert_eq!(lost.map(|(id, session)| (id.0, session.next())).collect::<Vec<_>>(), [(0, 2)]);
    }

    #[test]
    fn idle_session_ends_when_the_limit_is_exceeded() {
        let mut sessions = Sessions::default();
        let owner = |n: u64| peer(n.to_le_bytes()[0]);
        for n in 0..MAX_SESSIONS as u64 {
            assert_eq!(sessions.open(SessionId(n), owner(n), Index(n + 1)), ended(&[]));
        }
        assert_eq!(sessions.open(SessionId(0), owner(0), Index(5000)), ended(&[]));
        let mut another = [7; 32];
        another[31] = 8;
        let another = iroh::SecretKey::from_bytes(&another).public();
        assert_eq!(sessions.open(SessionId(9999), another, Index(5000)), ended(&[1]));
        assert_eq!((sessions.open.len(), &sessions.ended), (MAX_SESSIONS, &[SessionId(1)].into()));
    }
}
