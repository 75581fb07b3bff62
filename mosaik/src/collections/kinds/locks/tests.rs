//! The state of locks, without a network.

use bytes::BytesMut;
use iroh::SecretKey;

use super::state::{
    LockKind, LockState,
    LockStatus::{self, *},
    MAX_WAITERS, op,
};
use crate::{
    collections::{
        fuzzing::raw_command::words,
        store::{CollectionKind, CommandContext, CommandOrigin, ExpiryTrigger},
        types::wire::CommandReader,
    },
    id::PeerId,
    schema,
};

const LEASE_US: u64 = 100;

struct Table {
    state: LockState<u8>,
    peers: [PeerId; 3],
    now_us: u64,
}

impl Table {
    fn at(now_us: u64) -> Self {
        let peers = [1, 2, 3].map(|seed| SecretKey::from_bytes(&[seed; 32]).public());
        Self { state: LockState::default(), peers, now_us }
    }

    fn apply(&mut self, op: u8, peer: usize, claim: u64) -> LockStatus {
        let mut command = words(op).value(&7_u8).number(claim);
        if matches!(op, op::LOCK | op::TRY_LOCK) {
            command = command.number(1).number(LEASE_US);
        }
        let at = &CommandOrigin { index: 1, time_us: self.now_us, caller: self.peers[peer] };
        let (input, response) = (CommandReader(command.bytes()), &mut BytesMut::new());
        let step = CommandContext { input, at, response, events: &mut |_| {} };
        LockKind::step(&mut self.state, step).unwrap();
        schema::decode(response).unwrap()
    }

    fn pass(&mut self, micros: u64) {
        self.now_us += micros;
        LockKind::end(&mut self.state, &ExpiryTrigger::Until(self.now_us), &mut |_| {});
    }
}

#[test]
fn waiters_get_the_lock_in_order_with_growing_tokens() {
    let mut table = Table::at(1000);
    let claimed = [0, 1, 2, 1].map(|peer| table.apply(op::LOCK, peer, peer as u64));
    assert_eq!(claimed, [Held(1000), Waiting, Waiting, Waiting]);
    assert_eq!(table.apply(op::TRY_LOCK, 2, 9), Absent);
    for (holder, next, token) in [(0, 1, 1001), (1, 2, 1002)] {
        table.apply(op::RELEASE, holder, holder as u64);
        assert_eq!(table.apply(op::RENEW, next, next as u64), Held(token));
    }
    table.apply(op::RELEASE, 2, 2);
    assert_eq!(table.state.token(&7), None);
}

#[test]
fn only_its_owner_renews_or_releases_a_claim() {
    let mut table = Table::at(1000);
    table.apply(op::LOCK, 0, 5);
    assert_eq!([op::RENEW, op::RELEASE].map(|op| table.apply(op, 1, 5)), [Absent; 2]);
    assert_eq!(table.state.token(&7), Some(1000));
}

#[test]
fn lease_ends_unless_it_is_renewed_and_takes_the_waiters_of_its_node() {
    let mut table = Table::at(1000);
    for (peer, claim) in [(0, 1), (0, 2), (1, 3)] {
        table.apply(op::LOCK, peer, claim);
    }
    table.pass(LEASE_US - 1);
    assert_eq!(table.apply(op::RENEW, 0, 1), Held(1000));
    table.pass(LEASE_US - 1);
    assert_eq!(table.state.token(&7), Some(1000));
    table.pass(1);
    let renewed = [(0, 1), (0, 2), (1, 3)].map(|(peer, claim)| table.apply(op::RENEW, peer, claim));
    assert_eq!(renewed, [Absent, Absent, Held(1199)]);
}

#[test]
fn waiter_beyond_the_limit_is_refused_until_one_leaves() {
    let mut table = Table::at(1000);
    let last = MAX_WAITERS as u64;
    (0..=last).for_each(|claim| assert_ne!(table.apply(op::LOCK, 0, claim), Full));
    assert_eq!(table.apply(op::LOCK, 0, last + 1), Full);
    table.apply(op::RELEASE, 0, 17);
    assert_eq!(table.apply(op::LOCK, 0, last + 1), Waiting);
}
