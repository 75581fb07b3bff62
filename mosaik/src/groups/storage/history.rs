//! Detects a data directory that was rolled back or copied.
//!
//! Such a member has forgotten votes and entries that it acknowledged. So each member reports how
//! far its disk has come, the others store that, and they show it to the member in each handshake.
//! An observer shows nothing: it gets the member's history, and gives up its own copy.
//!
//! Members report at their start, and four times a second during writes. So the loss of only the
//! latest writes may go undetected. A group of one detects nothing.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::StoredMember;
use crate::{groups::types::ids::MemberId, id::PeerId};

/// The most starts that a member remembers, and the most members whose marks it keeps. Beyond it the
/// oldest is forgotten, and proves nothing any more.
const MAX_MARKS: usize = 256;

/// The progress of a member's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct DiskMark {
    /// The number of the member's start, from 1.
    start: u64,
    /// A random number, which distinguishes two starts from copies of one directory.
    nonce: u64,
    /// The number of votes, appends and snapshots that were stored since that start.
    writes: u64,
}

/// The last mark of each start of a member, and of each other member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StartHistory {
    starts: VecDeque<DiskMark>,
    witnessed: VecDeque<(MemberId, DiskMark)>,
}

impl StartHistory {
    pub(crate) fn mark(&self) -> Option<DiskMark> {
        self.starts.back().copied()
    }

    /// Returns the marks of a peer's members.
    pub(crate) fn marks_of(&self, peer: &PeerId) -> Vec<(MemberId, DiskMark)> {
        self.witnessed.iter().filter(|(member, _)| member.is_of(peer)).copied().collect()
    }

    /// Returns the member's own marks alone.
    pub(crate) fn own(&self) -> Self {
        Self { starts: self.starts.clone(), witnessed: VecDeque::new() }
    }

    /// Returns true if this member has seen a mark of `member` that its history lacks.
    pub(crate) fn refutes(&self, member: MemberId, history: &Self) -> bool {
        self.witnessed.iter().any(|(id, mark)| *id == member && !history.includes(mark))
    }

    pub(super) fn start(&mut self, nonce: u64) {
        let start = self.mark().map_or(0, |last| last.start).saturating_add(1);
        push_bounded(&mut self.starts, DiskMark { start, nonce, writes: 0 });
    }

    pub(super) fn count_write(&mut self) {
        if let Some(mark) = self.starts.back_mut() {
            mark.writes = mark.writes.saturating_add(1);
        }
    }

    pub(crate) fn witness(&mut self, member: MemberId, mark: DiskMark) {
        let at = self.witnessed.iter().position(|(known, _)| *known == member);
        let known = at.and_then(|at| self.witnessed.remove(at));
        let latest = known.map_or(mark, |(_, known)| known.max(mark));
        push_bounded(&mut self.witnessed, (member, latest));
    }

    /// Returns an upper bound on the encoded size.
    pub(super) fn size(&self) -> u64 {
        ((self.starts.len() + self.witnessed.len()) * size_of::<(MemberId, DiskMark)>()) as u64
    }

    fn includes(&self, mark: &DiskMark) -> bool {
        match self.starts.iter().find(|own| own.start == mark.start) {
            Some(own) => own.nonce == mark.nonce && own.writes >= mark.writes,
            None => self.starts.front().is_some_and(|oldest| mark.start < oldest.start),
        }
    }
}

fn push_bounded<T>(list: &mut VecDeque<T>, value: T) {
    if list.len() >= MAX_MARKS {
        list.pop_front();
    }
    list.push_back(value);
}

/// A member's knowledge of a peer's disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Testimony {
    pub(crate) marks: Vec<(MemberId, DiskMark)>,
    /// From a leader: its term, and the last index that the member has acknowledged. It covers the
    /// writes since the last mark.
    pub(crate) acknowledged: Vec<(MemberId, u64, u64)>,
}

impl Testimony {
    /// Returns true if the member once had more on its disk than it has now.
    pub(crate) fn refutes(&self, member: &StoredMember) -> bool {
        let stored = (member.vote.map_or(0, |(term, _)| term), member.last_index());
        self.marks.iter().any(|(id, mark)| *id == member.id && !member.history.includes(mark))
            || self
                .acknowledged
                .iter()
                .any(|(id, term, index)| *id == member.id && stored < (*term, Some(*index)))
    }
}
