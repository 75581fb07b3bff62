//! Runs the declaration of the state machine that holds the agreed format, and translates for it.

use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
};

use bytes::Bytes;

use super::RestoreError;
use crate::{
    groups::{
        replica::{
            encoding::{
                response::MachineResponse,
                run::{CallsReader, encode_commands},
                verdict::CommandRefusal,
            },
            format::{
                DeclaredFormats, Format, FormatBinding, FormatRefusal, Translation,
                earlier::migrate, translate::converted,
            },
            machine::{ApplyContext, ErasedMachine, FrozenMachine, MachinePanic, ResponseSink},
        },
        types::index::Index,
    },
    id::{Digest, PeerId},
    schema::{
        DecodeError, EncodeError,
        evolution::{ConvertError, Fidelity, ReadLimitKind},
        sealed,
    },
    util::{blob::BlobSlice, fmt::shown},
};

/// Dereferences to this program's machine or, until the log migrates its state, to an earlier one,
/// which readers never see. Its own methods take and return the agreed format.
pub(super) struct VersionedMachine {
    current: Box<dyn ErasedMachine>,
    outdated: Option<Box<dyn ErasedMachine>>,
    declared: Arc<DeclaredFormats>,
    /// The format of the log until its first switch.
    base: Arc<Format>,
    binding: Arc<FormatBinding>,
    /// Set until a snapshot replaces a beginning of the log that this program does not hold, or once it
    /// has met a value that it cannot hold.
    refusal: Option<RestoreError>,
}

impl VersionedMachine {
    pub(super) fn new(current: Box<dyn ErasedMachine>, declared: Arc<DeclaredFormats>) -> Self {
        let base = declared.own.clone();
        let binding = FormatBinding::equal(base.clone());
        Self { current, outdated: None, declared, base, binding: Arc::new(binding), refusal: None }
    }

    pub(super) fn into_machine(self) -> Box<dyn ErasedMachine> {
        self.current
    }

    pub(super) fn declared(&self) -> &Arc<DeclaredFormats> {
        &self.declared
    }

    pub(super) fn binding(&self) -> &Arc<FormatBinding> {
        &self.binding
    }

    pub(super) fn refusal(&self) -> Option<&RestoreError> {
        self.refusal.as_ref()
    }

    pub(super) fn is_outdated(&self) -> bool {
        self.outdated.is_some()
    }

    /// See [`ErasedMachine::reveal`].
    pub(super) fn reveal(&mut self) {
        self.current.reveal();
    }

    /// Takes the format in which an empty log begins.
    pub(super) fn set_base(&mut self, base: Arc<Format>) {
        match self.bind(&base) {
            Ok(binding) => {
                self.outdated = binding.earlier.map(|at| (self.declared.earlier[at].host)());
                self.set_binding(binding);
            }
            Err(refusal) => self.refusal = Some(refusal),
        }
        self.base = base;
    }

    /// Returns to the initial state.
    pub(super) fn restart(&mut self) {
        self.set_base(self.base.clone());
        self.reset();
    }

    /// Returns the format of a version that no switch has logged.
    pub(super) fn format_of(&self, version: u32) -> Result<Arc<Format>, RestoreError> {
        let mut known = [&self.base].into_iter().chain(self.declared.all());
        let unknown = FormatRefusal::Version { ours: self.declared.own.version(), theirs: version };
        let found = known.find(|format| format.version() == version).cloned();
        found.ok_or(RestoreError::Format(version, unknown))
    }

    fn bind(&self, format: &Arc<Format>) -> Result<FormatBinding, RestoreError> {
        // A logged format lacks the sets that the base was given when its directory was opened.
        let format = if self.base.only_adds_sets_to(format) { &self.base } else { format };
        self.declared
            .bind_state(format)
            .map_err(|refusal| RestoreError::Format(format.version(), refusal))
    }

    fn set_binding(&mut self, binding: FormatBinding) {
        let binding = Arc::new(binding);
        self.set_format(&binding);
        self.binding = binding;
        self.refusal = None;
    }

    /// Replaces the state with one in any format that this program holds. An error changes nothing.
    pub(super) fn load(
        &mut self,
        format: &Arc<Format>,
        state: BlobSlice<'_>,
        index: Index,
    ) -> Result<(), RestoreError> {
        self.load_agreed(self.bind(format)?, state, index, false)
    }

