//! Converts the commands, responses and states of a store from one format to another.

use std::{any::Any, sync::Arc};

use bytes::{BufMut, BytesMut};

use super::{
    encoding::{EncodingPart, FieldTranslator, KindEncoding},
    transaction::{self, DIGEST, IS_TRANSLATED, digest},
    wire::{ADOPT, TRANSACTION, take_field_state},
};
use crate::{
    collections::types::wire::{CommandReader, Malformed, put_bytes, put_number},
    groups::replica::format::{ConvertResult, Translation, Translator},
    schema::evolution::{ConvertError, Fidelity, ReadLimit, ReadLimitKind},
};

/// The role of a whole field in a message.
pub(super) const STRUCT: &str = "struct";

/// Stands for the digest of a step that leaves a new field empty. Such a step is not sent.
const LEFT_EMPTY: [u8; DIGEST] = [0; DIGEST];

/// A field of the writer's format.
pub(super) enum WriterField {
    /// The reader has it under this number.
    Shared(usize, Arc<FieldTranslator>),
    Unknown(&'static KindEncoding, ReadLimit),
}

/// A field of the reader's format.
pub(super) enum ReaderField {
    /// The writer has it under this number.
    Shared(usize, Arc<FieldTranslator>),
    New(&'static KindEncoding),
}

pub(super) struct StoreTranslator {
    pub(super) writer: Vec<WriterField>,
    pub(super) reader: Vec<ReaderField>,
}

impl StoreTranslator {
    pub(super) fn of(translation: &Translation) -> Arc<Self> {
        let translator: Arc<dyn Any + Send + Sync> = translation.0.clone();
        translator.downcast().expect("a store declares `translate_store`")
    }

    /// Returns the reader's number and the translator of the writer's field with this number.
    pub(super) fn target(
        &self,
        field: usize,
    ) -> Result<(usize, &Arc<FieldTranslator>), ConvertError> {
        match self.writer.get(field).ok_or(Malformed)? {
            WriterField::Shared(number, field) => Ok((*number, field)),
            WriterField::Unknown(_, limit) => Err(ConvertError::Exceeds(Box::new(limit.clone()))),
        }
    }

    /// Returns the translator of the reader's field with this number, if the writer has that.
    pub(super) fn source(&self, field: usize) -> Option<&Arc<FieldTranslator>> {
        match self.reader.get(field)? {
            ReaderField::Shared(_, field) => Some(field),
            ReaderField::New(_) => None,
        }
    }

    /// Returns the digest that a step's response has in the reader's format. `is_empty` is true if the
    /// step leaves its field empty.
    pub(super) fn digest(
        &self,
        field: u32,
        command: &[u8],
        response: &[u8],
        is_empty: bool,
    ) -> [u8; DIGEST] {
        match self.target(field as usize) {
            Err(_) if is_empty => LEFT_EMPTY,
            field => {
                let converted = field
                    .and_then(|(_, field)| field.response(command, response, Fidelity::Lossless));
                // It fails only after a write that is refused with `NotYet`.
                digest(converted.as_deref().unwrap_or(response))
            }
        }
    }

    fn convert_command(
        &self,
        command: &[u8],
        fidelity: Fidelity,
        is_sent: bool,
        out: &mut BytesMut,
    ) -> ConvertResult {
        let mut input = CommandReader(command);
        let number = input.index()?;
        let Some(operation) = (number as u64).checked_sub(self.writer.len() as u64) else {
            let (number, field) = self.target(number)?;
            put_number(out, number as u64);
            return field.command(input.0, fidelity, out);
        };

        put_number(out, operation.checked_add(self.reader.len() as u64).ok_or(Malformed)?);
        match operation {
            TRANSACTION => self.transaction(input, fidelity, is_sent, out),
            ADOPT => {
                let (number, field) = self.target(input.index()?)?;
                put_number(out, number as u64);
                field.convert(field.encoding.entries, input.0, fidelity, out)
            }
            _ => {
                out.extend_from_slice(input.0);
                Ok(())
            }
        }
    }

    fn transaction(
        &self,
        mut input: CommandReader<'_>,
        fidelity: Fidelity,
        is_sent: bool,
        out: &mut BytesMut,
    ) -> ConvertResult {
        let flags = input.byte()?;
        out.put_u8(if is_sent { flags & !IS_TRANSLATED } else { flags });

        let mut converted = BytesMut::new();
        while !input.is_empty() {
            let (number, seen, command) = transaction::take_step(&mut input)?;
            let (number, field) = match self.target(number) {
                Err(_) if is_sent && seen == Some(&LEFT_EMPTY) => continue,
                target => target?,
            };
            converted.clear();
            field.command(command, fidelity, &mut converted)?;
            transaction::put_step(out, number, seen, &converted);
        }
        Ok(())
    }

