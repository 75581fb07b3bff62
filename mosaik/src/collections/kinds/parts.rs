//! The parts of encodings that several kinds have.

use crate::collections::{
    store::{
        EncodingPart::{self, Bare, Key, Optional, Repeated, Skip, Value},
        EncodingParts,
    },
    table,
};

pub(super) const NUMBER: EncodingPart = Skip(|input| input.number().map(drop));

/// A byte string with its length in front.
pub(super) const BYTES: EncodingPart = Skip(|input| input.bytes().map(drop));

pub(super) const KEY: EncodingPart = Key(0);

pub(super) const EXPIRY: EncodingPart = Skip(|input| table::take_expiry(input).map(drop));

pub(super) const OPTIONAL_VALUE: EncodingPart = Optional(&[Value]);

pub(super) const VALUES: EncodingParts = &[Repeated(&[Value])];

/// An `Option` of the only element type.
pub(super) const ELEMENT: EncodingParts = &[Optional(&[Bare(0)])];
