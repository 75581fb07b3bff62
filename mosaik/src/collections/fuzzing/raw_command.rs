//! Builds raw commands for tests and as fuzzing samples.

use bytes::{BufMut, BytesMut};
use serde::Serialize;

use crate::collections::types::wire::{put_bytes, put_number, put_option, put_value};

/// An encoded command, built one argument at a time.
#[derive(Debug)]
pub(crate) struct RawCommand(BytesMut);

pub(crate) fn words(op: u8) -> RawCommand {
    let mut out = BytesMut::new();
    out.put_u8(op);
    RawCommand(out)
}

impl RawCommand {
    pub(crate) fn value<T: Serialize>(mut self, value: &T) -> Self {
        put_value(&mut self.0, value).expect("it can be encoded");
        self
    }

    /// Appends a value that is already encoded.
    pub(crate) fn encoded(mut self, value: &[u8]) -> Self {
        put_bytes(&mut self.0, value);
        self
    }

    pub(crate) fn option<T: Serialize>(mut self, value: Option<&T>) -> Self {
        put_option(&mut self.0, value).expect("it can be encoded");
        self
    }

    pub(crate) fn byte(mut self, byte: u8) -> Self {
        self.0.put_u8(byte);
        self
    }

    pub(crate) fn number(mut self, number: u64) -> Self {
        put_number(&mut self.0, number);
        self
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }
}
