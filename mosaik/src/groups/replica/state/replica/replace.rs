//! The log entries that replace the machine's whole state: the start state, a backup, a switch, a scrub.

use std::sync::Arc;

use bytes::Bytes;

use super::Replica;
use crate::{
    groups::{
        replica::{
            encoding::session_id::SessionId,
            format::Format,
            machine::unknown_caller,
            state::{
                LogPayload, RestoreError, ScrubScope, Step,
                start::{StartPart, StartState},
            },
        },
        types::index::Index,
    },
    id::Digest,
    util::blob::PartSource,
};

/// A replacement that waits for [`Replica::begin`].
pub(super) enum StateReplacement {
    Start(StartState),
    Backup(StartState),
    Switch(Arc<Format>),
    Scrub(ScrubScope),
    /// A switch to the declared format of this version, which begins no generation.
    Migration {
        to: u32,
    },
    /// The log begins in a format that this program does not hold, or holds a value that it cannot read.
    Refused(RestoreError),
}

impl Replica {
    /// Adds a part of the start state. The last start state logged before `Open` wins. A new leader
    /// that knows of one does not log its own.
    pub(super) fn take_start(&mut self, part: StartPart<'_>, entry: &LogPayload) -> Step {
        let status = &self.status;
        if status.open || status.dissolved || !status.applied.index().is_zero() {
            return Step::Done;
        }
        self.replacement = self.assembly.add(part, entry).map(StateReplacement::Start);
        if self.replacement.is_some() { Step::Begin } else { Step::Done }
    }

    /// Adds a part of a backup, if the group is new. Several members may log the same one at once.
    pub(super) fn take_backup(&mut self, part: StartPart<'_>, entry: &LogPayload) -> Step {
        let status = &self.status;
        if !status.open
            || status.yielded_to.is_some()
            || !status.origin.is_new()
            || part.generation != status.switches.generation
            || self.assembly.has(&part)
        {
            return Step::Done;
        }

        self.replacement = self.assembly.add(part, entry).map(StateReplacement::Backup);
        if self.replacement.is_some() { Step::Replace } else { Step::Done }
    }

    /// Frees the part of a backup in the entry that was just applied. `stored` has the entry's bytes.
    pub(crate) fn evict_backup_part(&mut self, entry: &LogPayload, stored: Arc<dyn PartSource>) {
        self.assembly.evict(entry, stored);
    }

    pub(super) fn take_migration(&mut self, to: u32) -> Step {
        let is_due = to > self.machine.binding().agreed.version();
        if is_due { self.convert(StateReplacement::Migration { to }) } else { Step::Done }
    }

    pub(super) fn take_switch(&mut self, to: Arc<Format>) -> Step {
        let is_due = to.id() != self.machine.binding().agreed.id();
        if is_due { self.convert(StateReplacement::Switch(to)) } else { Step::Done }
    }

    fn convert(&mut self, replacement: StateReplacement) -> Step {
        self.publish();
        self.assembly = Default::default();
        self.replacement = Some(replacement);
        Step::Replace
    }

    /// Converts the state, the journal and the keys. Returns the previous format.
    fn switch(&mut self, to: &Arc<Format>) -> Result<Arc<Format>, RestoreError> {
        let from = self.machine.binding().agreed.clone();
        self.excess = self.machine.switch(to, self.status.applied.index())?;

        let translation = self.machine.declared().command_translation(to, &from);
        match &translation {
            Some(translation) => self.status.history.translate_journal(translation),
            // The new machine cannot apply the commands of the previous one.
            None => self.status.history.shrink_journal(0),
        }

        if let Some(services) = &mut self.status.services {
            services.keys.switch(&from, to, self.machine.declared());
        }
        Ok(from)
    }

    /// Converts a state to this program's own format as a switch does, with `on_upgrade`.
    pub(crate) fn upgrade_state(
        mut self,
        format: &Arc<Format>,
        state: &[u8],
    ) -> Result<Bytes, RestoreError> {
        self.machine.load(format, state.into(), Index::zero())?;
        self.machine.switch(&self.machine.declared().own.clone(), Index::zero())?;
        let state = self.machine.in_agreed_format(self.machine.freeze());
        state.encode().map_err(|error| RestoreError::Migration(error.to_string()))
    }