    fn load_agreed(
        &mut self,
        binding: FormatBinding,
        state: BlobSlice<'_>,
        index: Index,
        is_same: bool,
    ) -> Result<(), RestoreError> {
        let Some((up, _)) = binding.machine_translations() else {
            return self.load_own(binding, state, index, is_same);
        };

        let own = up.whole_state(&state.to_cow()?, Fidelity::Lossless);
        let own = own.map_err(|error| match error.into() {
            DecodeError::SelfDescribing => RestoreError::StoredWithoutJson,
            error => error.into(),
        })?;
        self.load_own(binding, (&own).into(), index, is_same)
    }

    /// See [`ErasedMachine::passes_trial`]. A state in another format than the machine's gets no trial.
    pub(super) fn passes_trial_in(&self, format: &Arc<Format>, state: BlobSlice<'_>) -> bool {
        let is_own = |binding: FormatBinding| binding.up.is_none() && binding.earlier.is_none();
        self.bind(format).is_ok_and(is_own) && self.current.passes_trial(state)
    }

    /// Like [`Self::load`], for a state in the format in which the machine works.
    fn load_own(
        &mut self,
        binding: FormatBinding,
        state: BlobSlice<'_>,
        index: Index,
        is_same: bool,
    ) -> Result<(), RestoreError> {
        let mut outdated = binding.earlier.map(|at| (self.declared.earlier[at].host)());
        let machine = outdated.as_mut().unwrap_or(&mut self.current);
        if let Err(error) = machine.load(&binding, state, index, is_same) {
            let refusal = refusal_of(&**machine, &binding);
            let refusal = refusal.or_else(|| self.unreadable_value(&binding, state));
            return Err(refusal.unwrap_or(error.into()));
        }

        self.outdated = outdated;
        self.set_binding(binding);
        Ok(())
    }

    /// Names a value in a state that this program's types refuse.
    fn unreadable_value(
        &self,
        binding: &FormatBinding,
        state: BlobSlice<'_>,
    ) -> Option<RestoreError> {
        if binding.is_partial {
            return None;
        }
        let values = self.declared.values_of(binding);
        let state = state.to_cow().ok()?;
        sealed::locally(|| values.state(&state)).err().map(RestoreError::Unreadable)
    }

    /// Refuses to go on if this program's types do not accept all of these calls, as the leader's have.
    /// If the log does not show that they were accepted, it warns instead.
    #[cold]
    pub(super) fn check_readable(
        &mut self,
        calls: CallsReader<'_>,
        first: Index,
        is_accepted: bool,
    ) {
        let mut accepted = (first.0..)
            .zip(calls.flatten())
            .filter(|(_, command)| !command.is_empty() && CommandRefusal::of(command).is_none());
        let error = accepted.find_map(|(index, command)| {
            let error = self.declared.check_command(&self.binding, command).err()?;
            Some(format!("in command {index}, {error}"))
        });
        let Some(error) = error else { return };

        if is_accepted {
            self.refusal.get_or_insert(RestoreError::Unreadable(error));
        } else {
            tracing::warn!(error = %shown(error), "a command that this program cannot read is skipped; if its types are stricter than before, go back and migrate");
        }
    }

