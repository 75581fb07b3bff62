//! Rebuilds a replica after a command has panicked.

use super::{Replica, Savepoint};
use crate::{
    groups::{
        replica::{
            encoding::session_id::SessionId,
            machine::{MachinePanic, SavedState},
            state::{ApplyOutcome, LogPayload, RestoreError, Step},
        },
        types::index::{Index, Term},
    },
    util::blob::BlobSlice,
};

/// A panic message is cut to this many characters.
const MAX_PANIC_CHARS: usize = 1024;
/// The most panics before the savepoint that are kept for a rebuild from the snapshot.
const MAX_EARLIER_PANICS: usize = 1024;

impl Replica {
    /// Returns true if a savepoint cannot undo a panic, since commands have changed a saved state.
    pub(crate) fn shares_state_with_clones(&self) -> bool {
        self.sharing.is_shared()
    }

    pub(crate) fn has_savepoint(&self) -> bool {
        self.savepoint.is_some()
    }

    /// Returns true if [`Self::save`] must precede this entry. `is_stale` requests that of one with commands,
    /// and `is_cheap` of a checkpoint.
    pub(crate) fn needs_savepoint(
        &mut self,
        next: &LogPayload,
        is_stale: bool,
        is_cheap: bool,
    ) -> bool {
        if self.sharing.is_shared() {
            self.savepoint = None;
            return false;
        }

        let Some(machine) = self.machine.rewindable() else { return false };
        let Some(savepoint) = &self.savepoint else { return next.commands() > 0 };
        // A savepoint keeps what later commands remove. A checkpoint follows even the last of them.
        savepoint.is_full()
            || next.commands() > 0 && (is_stale || machine.is_shared())
            || is_cheap && next.is_checkpoint()
    }

    /// Clones the state for a new savepoint, and returns the previous one.
    pub(crate) fn save(&mut self) -> Option<Box<Savepoint>> {
        let index = self.index();
        let probe = self.sharing.probe(self.machine.freeze());
        let state = self.machine.rewindable()?.save(index);

        for _ in MAX_EARLIER_PANICS..self.panics.range(..index).count() {
            self.panics.pop_first();
        }
        let savepoint = Savepoint::new(self.status.clone(), state, self.refused, probe);
        self.savepoint.replace(Box::new(savepoint))
    }

    /// Like [`Self::rebuild`], from the savepoint, whose index it also returns. Passes each caller's command
    /// that panics to `on_panic`, and the last half-changed state to `discard`. Returns `None` if it takes a rebuild.
    pub(crate) fn rewind(
        &mut self,
        mut panicked: MachinePanic,
        out: &mut Vec<ApplyOutcome>,
        state_bytes: u64,
        mut on_panic: impl FnMut(SessionId, &[u8]),
        discard: impl FnOnce(SavedState),
    ) -> Result<Option<(Index, Vec<MachinePanic>)>, RestoreError> {
        let mut skipped: Vec<MachinePanic> = Vec::new();
        let mut saved_at = self.index();
        loop {
            if let Some(savepoint) = &mut self.savepoint {
                savepoint.check_sharing();
            }
            if self.sharing.is_shared() {
                // The rebuild meets and reports them again.
                for panicked in skipped {
                    self.panics.remove(&panicked.index);
                }
                return Ok(None);
            }

            self.skip(&panicked)?;
            let savepoint = self.savepoint.take().zip(self.machine.rewindable());
            let (mut savepoint, machine) =
                savepoint.ok_or(RestoreError::PanicsAgain(panicked.index))?;
            let (term, last) = savepoint.entries.pop().ok_or(RestoreError::Malformed)?;

            let torn = machine.rewind(savepoint.state, savepoint.status.applied.index());
            self.status = savepoint.status;
            self.refused = savepoint.refused;
            saved_at = saved_at.min(self.index());

            self.reapply_unless_shared(&savepoint.entries, state_bytes)?;
            if self.sharing.is_shared() {
                skipped.push(panicked.clone());
                continue;
            }

            let position = panicked.index.0.saturating_sub(self.index().next().0);
            if let Some((session, command)) = last.command(position as usize) {
                on_panic(session, command);
            }
            // Only a later command can panic. Without one, the caller need not wait for the clone.
            if panicked.index < self.index() + last.indices() {
                self.save();
            }
            skipped.push(panicked);

            let Step::Rebuild(next) = self.apply(term, &last, out) else {
                discard(torn);
                return Ok(Some((saved_at, skipped)));
            };
            panicked = next;
        }
    }

    /// Recovers from a panic in the last of `items`: restores the snapshot, or the start value, and
    /// applies the items again without the commands that panic. Adds the outcomes of the last item
    /// to `out`, and returns its panics.
    ///
    /// After an error the replica is unusable.
    pub(crate) fn rebuild(
        &mut self,
        mut panicked: MachinePanic,
        snapshot: Option<BlobSlice<'_>>,
        items: &[(Term, LogPayload)],
        out: &mut Vec<ApplyOutcome>,
    ) -> Result<Vec<MachinePanic>, RestoreError> {
        let ((term, last), earlier) = items.split_last().ok_or(RestoreError::Malformed)?;
        let mut skipped = Vec::new();
        loop {
            self.skip(&panicked)?;
            skipped.push(panicked);

            match snapshot {
                Some(snapshot) => self.restore(snapshot, &mut Vec::new())?,
                None => self.reset(),
            }
            self.panics = self.panics.split_off(&self.index());

            self.reapply(earlier)?;
            match self.apply(*term, last, out) {
                Step::Rebuild(next) => panicked = next,
                Step::Done | Step::Begin | Step::Replace => return Ok(skipped),
            }
        }
    }

    fn skip(&mut self, panicked: &MachinePanic) -> Result<(), RestoreError> {
        let message = panicked.message.chars().take(MAX_PANIC_CHARS).collect();
        match self.panics.insert(panicked.index, message) {
            Some(_) => Err(RestoreError::PanicsAgain(panicked.index)),
            None => Ok(()),
        }
    }

    /// Applies the entries after a savepoint again, and checks that this leaves the saved state as it was.
    fn reapply_unless_shared(
        &mut self,
        entries: &[(Term, LogPayload)],
        state_bytes: u64,
    ) -> Result<(), RestoreError> {
        let probe =
            self.sharing.probe_at_panic(self.machine.freeze(), state_bytes, self.status.time_us);
        if self.sharing.is_shared() {
            return Ok(());
        }

        // A backup may have begun to arrive before the savepoint.
        let assembly = std::mem::take(&mut self.assembly);
        self.reapply(entries)?;
        self.assembly = assembly;

        if let Some(probe) = probe {
            probe.check();
        }
        Ok(())
    }

    /// Applies entries that have had their responses and their spans.
    fn reapply(&mut self, items: &[(Term, LogPayload)]) -> Result<(), RestoreError> {
        let mut repeated = Vec::new();
        let span_ids = self.span_ids.take();
        for (term, item) in items {
            // A checkpoint would publish an old state.
            if item.is_checkpoint() {
                self.status.time_us = self.status.time_us.max(item.time_us());
                continue;
            }

            repeated.clear();
            match self.apply(*term, item, &mut repeated) {
                Step::Done => {}
                Step::Begin | Step::Replace => drop(self.begin()?),
                Step::Rebuild(panicked) => return Err(RestoreError::PanicsAgain(panicked.index)),
            }
        }
        self.span_ids = span_ids;
        Ok(())
    }
}
