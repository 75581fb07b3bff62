//! The state of locks: for each key, a queue of claims whose first is the holder.

use std::{
    fmt,
    sync::{Arc, Weak},
};

use bytes::{Bytes, BytesMut};
use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize, de::Error as _};

use super::{
    LockCommand,
    dismissal::{self, BlockedClaim},
    encoding::LOCKS,
};
use crate::{
    collections::{
        handles::changes::ChangeSource,
        store::{
            CollectionKind, Columns, CommandContext, CurrentState, EntryExpiry, ExpiryIndex,
            ExpiryTrigger, FieldServices, KindEncoding, Owner, RowChange, RowInput, RowSink,
            StateWriter, cell,
            element::{decode_key, encode_migrated, take_key},
            put_owner, row_command, take_owner,
        },
        types::{
            value::Key,
            wire::{CommandReader, Malformed, StateReader, put_bytes, put_number},
        },
    },
    groups::{
        MemberState,
        member::content::RowCommand,
        services::clients::{wait_for_news, wait_until_current},
    },
    schema::{self, DecodeError, Schema, checked_schema_of, sealed},
    util::blob::BlobSlice,
};

/// The most waiters for one key. A further one is refused.
pub(super) const MAX_WAITERS: usize = 10_000;

/// Opcodes: the first byte of a command. The key follows. All but `REVOKE` and `TOKEN` then have the
/// number of a claim, and respond with its status.
pub(in crate::collections) mod op {
    /// The start time of the caller's node and the lease follow.
    pub(in crate::collections) const LOCK: u8 = 0;
    pub(in crate::collections) const TRY_LOCK: u8 = 1;
    pub(in crate::collections) use crate::collections::store::{RELEASE, RENEW};
    pub(in crate::collections) const REVOKE: u8 = 2;
    /// It is read-only.
    pub(in crate::collections) const TOKEN: u8 = 3;
}

/// Reads the token, the deadline and the claims that follow a lock's key in a state.
fn take_holding(input: &mut CommandReader<'_>) -> Result<(u64, u64, Vector<LockClaim>), Malformed> {
    let token = input.number()?;
    let deadline_us = input.number()?;
    let count = input.number()?;
    let claims = (0..count).map(|_| take_claim(input)).collect::<Result<_, _>>()?;
    Ok((token, deadline_us, claims))
}

fn take_claim(input: &mut CommandReader<'_>) -> Result<LockClaim, Malformed> {
    Ok(LockClaim { owner: take_owner(input)?, number: input.number()?, lease_us: input.number()? })
}

pub(in crate::collections) fn skip_holding(input: &mut CommandReader<'_>) -> Result<(), Malformed> {
    take_holding(input).map(drop)
}

/// The state of one claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum LockStatus {
    Absent,
    Waiting,
    /// It holds the lock with this token, and its lease has just begun again.
    Held(u64),
    /// It was not added, since the key has too many waiters.
    Full,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LockClaim {
    owner: Owner,
    /// A random number of its owner's choice.
    number: u64,
    lease_us: u64,
}

#[derive(Clone)]
struct LockEntry<K> {
    key: Arc<K>,
    token: u64,
    /// The end of the holder's lease, in microseconds since 1970.
    deadline_us: u64,
    /// Never empty.
    claims: Vector<LockClaim>,
}

/// The locks that are held at one version: a plain value that is cheap to clone.
#[derive(Clone)]
pub struct LockState<K: Key> {
    /// By the encoding of the key.
    locks: OrdMap<Bytes, LockEntry<K>>,
    last_token: u64,
    expiries: ExpiryIndex,
}

/// A change of [`Locks`](super::Locks).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockChange<K> {
    /// A lock has a new holder.
    Acquired {
        /// Its key.
        key: K,
        /// The holder's fencing token.
        token: u64,
    },
    /// A lock was released or revoked, or its lease has ended, and it has no waiter.
    Freed {
        /// Its key.
        key: K,
    },
}

/// The encoded and the decoded key, and the new holder's token.
type LockEvent<K> = (Bytes, Arc<K>, Option<u64>);

#[doc(hidden)]
#[derive(Debug)]
pub struct LockKind<K>(std::marker::PhantomData<fn() -> K>);

/// A waiter's request to learn of its turn: the encoded key, and the number of its claim.
pub(super) type TurnRequest = (Bytes, u64);

pub(super) fn function_name(field: &str) -> String {
    format!("locks {field}")
}

