//! Rebuilds a replica after a command has panicked.

use super::Replica;
use crate::groups::{
    index::Term,
    machine::MachinePanic,
    state::{ApplyOutcome, Control, LogPayload, RestoreError, Step, item::DecodedPayload},
};

/// A panic message is cut to this many characters.
const MAX_PANIC_CHARS: usize = 1024;

impl Replica {
    /// Recovers from a panic in the last of `items`: restores the snapshot, or the start value, and
    /// applies the items again without the commands that panic. Adds the outcomes of the last item
    /// to `out`, and returns its panics.
    ///
    /// After an error the replica is unusable.
    pub(crate) fn rebuild(
        &mut self,
        mut panicked: MachinePanic,
        snapshot: Option<&[u8]>,
        items: &[(Term, LogPayload)],
        out: &mut Vec<ApplyOutcome>,
    ) -> Result<Vec<MachinePanic>, RestoreError> {
        let ((term, last), earlier) = items.split_last().ok_or(RestoreError::Malformed)?;
        let mut skipped = Vec::new();
        loop {
            let message = panicked.message.chars().take(MAX_PANIC_CHARS).collect();
            if self.panics.insert(panicked.index, message).is_some() {
                return Err(RestoreError::PanicsAgain(panicked.index));
            }
            skipped.push(panicked);
            // The earlier items have had their spans.
            let span_ids = self.span_ids.take();
            self.reapply(snapshot, earlier)?;
            self.span_ids = span_ids;
            match self.apply(*term, last, out) {
                Step::Rebuild(next) => panicked = next,
                Step::Done | Step::Begin | Step::Replace => return Ok(skipped),
            }
        }
    }

    /// Restores the state after `items`, all of which were applied and answered before.
    fn reapply(
        &mut self,
        snapshot: Option<&[u8]>,
        items: &[(Term, LogPayload)],
    ) -> Result<(), RestoreError> {
        let mut repeated = Vec::new();
        match snapshot {
            Some(snapshot) => self.restore(snapshot, &mut repeated)?,
            None => self.reset(),
        }
        self.panics = self.panics.split_off(&self.index());
        for (term, item) in items {
            // A checkpoint would publish an old state.
            if item.is_control()
                && matches!(
                    item.content(),
                    Some(DecodedPayload::Control(Control::Checkpoint | Control::MixedCheckpoint))
                )
            {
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
        Ok(())
    }
}
