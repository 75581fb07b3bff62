//! Decodes the elements in the commands and states of a store, without applying them.

use std::sync::Arc;

use super::{
    encoding::{EncodingPart, EncodingParts, KindEncoding},
    spec::FieldSpec,
    transaction::take_step,
    wire::{TRANSACTION, take_field_state},
};
use crate::{
    collections::types::wire::{CommandReader, Malformed},
    groups::replica::format::ValueCheck,
    schema::{DynamicValue, Schema},
    system::panics::guarded,
    util::fmt::shown,
};

pub(super) struct StoreValues(Vec<FieldValues>);

struct FieldValues {
    name: &'static str,
    encoding: &'static KindEncoding,
    schemas: Vec<Arc<Schema>>,
}

/// Names the refused element; `None` for malformed bytes, which no program accepts.
struct ElementRefusal(Option<String>);

type CheckResult = Result<(), ElementRefusal>;

impl From<Malformed> for ElementRefusal {
    fn from(Malformed: Malformed) -> Self {
        Self(None)
    }
}

/// Fails only if an element was refused. Malformed bytes pass.
fn refused_element(checked: CheckResult) -> Result<(), String> {
    match checked {
        Err(ElementRefusal(Some(element))) => Err(element),
        Ok(()) | Err(ElementRefusal(None)) => Ok(()),
    }
}

impl StoreValues {
    pub(super) fn new(fields: &[FieldSpec]) -> Self {
        let fields = fields.iter().map(|FieldSpec { name, kind }| FieldValues {
            name,
            encoding: (kind.encoding)(),
            schemas: (kind.schemas)(),
        });
        Self(fields.collect())
    }

    fn check_command(&self, mut input: CommandReader<'_>) -> CheckResult {
        let number = input.index()?;
        if number as u64 != self.0.len() as u64 + TRANSACTION {
            return self.check_step(number, input);
        }

        input.byte()?;
        while !input.is_empty() {
            let (number, _, command) = take_step(&mut input)?;
            self.check_step(number, CommandReader(command))?;
        }
        Ok(())
    }

    fn check_step(&self, number: usize, mut input: CommandReader<'_>) -> CheckResult {
        let field = self.0.get(number).ok_or(Malformed)?;
        field.check((field.encoding.arguments)(input.byte()?), &mut input, EntryName::Only)
    }

    fn check_state(&self, mut state: &[u8]) -> CheckResult {
        for field in &self.0 {
            let mut input = CommandReader(take_field_state(&mut state).or(Err(Malformed))?);
            field.check(field.encoding.state, &mut input, EntryName::Only)?;
        }
        Ok(())
    }
}

impl ValueCheck for StoreValues {
    fn command(&self, command: &[u8]) -> Result<(), String> {
        refused_element(self.check_command(CommandReader(command)))
    }

    fn state(&self, state: &[u8]) -> Result<(), String> {
        refused_element(self.check_state(state))
    }
}

/// Identifies an entry in a message.
#[derive(Clone, Copy)]
enum EntryName<'a> {
    Only,
    Position(usize),
    /// The number of the key's type, and its encoding.
    Key(usize, &'a [u8]),
}

impl FieldValues {
    fn check<'a>(
        &self,
        parts: EncodingParts,
        input: &mut CommandReader<'a>,
        mut entry: EntryName<'a>,
    ) -> CheckResult {
        for part in parts {
            match *part {
                EncodingPart::Skip(read) => read(input)?,
                EncodingPart::Compared => _ = input.bytes()?,
                EncodingPart::Key(ty) => {
                    let key = input.bytes()?;
                    entry = EntryName::Key(ty, key);
                    self.decode(ty, key, entry)?;
                }
                EncodingPart::Value => {
                    self.decode(self.schemas.len() - 1, input.bytes()?, entry)?
                }
                // In a state it is the last part.
                EncodingPart::Bare(ty) => self.decode(ty, std::mem::take(&mut input.0), entry)?,
                EncodingPart::Optional(parts) if input.byte()? != 0 => {
                    self.check(parts, input, entry)?
                }
                EncodingPart::Optional(_) => {}
                EncodingPart::Repeated(parts) => {
                    let mut position = 0;
                    while !input.is_empty() {
                        self.check(parts, input, EntryName::Position(position))?;
                        position += 1;
                    }
                }
            }
        }
        Ok(())
    }

    fn decode(&self, ty: usize, element: &[u8], entry: EntryName<'_>) -> CheckResult {
        let Err(error) = guarded(|| self.schemas[ty].check(element)).flatten() else {
            return Ok(());
        };

        let entry = match entry {
            EntryName::Key(ty, key) if !self.schemas[ty].is_sealed() => {
                let key = DynamicValue::shown(Some(&self.schemas[ty]), key).to_string();
                format!("entry {}", shown(key))
            }
            EntryName::Position(position) => format!("entry {position}"),
            _ => "the entry".into(),
        };
        let field =
            if self.name.is_empty() { String::new() } else { format!(" of `{}`", self.name) };
        let role = self.encoding.roles[ty];
        Err(ElementRefusal(Some(format!("the {role} of {entry}{field} ({error})"))))
    }
}