    /// Replaces the state after [`Step::Begin`] or [`Step::Replace`]. Returns true for a start state
    /// that differs from this member's own. On an error nothing has changed.
    ///
    /// It runs the user's code, on a state that may be large.
    pub(crate) fn begin(&mut self) -> Result<bool, RestoreError> {
        let index = self.index();
        self.savepoint = None;

        match self.replacement.take() {
            Some(StateReplacement::Start(start)) => return self.adopt_start(&start),
            Some(StateReplacement::Switch(to)) => {
                let from = self.switch(&to)?;
                self.status.switches.push(&from, to, index);
            }
            Some(StateReplacement::Migration { to }) => {
                self.switch(&self.machine.format_of(to)?)?;
            }
            Some(StateReplacement::Scrub(scope)) => self.scrub(scope),
            Some(StateReplacement::Refused(error)) => return Err(error),
            Some(StateReplacement::Backup(backup)) => self.adopt_backup(&backup, index)?,
            None => {}
        }
        Ok(false)
    }

    /// Replaces the state with a backup. One that the machine refuses must not stop the group.
    fn adopt_backup(&mut self, backup: &StartState, index: Index) -> Result<(), RestoreError> {
        let agreed = self.machine.binding().agreed.clone();
        let loaded = match backup.split() {
            Some((services, state)) => self.machine.load(&agreed, state, index).map(|()| services),
            None => Err(RestoreError::Malformed),
        };
        // A refusal must be the same on all members, and a failed disk is not.
        if let (Err(_), Some(error)) = (&loaded, backup.bytes.read_error()) {
            return Err(RestoreError::Storage(error.clone()));
        }
        let services = match loaded {
            Ok(services) => services,
            // The types of the member that restores it have accepted it.
            Err(error) if error.is_of_types() => return Err(error),
            Err(error) => {
                tracing::warn!(%error, "the state machine refused a backup; \
                    the group is unchanged. Restore the backup with the program that made it");
                return Ok(());
            }
        };

        // The periods in which timers have run on the replaced state do not count.
        let emptied = self.status.services.as_ref().map(|_| Default::default());
        self.status.services = services.or(emptied);
        self.status.origin.restored = Some(backup.digest());

        // It counts as a call, or this state would seem to have nothing to lose.
        let owner = (SessionId::derive(&backup.digest()), unknown_caller());
        self.status.history.include_gap(owner, 1..2, self.status.time_us);
        Ok(())
    }

    fn scrub(&mut self, scope: ScrubScope) {
        let status = &mut self.status;
        let marks = status.marks.get_or_insert_default();
        marks.scrubbed_us = status.time_us.max(marks.scrubbed_us.saturating_add(1));
        status.history.scrub();

        for session in status.sessions.open.values_mut() {
            let earlier = session.kept.partition_point(|kept| kept.index <= scope.responses_until);
            session.release(session.lowest + earlier as u64);
        }

        if let Some(services) = &mut status.services {
            services.keys.scrub(scope, &self.machine.binding().agreed, status.time_us);
        }
    }

    fn adopt_start(&mut self, start: &StartState) -> Result<bool, RestoreError> {
        let Some(own) = self.machine.start() else { return Ok(false) };
        let binding = self.machine.binding();
        let is_comparable = binding.up.is_none() && binding.earlier.is_none();
        let migrates = binding.earlier.is_some();
        let is_same_version = is_comparable && start.version == binding.agreed.version();
        let is_own = is_same_version && start.is_encoding_of(&*own);

        if is_own {
            // Keeps the fields of the start value that are not encoded.
            self.machine.reset();
        } else {
            let format = self.machine.format_of(start.version)?;
            match self.machine.load(&format, start.bytes.slice(), Index::zero()) {
                // No member has ever read it, so each has begun with its own.
                Err(RestoreError::StoredWithoutJson) => self.machine.reset(),
                Err(_) if migrates && start.is_encoding_of(&*own) => self.machine.reset(),
                loaded => loaded?,
            }
        }

        self.status.began = Some(start.digest());
        // Compares digests, since each member encodes a hash map in a different order.
        Ok(is_comparable
            && !is_own
            && StartState::of(&*own).is_ok_and(|own| own.digest() != start.digest()))
    }

    /// Returns the digest of the start state, if the log held one.
    pub(crate) fn start_digest(&self) -> Option<Digest> {
        self.status.began
    }

    /// Returns true while a state is partly received; a snapshot would lose the parts.
    pub(crate) fn is_beginning(&self) -> bool {
        self.assembly.is_partial()
    }
}
