//! The part of a replica that only a group with clients, keys or timers has.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::keys::KeyTable;
use crate::{
    schema::{self, DecodeError, EncodeError},
    util::rope::RopeBuilder,
};

/// The most periodic timers that a group remembers. Beyond it, the one that ran longest ago is forgotten.
const MAX_PERIODIC: usize = 1024;

/// It exists from the first log entry that needs it. Its encoding is part of the disk format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ServiceState {
    pub(crate) keys: KeyTable,
    /// For each periodic timer, the start of the last period in which it ran.
    pub(super) periods: BTreeMap<u64, u64>,
}

/// One period of a periodic timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TimerPeriod {
    /// A hash of the timer's name.
    pub(crate) timer: u64,
    /// In microseconds since 1970.
    pub(crate) start_us: u64,
}

impl ServiceState {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.len() == 0 && self.periods.is_empty()
    }

    pub(super) fn has_hashed_keys(&self) -> bool {
        self.keys.hashed.is_some()
    }

    /// Appends the state, and then its hashed keys if it has those.
    pub(super) fn encode_into(&self, out: &mut RopeBuilder) -> Result<(), EncodeError> {
        schema::encode_into(self, out.buffer())?;
        self.keys.hashed.as_ref().map_or(Ok(()), |hashed| hashed.encode_into(out))
    }

    /// Decodes the state, and returns the bytes after it.
    pub(super) fn take(bytes: &[u8], has_hashed_keys: bool) -> Result<(Self, &[u8]), DecodeError> {
        let (mut state, rest): (Self, _) = schema::take(bytes)?;
        if !has_hashed_keys {
            return Ok((state, rest));
        }

        let (hashed, rest) = schema::take(rest)?;
        state.keys.hashed = Some(hashed);
        Ok((state, rest))
    }

    /// Returns false if the timer has run in this period or a later one.
    pub(super) fn begin_period(&mut self, TimerPeriod { timer, start_us }: TimerPeriod) -> bool {
        #[cfg(any(test, feature = "faults"))]
        if crate::test_hooks::faults::is_present(crate::test_hooks::faults::Fault::RepeatsPeriods) {
            return true;
        }
        if self.periods.get(&timer).is_some_and(|last| *last >= start_us) {
            return false;
        }

        self.periods.insert(timer, start_us);
        if self.periods.len() > MAX_PERIODIC {
            let oldest = self.periods.iter().min_by_key(|(_, start_us)| **start_us);
            let oldest = oldest.map(|(timer, _)| *timer);
            self.periods.retain(|timer, _| Some(*timer) != oldest);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use crate::groups::replica::state::fuzzing::{peer, service_items};

    #[test]
    fn log_entries_keep_their_encoding() {
        let head = |kind, commands, time| [kind, commands, 0, 0, 0, time, 0, 0, 0, 0, 0, 0, 0];
        let open = [&head(1, 0, 10)[..], &[9, 99], peer().as_bytes()].concat();
        let (numbers, call) = ([99_u64, 1, 1].map(u64::to_le_bytes).concat(), [1, 2, 0, 9]);
        let key = [&[24][..], &[7; 16], &1000_u64.to_le_bytes()].concat();
        let run = [&head(0, 1, 11)[..], &numbers, &[1, 0, 0x80, 0], &call, &key].concat();
        let timer = [&head(6, 1, 12)[..], &[0, 1, 7, 10], &call].concat();
        assert_eq!(service_items().map(|item| item.0.to_vec()), [open, run, timer]);
    }
}