    /// Prepares the replay of calls that may have run in these formats.
    pub(super) fn set_earlier_formats<'a>(
        &mut self,
        formats: impl Iterator<Item = &'a Arc<Format>>,
    ) {
        let declared = self.declared.clone();
        let agreed = self.binding.agreed.clone();
        let mut earlier =
            formats.filter_map(|format| declared.translation(format, &agreed).ok()?);
        (**self).set_earlier_formats(&mut earlier);
    }

    /// Converts the state, whose last command is `index`, to a later format. Returns the part of the
    /// state that was outside the previous format, if there was one.
    pub(super) fn switch(
        &mut self,
        to: &Arc<Format>,
        index: Index,
    ) -> Result<Option<String>, RestoreError> {
        let from = self.binding.clone();
        let next = self.bind(to)?;
        if to.has_hook && (next.up.is_some() || !self.declared.holder(&next).has_hook) {
            let advice =
                format!("the log holds a switch to {to} with `on_upgrade`: run that program once");
            return Err(RestoreError::Migration(advice));
        }

        let failed = |error: &dyn std::fmt::Display| RestoreError::Migration(error.to_string());
        if from.is_partial || next.is_partial {
            // The reader's own types would lose a part of the state, and give other defaults.
            let refused = |refusal| RestoreError::Format(to.version(), refusal);
            if !DeclaredFormats::shares_commands(to, &from.agreed) {
                return Err(refused(FormatRefusal::Opaque));
            }

            let agreed = self.in_agreed_format((**self).freeze());
            let mut state = agreed.encode().map_err(|error| failed(&error))?;
            if let Some(step) = self.declared.translation(to, &from.agreed).map_err(refused)? {
                state =
                    step.whole_state(&state, Fidelity::Lossless).map_err(|error| failed(&error))?;
            }
            return self.load_agreed(next, (&state).into(), index, true).map(|()| None);
        }

        if !self.can_exceed_format() && **to == *self.declared.own && !self.is_outdated() {
            self.set_binding(next);
            return Ok(None);
        }

        let own = (**self).freeze().encode().map_err(|error| failed(&error))?;
        let (mut state, excess) = self.confine(own, to).map_err(|error| failed(&error))?;
        let versions = [&*from, &next].map(|binding| self.declared.holder(binding).version());
        state = migrate(&self.declared.earlier, state, versions[0], versions[1])
            .map_err(RestoreError::Migration)?;
        self.load_own(next, (&state).into(), index, versions[0] == versions[1])?;

        if to.has_hook {
            self.on_upgrade()
                .map_err(|message| failed(&format!("`on_upgrade` has panicked: {message}")))?;
        }
        Ok(excess)
    }

    /// Passes a state through the agreed format, so that what that lacks is at its default on all members.
    fn confine(&self, own: Bytes, to: &Format) -> Result<(Bytes, Option<String>), ConvertError> {
        let FormatBinding { agreed, up: Some(up), down: Some(down), .. } = &*self.binding else {
            return Ok((own, None));
        };
        let (state, excess) = match down.whole_state(&own, Fidelity::Lossless) {
            // The previous program has held it too, and only could not store it.
            Err(ConvertError::Exceeds(limit)) if limit.kind == ReadLimitKind::Json => (None, None),
            Err(ConvertError::Exceeds(limit)) => {
                (down.whole_state(&own, Fidelity::Lossy).ok(), Some(limit.to_string()))
            }
            state => (Some(state?), None),
        };
        // A variant or a number that the format lacks has no default.
        let Some(mut state) = state else { return Ok((own, excess)) };

        // The defaults of the logged format count, and not those of a later declaration.
        let holder = self.declared.holder(&self.binding);
        let through = (self.declared.translate)(to, agreed).ok();
        let back = (self.declared.translate)(holder, to).ok();
        let shares_commands = DeclaredFormats::shares_commands(to, holder);
        let steps = match through.zip(back) {
            Some((first, second)) if shares_commands && second.first_limit().is_none() => {
                vec![first, second]
            }
            _ => vec![up.clone()],
        };

        for step in steps {
            state = step.whole_state(&state, Fidelity::Lossless)?;
        }
        Ok((state, excess))
    }

    /// See [`ErasedMachine::apply`].
    #[inline]
    pub(super) fn apply(
        &mut self,
        calls: CallsReader<'_>,
        ctx: &mut ApplyContext,
        on_response: ResponseSink<'_>,
    ) -> Result<(), MachinePanic> {
        let machine = self.outdated.as_mut().unwrap_or(&mut self.current);
        if let Some(translations) = self.binding.machine_translations() {
            return apply_translated(&mut **machine, translations, calls, ctx, on_response);
        }

        let applied = machine.apply(calls, ctx, on_response);
        if self.binding.is_partial {
            self.refusal = refusal_of(&**machine, &self.binding);
        }
        applied
    }

    /// Wraps a state of the machine, so that it is encoded in the agreed format.
    pub(super) fn in_agreed_format(&self, state: Box<dyn FrozenMachine>) -> Box<dyn FrozenMachine> {
        match self.binding.machine_translations() {
            Some((_, down)) => Box::new(TranslatedState::new(state.into(), down)),
            None => state,
        }
    }

    /// Like [`Self::in_agreed_format`], with a digest that members with different types can compare.
    pub(super) fn comparable(&self, state: Box<dyn FrozenMachine>) -> Box<dyn FrozenMachine> {
        Box::new(ComparedState {
            state,
            binding: self.binding.clone(),
            is_serde_value: self.can_exceed_format(),
        })
    }

    pub(super) fn start(&self) -> Option<Arc<dyn FrozenMachine>> {
        let start = (**self).start()?;
        Some(match &self.binding.down {
            Some(down) => Arc::new(TranslatedState::new(start, down)),
            None => start,
        })
    }

    /// Converts a command and its responses to the machine's own format, for a report.
    pub(super) fn to_own<const N: usize>(
        &self,
        command: &[u8],
        responses: [&[u8]; N],
    ) -> (Bytes, [Bytes; N]) {
        let Some(up) = &self.binding.up else {
            return (Bytes::copy_from_slice(command), responses.map(Bytes::copy_from_slice));
        };

        let command = up.commands([command], Fidelity::Lossy).unwrap_or_default().concat();
        let responses = responses.map(|response| {
            converted(|out| up.response(&command, response, out)).unwrap_or_default()
        });
        (command.into(), responses)
    }
}