/// Waits a while, and returns true if the claim is no longer waiting; `None` if the member is offline.
pub(super) async fn await_turn<K: Key>(
    core: Weak<MemberState>,
    current: CurrentState<LockState<K>>,
    (key, number): TurnRequest,
) -> Option<bool> {
    let core = core.upgrade()?;
    let position =
        || current().locks.get(&key)?.claims.iter().position(|claim| claim.number == number);
    if position().is_none() {
        wait_until_current(&core).await?;
    }

    let has_turn = || position().is_none_or(|position| position == 0);
    wait_for_news(&core, has_turn).await?;
    Some(has_turn())
}

impl<K: Key> LockState<K> {
    /// Returns the fencing token of the key's holder, if it has one.
    #[must_use]
    pub fn token(&self, key: &K) -> Option<u64> {
        let mut encoded = BytesMut::new();
        sealed::locally(|| schema::encode_canonical_into(key, &mut encoded)).ok()?;
        self.locks.get(&encoded[..]).map(|lock| lock.token)
    }

    /// Iterates over the locks that are held: each key with its token and the number of its waiters.
    pub fn iter(&self) -> impl Iterator<Item = (&K, u64, usize)> {
        self.locks.values().map(|lock| (&*lock.key, lock.token, lock.claims.len() - 1))
    }

    /// Converts each key, for a [migration](crate::guide::upgrading). A lock stays taken until its
    /// lease ends, so its holder has time to notice. Its waiters are dropped, since they cannot renew.
    ///
    /// # Panics
    /// If two keys become one, or a new key cannot be encoded. That fails the migration.
    #[must_use]
    pub fn map<L: Key>(&self, mut convert: impl FnMut(&K) -> L) -> LockState<L> {
        let mut state = LockState { last_token: self.last_token, ..LockState::default() };
        for LockEntry { key, token, deadline_us, claims } in self.locks.values().cloned() {
            let key = Arc::new(convert(&key));
            let claims = claims.take(1);
            state.insert(encode_migrated(&*key), LockEntry { key, token, deadline_us, claims });
        }

        assert!(state.locks.len() == self.locks.len(), "two keys of locks have become one");
        state
    }

    /// Returns the claims of other nodes behind each holder that has less than half of its lease left, and
    /// less than `limit_us`.
    pub(super) fn blocked_claims(&self, now_us: u64, limit_us: u64) -> Vec<(Owner, BlockedClaim)> {
        let ending =
            self.expiries.due_from(0, &ExpiryTrigger::Until(now_us.saturating_add(limit_us)));

        let mut blocked = Vec::new();
        for (key, lock) in ending.filter_map(|key| self.locks.get_key_value(key)) {
            let holder = lock.claims[0];
            let overdue_us = limit_us.min(holder.lease_us / 2);
            if lock.deadline_us > now_us.saturating_add(overdue_us) {
                continue;
            }

            for waiter in lock.claims.iter().filter(|claim| claim.owner != holder.owner) {
                let claim = BlockedClaim {
                    key: key.clone(),
                    number: waiter.number,
                    holder_token: lock.token,
                    overdue_us,
                };
                blocked.push((waiter.owner, claim));
            }
        }
        blocked
    }

    fn insert(&mut self, key: Bytes, lock: LockEntry<K>) {
        self.expiries.add(EntryExpiry::Until(lock.deadline_us), &key);
        self.locks.insert(key, lock);
    }

    fn remove(&mut self, key: &[u8]) -> Option<(Bytes, LockEntry<K>)> {
        let (key, lock) = self.locks.remove_with_key(key)?;
        self.expiries.remove(EntryExpiry::Until(lock.deadline_us), &key);
        Some((key, lock))
    }

    /// Gives a lock that is not in the table to its first claim, if it has one.
    fn grant(
        &mut self,
        (key, mut lock): (Bytes, LockEntry<K>),
        now_us: u64,
        events: &mut dyn FnMut(LockEvent<K>),
    ) {
        let Some(holder) = lock.claims.front() else { return events((key, lock.key, None)) };

        // The time keeps tokens growing after a restore, a recovery or a new founding.
        self.last_token = self.last_token.saturating_add(1).max(now_us);
        #[cfg(any(test, feature = "faults"))]
        if crate::test_hooks::faults::is_present(crate::test_hooks::faults::Fault::ReusesTokens) {
            self.last_token = now_us / 1_000_000;
        }

        lock.token = self.last_token;
        lock.deadline_us = now_us.saturating_add(holder.lease_us);
        events((key.clone(), lock.key.clone(), Some(lock.token)));
        self.insert(key, lock);
    }

