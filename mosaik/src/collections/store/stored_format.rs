//! The format in which a member keeps its fields.

use std::{
    any::Any,
    sync::{Arc, OnceLock},
};

use super::{
    encoding::FieldTranslator,
    field::{WorkingField, WorkingFields},
    field_formats::FieldFormats,
    root::{PartialView, Root},
    spec::FieldKind,
    translator::{ReaderField, StoreTranslator, WriterField},
};
use crate::groups::{
    Index,
    replica::format::{FormatBinding, FormatRefusal},
};

#[derive(Clone, Default)]
pub(super) enum StoredFormat {
    /// The program's own format is the agreed one.
    #[default]
    Equal,
    /// Its own, which holds all of the agreed one; with the way to that.
    Own(Arc<StoreTranslator>),
    /// The agreed format since this version, of which its own holds a part; with the way to its own. The
    /// agreed fields come first, in their order, and then those that only the program has.
    Agreed(Arc<StoreTranslator>, Index),
}

impl StoredFormat {
    /// `version` is that of the state which is stored in it first.
    pub(super) fn new(binding: &FormatBinding, version: Index) -> Self {
        match (&binding.up, &binding.down) {
            (Some(up), _) if binding.is_partial => Self::Agreed(StoreTranslator::of(up), version),
            (_, Some(down)) => Self::Own(StoreTranslator::of(down)),
            _ => Self::Equal,
        }
    }

    /// Returns true if fields that are stored in one format are stored in the other as well.
    pub(super) fn has_bytes_of(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Agreed(one, _), Self::Agreed(other, _)) => Arc::ptr_eq(one, other),
            (Self::Agreed(..), _) | (_, Self::Agreed(..)) => false,
            _ => true,
        }
    }

    /// Returns the fields that commands and snapshots refer to.
    #[inline]
    pub(super) fn stored<'a>(
        &self,
        fields: &'a mut WorkingFields,
    ) -> &'a mut [Box<dyn WorkingField>] {
        match self {
            Self::Agreed(up, _) => &mut fields[..up.writer.len()],
            _ => fields,
        }
    }

    /// Creates the empty fields of a program with these kinds and change buffers.
    pub(super) fn empty_fields(
        &self,
        kinds: &[FieldKind],
        buffers: &[Arc<dyn Any + Send + Sync>],
    ) -> WorkingFields {
        let own = |number: usize| kinds[number].work(Some(buffers[number].clone()));
        let Self::Agreed(up, _) = self else { return (0..kinds.len()).map(own).collect() };

        let agreed = up.writer.iter().map(|field| match field {
            WriterField::Shared(number, _) => own(*number),
            WriterField::Unknown(encoding, _) => {
                encoding.opaque.expect("a reader binds no format with a reading limit").work(None)
            }
        });
        agreed
            .chain((0..kinds.len()).filter(|number| up.source(*number).is_none()).map(own))
            .collect()
    }

    /// Sets the formats of each field. `earlier` lead from the agreed format to those before it.
    pub(super) fn assign(
        &self,
        fields: &mut WorkingFields,
        earlier: &[Arc<StoreTranslator>],
        refusal: &Arc<OnceLock<FormatRefusal>>,
    ) {
        for (number, field) in self.stored(fields).iter_mut().enumerate() {
            let (own, agreed, agreed_number) = match self {
                Self::Equal => (None, None, Some(number)),
                Self::Own(down) => {
                    let agreed_number = down.target(number).ok().map(|(number, _)| number);
                    (None, changing(down, number), agreed_number)
                }
                Self::Agreed(up, _) => (changing(up, number), None, Some(number)),
            };
            let earlier: Vec<_> = earlier
                .iter()
                .filter_map(|translator| changing(translator, agreed_number?))
                .collect();

            let differs = own.is_some() || agreed.is_some() || !earlier.is_empty();
            field.set_formats(differs.then(|| {
                Arc::new(FieldFormats { own, agreed, earlier, refusal: refusal.clone() })
            }));
        }
    }

    /// Returns the state of the fields, in the program's order.
    pub(super) fn root(&self, fields: &mut WorkingFields, version: Index) -> Root {
        let fields = fields.iter_mut().map(|field| field.state()).collect();
        let Self::Agreed(up, since) = self else { return Root::new(version, fields) };

        let (stored, new) = fields.split_at(up.writer.len());
        let mut new = new.iter();
        let own = up.reader.iter().filter_map(|field| match field {
            ReaderField::Shared(number, _) => stored.get(*number),
            ReaderField::New(_) => new.next(),
        });

        let view = PartialView {
            stored: Arc::new(Root::new(version, stored.into())),
            up: up.clone(),
            since: *since,
        };
        Root { version, fields: own.cloned().collect(), partial: Some(Box::new(view)) }
    }
}

/// Returns the translator of the writer's field with this number, if it changes the values.
fn changing(store: &StoreTranslator, number: usize) -> Option<Arc<FieldTranslator>> {
    let (_, field) = store.target(number).ok()?;
    (!field.values().is_identity()).then(|| field.clone())
}