fn refusal_of(machine: &dyn ErasedMachine, binding: &FormatBinding) -> Option<RestoreError> {
    machine.refusal().map(|refusal| RestoreError::Format(binding.agreed.version(), refusal))
}

#[cold]
fn apply_translated(
    machine: &mut dyn ErasedMachine,
    (up, down): (&Translation, &Translation),
    calls: CallsReader<'_>,
    ctx: &mut ApplyContext,
    on_response: ResponseSink<'_>,
) -> Result<(), MachinePanic> {
    for call in calls {
        let own = up.commands(call, Fidelity::Lossless).map(|commands| encode_commands(&commands));
        let Some(own) = own.as_deref().ok().and_then(CallsReader::one) else {
            on_response(ctx.index(), MachineResponse::Undecodable, &[]);
            ctx.skip(call.count_left());
            continue;
        };

        let commands: Vec<_> = call.collect();
        machine.apply(own, ctx, &mut |index, response, note| {
            let response = match response {
                MachineResponse::Applied(reply) => down
                    .reply(&commands, reply.as_bytes())
                    .map_or(MachineResponse::Unencodable, MachineResponse::Applied),
                other => other,
            };

            let agreed_note = match note {
                [] => Bytes::new(),
                note => converted(|out| down.note(commands[0], note, out)).unwrap_or_default(),
            };
            on_response(index, response, &agreed_note);
        })?;
    }
    Ok(())
}

/// A state that is encoded in another format than its own.
pub(super) struct TranslatedState {
    state: Arc<dyn FrozenMachine>,
    translation: Translation,
}

impl TranslatedState {
    pub(super) fn new(state: Arc<dyn FrozenMachine>, translation: &Translation) -> Self {
        Self { state, translation: translation.clone() }
    }
}

impl FrozenMachine for TranslatedState {
    fn encode(&self) -> Result<Bytes, EncodeError> {
        self.translation.whole_state(&self.state.encode()?, Fidelity::Lossy).map_err(not_converted)
    }

    fn digest(&self) -> Result<Digest, EncodeError> {
        self.encode().map(|state| Digest::hash(&state))
    }

    fn rebuild(&self) -> Option<Vec<Bytes>> {
        self.translation.commands(self.state.rebuild()?, Fidelity::Lossless).ok()
    }

    fn reclaim(&self, owner: PeerId) -> Vec<Bytes> {
        self.translation.commands(self.state.reclaim(owner), Fidelity::Lossless).unwrap_or_default()
    }
}

/// A state whose digest is that of its sorted encoding in the agreed format.
struct ComparedState {
    state: Box<dyn FrozenMachine>,
    binding: Arc<FormatBinding>,
    /// True if the state is one serde value, whose maps may be in any order.
    is_serde_value: bool,
}

impl FrozenMachine for ComparedState {
    fn encode(&self) -> Result<Bytes, EncodeError> {
        let own = self.state.encode()?;
        let Some((_, down)) = self.binding.machine_translations() else { return Ok(own) };
        down.whole_state(&own, Fidelity::Lossless).map_err(not_converted)
    }

    fn digest(&self) -> Result<Digest, EncodeError> {
        let state = self.encode()?;
        if !self.is_serde_value {
            return Ok(Digest::hash(&state));
        }

        match self.binding.agreed.parts.first().and_then(|part| part.layouts.last()) {
            Some(layout) => {
                Ok(Digest::hash(&layout.sorted(&state).map_err(|_| EncodeError::Refused)?))
            }
            // The snapshots of a hand-written machine need not be equal.
            None => self.state.digest(),
        }
    }

    fn rebuild(&self) -> Option<Vec<Bytes>> {
        None
    }
}

fn not_converted(error: ConvertError) -> EncodeError {
    match error {
        ConvertError::Exceeds(limit) if limit.kind != ReadLimitKind::Json => {
            EncodeError::NotAgreed(limit.to_string())
        }
        _ => EncodeError::Refused,
    }
}

impl Deref for VersionedMachine {
    type Target = dyn ErasedMachine;

    fn deref(&self) -> &Self::Target {
        &**self.outdated.as_ref().unwrap_or(&self.current)
    }
}

impl DerefMut for VersionedMachine {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut **self.outdated.as_mut().unwrap_or(&mut self.current)
    }
}