    /// Takes a lock from its holder. Returns false if it is free.
    fn pass_on(&mut self, key: &[u8], now_us: u64, events: &mut dyn FnMut(LockEvent<K>)) -> bool {
        let Some((key, mut lock)) = self.remove(key) else { return false };
        lock.claims.pop_front();
        self.grant((key, lock), now_us, events);
        true
    }

    /// Applies a command on one claim. A repeated one changes nothing but the lease.
    fn step_claim(
        &mut self,
        op: u8,
        key: &[u8],
        CommandContext { mut input, at, events, .. }: CommandContext<'_, LockEvent<K>>,
    ) -> Result<LockStatus, Malformed> {
        let number = input.number()?;
        let new = match op {
            op::LOCK | op::TRY_LOCK => {
                let owner = Owner { peer: at.caller, life: input.number()? };
                let lease_us = input.number()?;
                Some((LockClaim { owner, number, lease_us }, take_key::<K>(key)?))
            }
            _ => None,
        };
        input.finish()?;

        let is_own = |claim: &LockClaim| claim.number == number && claim.owner.peer == at.caller;
        let Some(lock) = self.locks.get_mut(key) else {
            let Some((claim, decoded)) = new else { return Ok(LockStatus::Absent) };
            let claims = Vector::unit(claim);
            let lock = LockEntry { key: Arc::new(decoded), token: 0, deadline_us: 0, claims };
            self.grant((Bytes::copy_from_slice(key), lock), at.time_us, events);
            return Ok(LockStatus::Held(self.last_token));
        };

        Ok(match (lock.claims.iter().position(is_own), new) {
            (Some(0), _) if op == op::RELEASE => {
                self.pass_on(key, at.time_us, events);
                LockStatus::Absent
            }
            (Some(position), _) if op == op::RELEASE => {
                lock.claims.remove(position);
                LockStatus::Absent
            }
            (Some(0), _) => {
                let renewed_us = at.time_us.saturating_add(lock.claims[0].lease_us);
                self.expiries.remove(EntryExpiry::Until(lock.deadline_us), key);
                lock.deadline_us = lock.deadline_us.max(renewed_us);
                self.expiries.add(EntryExpiry::Until(lock.deadline_us), key);
                LockStatus::Held(lock.token)
            }
            (Some(_), _) => LockStatus::Waiting,
            (None, Some(_)) if op == op::LOCK && lock.claims.len() > MAX_WAITERS => {
                LockStatus::Full
            }
            (None, Some((claim, _))) if op == op::LOCK => {
                lock.claims.push_back(claim);
                LockStatus::Waiting
            }
            (None, _) => LockStatus::Absent,
        })
    }

    fn take_lock(&mut self, input: &mut CommandReader<'_>) -> Result<(), Malformed> {
        let key = input.bytes()?;
        let (token, deadline_us, claims) = take_holding(input)?;
        if claims.is_empty() || self.locks.contains_key(key) {
            return Err(Malformed);
        }

        let lock = LockEntry { key: Arc::new(decode_key(key)?), token, deadline_us, claims };
        self.insert(Bytes::copy_from_slice(key), lock);
        Ok(())
    }

    fn encoded(&self) -> BytesMut {
        let mut out = BytesMut::new();
        LockKind::encode(self, &mut out);
        out
    }
}

impl<K: Key> CollectionKind for LockKind<K> {
    type State = LockState<K>;
    type Event = LockEvent<K>;

    const METHODS: &[&str] = &["lock", "try_lock", "revoke"];
    const IS_STRICT: bool = true;
    const IS_LIMITED: bool = false;

