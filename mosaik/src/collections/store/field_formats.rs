//! The formats in which a field's values are stored, read and compared, where those differ.
//!
//! A kind knows nothing of formats. While one of its commands runs, the field's formats are those of the
//! thread, and the functions here use them.

use std::{
    cell::RefCell,
    mem::DropGuard,
    sync::{Arc, OnceLock},
};

use serde::de::DeserializeOwned;

use super::encoding::FieldTranslator;
use crate::{
    groups::replica::format::FormatRefusal,
    schema::{
        self, DecodeError,
        evolution::{ConvertError, Fidelity},
    },
};

thread_local! {
    static CURRENT: RefCell<Option<Arc<FieldFormats>>> = const { RefCell::new(None) };
}

pub(super) struct FieldFormats {
    /// From the stored bytes to this program's type, on a reader that lacks a part of the format.
    pub(super) own: Option<Arc<FieldTranslator>>,
    /// From the stored bytes to the agreed format.
    pub(super) agreed: Option<Arc<FieldTranslator>>,
    /// From the agreed format to earlier ones, in which a replayed call may have run first.
    pub(super) earlier: Vec<Arc<FieldTranslator>>,
    /// Set when the store meets a value that this program cannot read.
    pub(super) refusal: Arc<OnceLock<FormatRefusal>>,
}

impl FieldFormats {
    /// Makes these the formats of the thread, until the guard is dropped.
    pub(super) fn enter(self: Arc<Self>) -> impl Drop {
        DropGuard::new(CURRENT.replace(Some(self)), |before| CURRENT.set(before))
    }

    /// Passes stored bytes to `is_it` in the agreed format and, in a replay, in each earlier one, until
    /// that returns true.
    pub(super) fn any_encoding<B: AsRef<[u8]>>(
        &self,
        stored: &[u8],
        is_replay: bool,
        convert: impl Fn(&FieldTranslator, &[u8]) -> Result<B, ConvertError>,
        mut is_it: impl FnMut(&[u8]) -> bool,
    ) -> bool {
        let agreed = self.agreed.as_ref().and_then(|translator| convert(translator, stored).ok());
        let agreed = agreed.as_ref().map_or(stored, AsRef::as_ref);
        let mut earlier =
            self.earlier.iter().filter_map(|translator| convert(translator, agreed).ok());
        is_it(agreed) || is_replay && earlier.any(|encoded| is_it(encoded.as_ref()))
    }

    #[cold]
    fn decode<T: DeserializeOwned>(&self, stored: &[u8]) -> Result<T, DecodeError> {
        let Some(own) = &self.own else { return schema::decode(stored) };

        let refuse = |refusal| _ = self.refusal.set(refusal);
        let value = own.value(stored, Fidelity::Lossy).inspect_err(|error| {
            if let ConvertError::Exceeds(limit) = error {
                refuse(FormatRefusal::Lacks(own.role.clone(), (**limit).clone()));
            }
        })?;

        // The writers' type may accept it.
        schema::decode(&value)
            .inspect_err(|error| refuse(FormatRefusal::Value(own.role.clone(), error.to_string())))
    }
}

/// Returns true if [`decode_stored`] converts values to the program's own types.
pub(super) fn is_converted() -> bool {
    CURRENT.with_borrow(|formats| formats.as_ref().is_some_and(|formats| formats.own.is_some()))
}

/// Decodes a stored value.
#[inline]
pub(crate) fn decode_stored<T: DeserializeOwned>(stored: &[u8]) -> Result<T, DecodeError> {
    match CURRENT.with_borrow(Clone::clone) {
        Some(formats) => formats.decode(stored),
        None => schema::decode(stored),
    }
}

/// Passes a stored value to `is_it` in the agreed format, and then in each earlier one, until that
/// returns true.
pub(crate) fn any_encoding(stored: &[u8], mut is_it: impl FnMut(&[u8]) -> bool) -> bool {
    match CURRENT.with_borrow(Clone::clone) {
        Some(formats) => formats.any_encoding(
            stored,
            true,
            |translator, value| translator.value(value, Fidelity::Lossless),
            is_it,
        ),
        None => is_it(stored),
    }
}
