//! The state machine behind all collections: fields, each with a state of its kind, changed by
//! commands that name their field.

use std::sync::{Arc, OnceLock};

use bytes::{BufMut, Bytes, BytesMut};
use serde::de::Error as _;

use super::{
    expiry::{ExpiryTrigger, take_owner},
    field::{FieldState, WorkingField, WorkingFields, is_much_more},
    kind::{CommandOrigin, ReplayEntry},
    refusal::WriteRefusal,
    replay::Execution,
    root::{PublishedStore, Root},
    spec::FieldKind,
    stored_format::StoredFormat,
    transaction,
    translator::StoreTranslator,
    wire::{ADOPT, EXPIRE, GONE, OF_SUBSCRIBER, RELEASE, RENEW, TRANSACTION, adoption},
};
use crate::{
    collections::types::{
        command::RETURN_PREVIOUS,
        wire::{CommandReader, Malformed, put_bytes},
    },
    groups::{
        ApplyContext, CallsReader, ErasedMachine, FrozenMachine, Index, MAX_COMMAND_BYTES,
        MachinePanic, MachineResponse, Overwrite, Reply, ResponseSink,
        replica::format::{FormatBinding, FormatRefusal, Translation},
    },
    id::{Digest, PeerId},
    schema::{
        DecodeError, EncodeError,
        sealed::{self, ZoneLabel},
    },
    system::{panics::guarded, tasks::Tasks},
    util::{
        blob::BlobSlice,
        hasher::BackgroundHasher,
        state_writer::{StateWriter, in_batches},
    },
};

pub(super) struct StoreMachine {
    kinds: Vec<FieldKind>,
    fields: WorkingFields,
    format: StoredFormat,
    /// Set when a reader meets a value that its types cannot hold. Nothing is published from then on.
    refusal: Arc<OnceLock<FormatRefusal>>,
    published: Arc<PublishedStore>,
    /// Drops large old states in the background.
    tasks: Tasks,
    response: BytesMut,
    note: BytesMut,
    /// The names of the fields; empty for a stand-alone collection.
    names: Vec<&'static str>,
    /// The published state, until `reveal` shows it to readers.
    hidden: Option<Arc<Root>>,
    /// True if the next published state does not follow from the last one.
    is_replaced: bool,
    /// True from a panic until the next `publish`: readers keep the last published state.
    is_torn: bool,
    /// A refused command was logged since the state was last published; further ones are not.
    warned: bool,
    /// The zone of all members.
    zone: Option<&'static ZoneLabel>,
}

impl StoreMachine {
    /// Creates a machine with an empty state that publishes to the existing readers.
    pub(super) fn new(kinds: &[FieldKind], published: Arc<PublishedStore>, tasks: Tasks) -> Self {
        Self {
            kinds: kinds.to_vec(),
            fields: StoredFormat::Equal.empty_fields(kinds, published.buffers()),
            format: StoredFormat::Equal,
            refusal: Arc::default(),
            published,
            tasks,
            response: BytesMut::new(),
            note: BytesMut::new(),
            names: Vec::new(),
            hidden: None,
            is_replaced: false,
            is_torn: false,
            warned: false,
            zone: None,
        }
    }

    /// Keeps the state from readers until `reveal`.
    pub(super) fn hide(mut self) -> Self {
        self.hidden = Some(self.root(Index::zero()));
        self
    }

    pub(super) fn with_names(self, names: Vec<&'static str>) -> Self {
        Self { names, ..self }
    }

    /// Sets the trust zone of the members.
    pub(super) fn in_zone(self, zone: Option<&'static ZoneLabel>) -> Self {
        Self { zone, ..self }
    }

    fn apply_command(
        &mut self,
        command: &[u8],
        at: &CommandOrigin,
        replay: Option<Execution<'_>>,
    ) -> Result<(), WriteRefusal> {
        let is_shown = self.hidden.is_none() && !self.is_torn;
        let Self { fields, format, response, note, published, .. } = self;
        let fields = format.stored(fields);
        let execution = replay.unwrap_or(Execution::First(note));

        let mut input = CommandReader(command);
        let number = input.number()?;
        let field = usize::try_from(number).ok().and_then(|number| fields.get_mut(number));
        if let Some(field) = field {
            return execution.apply(&mut **field, input, at, response);
        }

        match number - fields.len() as u64 {
            TRANSACTION => transaction::apply(fields, input, at, response, execution),
            EXPIRE => {
                input.finish()?;
                note.put_u8(1);
                for field in fields {
                    field.end(&ExpiryTrigger::Until(at.time_us), at);
                }
                Ok(())
            }
            ADOPT => fields.get_mut(input.index()?).ok_or(Malformed)?.adopt(input, at),
            // It leaves no note, and so is not replayed: the owner may be in the other half.
            GONE => {
                let gone = take_owner(&mut input)?;
                input.finish()?;

                if is_shown {
                    published.presence.on_gone(&gone, fields.iter_mut().map(|field| field.copy()));
                }
                for field in fields {
                    field.end(&ExpiryTrigger::Of(gone), at);
                }
                Ok(())
            }
            _ => Err(WriteRefusal::Malformed),
        }
    }