    fn encoding() -> &'static KindEncoding {
        &LOCKS
    }

    fn schemas() -> Vec<Arc<Schema>> {
        vec![checked_schema_of::<K>()]
    }

    fn columns() -> Columns {
        let key = checked_schema_of::<K>();
        let number = checked_schema_of::<u64>;
        let holder = checked_schema_of::<String>();
        vec![("key", key), ("token", number()), ("holder", holder), ("waiters", number())]
    }

    fn rows(state: &Self::State, row: RowSink<'_>) {
        state.locks.iter().all(|(key, LockEntry { token, claims, .. })| {
            let holder = claims[0].owner.peer.fmt_short().to_string();
            row(&[key, &cell(token), &cell(&holder), &cell(&(claims.len() - 1))])
        });
    }

    fn row_change((key, _, token): &Self::Event) -> RowChange {
        match token {
            Some(token) => RowChange::new("acquired", &[key, &cell(token)]),
            None => RowChange::new("freed", &[key]),
        }
    }

    fn command_of_row(row: &mut RowInput<'_>) -> Result<RowCommand, String> {
        if !row.is_removal {
            return Err("only a program can hold a lock; `del` revokes one".into());
        }
        let command = row_command(&LockCommand::<K>::Revoke(row.cell()?))?;
        Ok(RowCommand { unchanged: Some("the lock is free"), ..command })
    }

    fn step(
        state: &mut Self::State,
        CommandContext { mut input, at, response, events }: CommandContext<'_, Self::Event>,
    ) -> Result<(), Malformed> {
        let op = input.byte()?;
        let key = input.bytes()?;

        let encoded = match op {
            op::LOCK | op::TRY_LOCK | op::RENEW | op::RELEASE => {
                cell(&state.step_claim(op, key, CommandContext { input, at, response, events })?)
            }
            op::REVOKE => {
                input.finish()?;
                cell(&state.pass_on(key, at.time_us, events))
            }
            op::TOKEN => {
                input.finish()?;
                cell(&state.locks.get(key).map(|lock| lock.token))
            }
            _ => return Err(Malformed),
        };

        response.extend_from_slice(&encoded);
        Ok(())
    }

    fn len(state: &Self::State) -> usize {
        state.locks.len()
    }

    fn size(state: &Self::State) -> usize {
        state.encoded().len()
    }

    fn stored_size(state: &Self::State) -> usize {
        // A short key, and one claim.
        state.locks.len() * 80
    }

    fn encode(state: &Self::State, out: &mut dyn StateWriter) {
        let out = out.buffer();
        put_number(out, state.last_token);

        for (key, LockEntry { token, deadline_us, claims, .. }) in &state.locks {
            put_bytes(out, key);
            put_number(out, *token);
            put_number(out, *deadline_us);
            put_number(out, claims.len() as u64);
            for LockClaim { owner, number, lease_us } in claims {
                put_owner(out, owner);
                put_number(out, *number);
                put_number(out, *lease_us);
            }
        }
    }

    fn decode(bytes: BlobSlice<'_>) -> Result<Self::State, DecodeError> {
        let refused = |Malformed| DecodeError::custom("no locks");
        let mut input = StateReader::new(bytes);
        let last_token = input.take(|input| input.number()).map_err(refused)?;
        let mut state = LockState { last_token, ..LockState::default() };

        while !input.is_empty() {
            input.take(|input| state.take_lock(input)).map_err(refused)?;
        }
        Ok(state)
    }

    fn event_bytes((key, ..): &Self::Event) -> usize {
        size_of::<K>() + 2 * key.len()
    }

    fn expiries(state: &Self::State) -> Option<&ExpiryIndex> {
        Some(&state.expiries)
    }

    /// The waiters of a silent holder's node go with it, or each would block the lock for a lease.
    fn end(state: &mut Self::State, trigger: &ExpiryTrigger, events: &mut dyn FnMut(Self::Event)) {
        let ExpiryTrigger::Until(now_us) = *trigger else { return };
        for key in state.expiries.expired_keys(trigger) {
            let Some((key, mut lock)) = state.remove(&key) else { continue };
            let silent = lock.claims[0].owner;
            lock.claims = lock.claims.into_iter().filter(|claim| claim.owner != silent).collect();
            state.grant((key, lock), now_us, events);
        }
    }

    fn leases(state: &Self::State) -> Vec<u64> {
        state.locks.values().map(|lock| lock.deadline_us).collect()
    }

    fn start(field: FieldServices<'_>, current: CurrentState<Self::State>) {
        dismissal::start(&field, current.clone());
        let core = Arc::downgrade(field.core);
        field.access.serve(&function_name(field.name), move |request, _| {
            await_turn(core.clone(), current.clone(), request)
        });
    }
}

impl<K: Key> ChangeSource for LockKind<K> {
    type Change = LockChange<K>;

    fn to_change((_, key, token): Self::Event) -> LockChange<K> {
        let key = K::clone(&key);
        match token {
            Some(token) => LockChange::Acquired { key, token },
            None => LockChange::Freed { key },
        }
    }
}

impl<K: Key> Default for LockState<K> {
    fn default() -> Self {
        Self { locks: OrdMap::new(), last_token: 0, expiries: ExpiryIndex::default() }
    }
}

impl<K: Key> PartialEq for LockState<K> {
    fn eq(&self, other: &Self) -> bool {
        self.encoded() == other.encoded()
    }
}

impl<K: Key> Eq for LockState<K> {}

impl<K: Key + fmt::Debug> fmt::Debug for LockState<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter().map(|(key, token, _)| (key, token))).finish()
    }
}