    /// Like [`Translator::erased_by`], for a command of the reader's field with this number.
    fn erased_by_step(&self, number: usize, command: &[u8]) -> Option<&ReadLimit> {
        let field = self.source(number)?;
        let op = *command.first()?;
        let overwrites = field.encoding.overwrites
            && (field.encoding.arguments)(op).iter().any(EncodingPart::has_value);
        if !overwrites {
            return None;
        }

        field.values().limits().iter().find(|limit| limit.kind == ReadLimitKind::Field)
    }
}

impl Translator for StoreTranslator {
    fn command(&self, command: &[u8], fidelity: Fidelity, out: &mut BytesMut) -> ConvertResult {
        self.convert_command(command, fidelity, false, out)
    }

    fn sent_command(
        &self,
        command: &[u8],
        fidelity: Fidelity,
        out: &mut BytesMut,
    ) -> ConvertResult {
        self.convert_command(command, fidelity, true, out)
    }

    fn response(&self, command: &[u8], response: &[u8], out: &mut BytesMut) -> ConvertResult {
        let mut command = CommandReader(command);
        match self.source(command.index()?) {
            Some(field) => out.put(field.response(command.0, response, Fidelity::Lossy)?),
            None => out.extend_from_slice(response),
        }
        Ok(())
    }

    fn note(&self, command: &[u8], note: &[u8], out: &mut BytesMut) -> ConvertResult {
        let mut command = CommandReader(command);
        let mut notes = CommandReader(note);
        let number = command.index()?;
        if let Some(field) = self.source(number) {
            out.put(field.note(note)?);
            return Ok(());
        }

        if number as u64 == self.reader.len() as u64 + TRANSACTION {
            command.byte()?;
            while !command.is_empty() {
                let field =
                    self.source(transaction::take_step(&mut command)?.0).ok_or(Malformed)?;
                put_bytes(out, &field.note(notes.bytes()?)?);
                put_bytes(out, notes.bytes()?);
            }
        }
        out.extend_from_slice(notes.0);
        Ok(())
    }

    fn state(&self, mut state: &[u8], fidelity: Fidelity, out: &mut BytesMut) -> ConvertResult {
        let mut states = Vec::new();
        for field in &self.writer {
            let state = take_field_state(&mut state)?;
            if let WriterField::Unknown(encoding, limit) = field
                && fidelity == Fidelity::Lossless
                && state != encoding.empty_state
            {
                return Err(ConvertError::Exceeds(Box::new(limit.clone())));
            }
            states.push(state);
        }
        CommandReader(state).finish()?;

        for field in &self.reader {
            out.put_u64_le(0);
            let start = out.len();
            match field {
                ReaderField::Shared(number, field) => {
                    field.convert(field.encoding.state, states[*number], fidelity, out)?;
                }
                ReaderField::New(encoding) => out.extend_from_slice(encoding.empty_state),
            }
            let size = (out.len() - start) as u64;
            out[start - 8..start].copy_from_slice(&size.to_le_bytes());
        }
        Ok(())
    }

    fn first_limit(&self) -> Option<(&str, &ReadLimit)> {
        self.writer.iter().find_map(|field| match field {
            WriterField::Shared(_, field) => Some((&*field.role, field.values().limits().first()?)),
            WriterField::Unknown(_, limit) => Some((STRUCT, limit)),
        })
    }

    fn erased_by(&self, command: &[u8]) -> Option<&ReadLimit> {
        let mut input = CommandReader(command);
        let number = input.index().ok()?;
        if number as u64 != self.reader.len() as u64 + TRANSACTION {
            return self.erased_by_step(number, input.0);
        }

        input.byte().ok()?;
        let mut steps = std::iter::from_fn(|| transaction::take_step(&mut input).ok());
        steps.find_map(|(number, _, command)| self.erased_by_step(number, command))
    }

    fn reading_limit(&self) -> Option<(&str, &ReadLimit)> {
        self.writer.iter().find_map(|field| match field {
            WriterField::Unknown(KindEncoding { opaque: None, .. }, limit) => Some((STRUCT, limit)),
            _ => None,
        })
    }
}