    fn apply_one(&mut self, command: &[u8], ctx: &mut ApplyContext) -> Result<(), WriteRefusal> {
        let mut at =
            CommandOrigin { index: ctx.index().0, time_us: ctx.time_us(), caller: ctx.caller() };
        self.response.clear();
        self.note.clear();

        let Some(first) = ctx.first_execution() else {
            return self.apply_command(command, &at, None);
        };
        if first.note.is_empty() {
            self.response.extend_from_slice(ctx.first_response().unwrap_or_default());
            return Ok(());
        }

        // Deadlines stay where they were.
        at.time_us = first.time_us;
        let entry = ReplayEntry {
            last_index: ctx.log_position().index().0,
            has_distinct_jobs: first.has_distinct_jobs,
        };

        let mut overwrites = false;
        let replay = Execution::Replay { note: &first.note, entry, overwrites: &mut overwrites };
        self.apply_command(command, &at, Some(replay))?;

        if overwrites {
            let method = self.method_name(command);
            let overwrite = Overwrite { caller: at.caller, index: first.index, method };
            ctx.overwrites.push(overwrite);
        }
        Ok(())
    }

    fn warn(&mut self, refusal: &WriteRefusal, ctx: &ApplyContext) {
        if !std::mem::replace(&mut self.warned, true) && self.refusal.get().is_none() {
            let group = ctx.group_id();
            let index = ctx.index();
            let caller = ctx.caller();
            tracing::warn!(group = %group.fmt_short(), %index, caller = %caller.fmt_short(), %refusal, "this member cannot apply a write to a collection; \
                fix the element type, or the program that wrote the value");
        }
    }

    /// Publishes a state that replaces the previous one as a whole. Emits no changes.
    fn begin(&mut self, version: Index) {
        self.is_replaced = self.is_torn;
        if self.is_torn {
            return;
        }
        if self.hidden.is_some() {
            self.hidden = Some(self.root(version));
            self.fields.iter_mut().for_each(|field| field.forget_changes());
            return;
        }

        let root = self.root(version);
        let before = self.published.replace(root);
        self.published.presence.on_replaced(&before, &self.published.load());
        self.drop_elsewhere(before);

        self.fields.iter_mut().for_each(|field| field.reset(version));
        self.published.notify(version);
    }

    fn root(&mut self, version: Index) -> Arc<Root> {
        Arc::new(self.format.root(&mut self.fields, version))
    }

    fn empty_fields(&self, format: &StoredFormat) -> WorkingFields {
        let mut fields = format.empty_fields(&self.kinds, self.published.buffers());
        format.assign(&mut fields, &[], &self.refusal);
        fields
    }

    /// Replaces the fields with those of a snapshot. An error changes nothing.
    fn decode(&mut self, format: StoredFormat, bytes: BlobSlice<'_>) -> Result<(), DecodeError> {
        let mut fields = self.empty_fields(&format);
        // In a partial view the same bytes may stand for other values.
        let old = self.published.root();
        let is_whole = old.partial.is_none() && format.has_bytes_of(&StoredFormat::Equal);
        let old = if is_whole { &old.fields[..] } else { &[] };

        let decode = || decode_fields(format.stored(&mut fields), bytes, old);
        guarded(|| sealed::within(self.zone, decode))
            .unwrap_or_else(|panic| Err(DecodeError::custom(panic)))?;

        self.fields = fields;
        self.format = format;
        Ok(())
    }

    fn swap_root(&mut self, version: Index) {
        let root = self.root(version);
        self.drop_elsewhere(self.published.put(root));
    }

    /// Drops a much larger old state in the background, so that the next command does not wait.
    fn drop_elsewhere(&self, before: Arc<Root>) {
        let now = self.published.load();
        if before.fields.iter().zip(&now.fields).any(|(old, new)| is_much_more(&**old, &**new)) {
            self.tasks.drop_elsewhere(before);
        }
    }
}

impl ErasedMachine for StoreMachine {
    fn apply(
        &mut self,
        calls: CallsReader<'_>,
        ctx: &mut ApplyContext,
        on_response: ResponseSink<'_>,
    ) -> Result<(), MachinePanic> {
        for call in calls {
            let index = ctx.index();
            let many = call.count_left() != 1;
            let mut responses = BytesMut::new();
            let mut malformed = false;

            for command in call {
                let zone = self.zone;
                let done = guarded(|| sealed::within(zone, || self.apply_one(command, ctx)));
                self.is_torn |= done.is_err();
                let done = done.map_err(|message| MachinePanic { index, message })?;
                if let Err(refusal) = done {
                    malformed = true;
                    self.warn(&refusal, ctx);
                }

                ctx.skip(1);
                if many && responses.len() <= MAX_COMMAND_BYTES {
                    put_bytes(&mut responses, &self.response);
                }
            }

            let response = match (malformed, many) {
                (true, _) => MachineResponse::Undecodable,
                // The limit is needed because each of many short commands can request the whole
                // state.
                (false, true) if responses.len() > MAX_COMMAND_BYTES => {
                    MachineResponse::Unencodable
                }
                (false, true) => MachineResponse::Applied(Reply::new(&responses)),
                (false, false) => MachineResponse::Applied(Reply::new(&self.response)),
            };
            // No handle makes a call of several commands.
            on_response(index, response, if many { &[] } else { &self.note });
        }
        Ok(())
    }

    fn publish(&mut self, version: Index) {
        if self.refusal.get().is_some() {
            return;
        }

        self.warned = false;
        self.is_torn = false;
        if self.is_replaced || self.hidden.is_some() {
            return self.begin(version);
        }

        // Nothing new has been applied, so there is nothing to publish.
        if version == self.published.load().version {
            return;
        }

        self.swap_root(version);
        self.fields.iter_mut().for_each(|field| field.emit_changes());
        self.published.notify(version);
    }

    fn freeze(&self) -> Box<dyn FrozenMachine> {
        let root = self.hidden.clone().unwrap_or_else(|| self.published.root());
        Box::new(root.partial.as_ref().map_or(&root, |view| &view.stored).clone())
    }

    fn restore(&mut self, bytes: BlobSlice<'_>, version: Index) -> Result<(), DecodeError> {
        self.decode(self.format.clone(), bytes)?;
        self.begin(version);
        Ok(())
    }

    fn load(
        &mut self,
        binding: &FormatBinding,
        bytes: BlobSlice<'_>,
        version: Index,
        is_same: bool,
    ) -> Result<(), DecodeError> {
        let format = StoredFormat::new(binding, version);
        // Buffered changes keep their encodings, which only a partial view tells apart.
        let continues = is_same && (binding.is_partial || format.has_bytes_of(&self.format));
        self.decode(format, bytes)?;

        if continues && self.hidden.is_none() && !self.is_torn {
            self.swap_root(version);
        } else {
            self.begin(version);
        }
        Ok(())
    }

    fn set_format(&mut self, binding: &Arc<FormatBinding>) {
        let format = StoredFormat::new(binding, Index::zero());
        if !format.has_bytes_of(&self.format) {
            self.format = format;
            self.reset();
        } else if !binding.is_partial {
            format.assign(&mut self.fields, &[], &self.refusal);
            self.format = format;
        }
    }

    fn set_earlier_formats(&mut self, earlier: &mut dyn Iterator<Item = Translation>) {
        let earlier: Vec<_> =
            earlier.map(|translation| StoreTranslator::of(&translation)).collect();
        self.format.assign(&mut self.fields, &earlier, &self.refusal);
    }

    fn refusal(&self) -> Option<FormatRefusal> {
        self.refusal.get().cloned()
    }

    fn reveal(&mut self) {
        let Some(version) = self.hidden.take().map(|hidden| hidden.version) else { return };
        // Listeners of a state that was empty and still is have missed nothing.
        if !version.is_zero() || !self.published.load().version.is_zero() {
            self.begin(version);
        }
    }

    fn is_background(&self, command: &[u8]) -> bool {
        let mut input = CommandReader(command);
        matches!(input.number().and_then(|_| input.byte()), Ok(RENEW | RELEASE | OF_SUBSCRIBER))
    }

    fn method_name(&self, command: &[u8]) -> String {
        let mut input = CommandReader(command);
        let number = input.number().map_or(usize::MAX, |number| number as usize);
        let Some(kind) = self.kinds.get(number) else { return "transaction".into() };

        let method =
            input.0.first().and_then(|op| kind.methods.get(usize::from(op & !RETURN_PREVIOUS)));
        let method = *method.unwrap_or(&"read");
        match self.names.get(number).filter(|name| !name.is_empty()) {
            Some(name) => format!("{name}.{method}"),
            None => method.into(),
        }
    }

    fn reset(&mut self) {
        self.fields = self.empty_fields(&self.format);
        self.begin(Index::zero());
    }
}

/// Writes each field with its length in front (8 bytes, little-endian), in order.
fn encode_fields(root: &Root, out: &mut dyn StateWriter) {
    for field in &root.fields {
        out.buffer().put_u64_le(field.size() as u64);
        field.encode(out);
    }
}

/// Replaces each field with its state in these bytes, which [`encode_fields`] has written.
fn decode_fields(
    fields: &mut [Box<dyn WorkingField>],
    mut bytes: BlobSlice<'_>,
    old: &[Arc<dyn FieldState>],
) -> Result<(), DecodeError> {
    for (number, field) in fields.iter_mut().enumerate() {
        let split = bytes.split_section().map_err(DecodeError::of_io)?;
        let (state, rest) = split.ok_or(DecodeError::UnexpectedEnd)?;
        *field = field.decode(state, old.get(number).map(Arc::as_ref))?;
        bytes = rest;
    }
    if bytes.is_empty() { Ok(()) } else { Err(DecodeError::custom("bytes are left")) }
}

impl FrozenMachine for Arc<Root> {
    fn encode(&self) -> Result<Bytes, EncodeError> {
        let mut out = BytesMut::new();
        guarded(|| encode_fields(self, &mut out)).map_err(|_| EncodeError::Refused)?;
        Ok(out.freeze())
    }

    fn encode_into(&self, out: &mut dyn StateWriter) -> Result<(), EncodeError> {
        guarded(|| encode_fields(self, out)).map_err(|_| EncodeError::Refused)
    }

    fn rebuild(&self) -> Option<Vec<Bytes>> {
        Some(restate(self, None))
    }

    fn reclaim(&self, owner: PeerId) -> Vec<Bytes> {
        restate(self, Some(owner))
    }

    fn digest(&self) -> Result<Digest, EncodeError> {
        let mut hasher = BackgroundHasher::new();
        guarded(|| in_batches(|out| encode_fields(self, out), |batch| hasher.update(batch)))
            .map_err(|_| EncodeError::Refused)?;
        Ok(Digest::from_bytes(hasher.finish()))
    }
}

/// Returns the commands that add all entries, or those of one owner, where they are missing.
fn restate(root: &Root, owner: Option<PeerId>) -> Vec<Bytes> {
    let mut commands = Vec::new();
    for (number, field) in
        root.fields.iter().enumerate().filter(|(_, field)| field.entry_count() > 0)
    {
        let add_command =
            |entries: &[u8]| commands.push(adoption(root.fields.len(), number, entries));
        in_batches(|out| field.restate(owner, out), add_command);
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collections::{
        kinds::map::MapKind,
        store::field::TypedFieldState,
        table::op,
        testing::{apply_command, words},
    };

    #[test]
    fn restored_map_shares_the_entries_that_have_not_changed() {
        type Texts = MapKind<u64, String>;
        let snapshot_of = |texts: [&str; 2]| {
            let mut state = Default::default();
            for (key, text) in (0_u64..).zip(texts) {
                let insert = words(op::INSERT).value(&key).value(&text.to_owned());
                apply_command::<Texts>(&mut state, insert.bytes()).unwrap();
            }
            let field: Arc<dyn FieldState> = Arc::new(TypedFieldState::<Texts>(state));
            Arc::new(Root::new(Index(1), [field].into())).encode().unwrap()
        };
        let kinds = [FieldKind::of::<Texts>()];
        let published = Arc::new(FieldKind::publish(&kinds));
        let mut machine = StoreMachine::new(&kinds, published.clone(), Tasks::new());

        let [old, new] = [["same", "old"], ["same", "new"]].map(|texts| {
            machine.restore((&snapshot_of(texts)).into(), Index(1)).unwrap();
            published.root()
        });
        let text = |root: &Root, key: u64| {
            let (_, text) = root.state::<Texts>(0).iter().find(|(its, _)| **its == key).unwrap();
            (text.clone(), text.as_ptr())
        };
        assert_eq!(text(&new, 0), text(&old, 0));
        assert_eq!([text(&old, 1).0, text(&new, 1).0], ["old", "new"]);
    }

    #[test]
    fn digest_and_snapshot_are_those_of_the_encoding_however_large_it_is() {
        type Blobs = MapKind<u64, Vec<u8>>;
        for count in [0, 1, 500] {
            let mut state = Default::default();
            for key in 0..count {
                let insert = words(op::INSERT).value(&key).value(&vec![key as u8; 1000]);
                apply_command::<Blobs>(&mut state, insert.bytes()).unwrap();
            }
            let field: Arc<dyn FieldState> = Arc::new(TypedFieldState::<Blobs>(state));
            let root = Arc::new(Root::new(Index(1), [field.clone(), field].into()));
            let encoded = root.encode().unwrap();
            assert_eq!(encoded.len() > 500_000, count == 500);
            assert_eq!(root.digest().unwrap(), Digest::hash(&encoded));
            let mut builder = crate::util::rope::RopeBuilder::default();
            root.encode_into(&mut builder).unwrap();
            assert!(builder.buffer().len() <= 16 + 20 * count as usize, "the values are shared");
            assert_eq!(builder.finish().to_bytes(), encoded);
        }
    }
}
