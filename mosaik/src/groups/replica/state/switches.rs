//! The switches of format that a log has passed.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    groups::{replica::format::Format, types::index::Index},
    schema,
};

/// The number of formats that are kept for cached responses, the agreed one included. An older
/// response counts as forgotten.
const KEPT: usize = 3;
/// Generations count from 1 to this, and then begin again. It is 0 before the first switch.
pub(super) const MAX_GENERATION: u8 = 0x7f;

#[derive(Clone, Debug, Default)]
pub(super) struct FormatSwitches {
    pub(super) generation: u8,
    /// The latest formats, each with the index of the last command before it. Empty before the first
    /// switch.
    formats: Vec<(Index, Arc<Format>)>,
}

impl FormatSwitches {
    pub(super) fn agreed(&self) -> Option<&Arc<Format>> {
        self.formats.last().map(|(_, format)| format)
    }

    pub(super) fn formats(&self) -> impl Iterator<Item = &Arc<Format>> {
        self.formats.iter().map(|(_, format)| format)
    }

    /// Returns the format of the command at this index, if it is known.
    pub(super) fn at(&self, index: Index) -> Option<&Arc<Format>> {
        self.formats.iter().rfind(|(after, _)| *after < index).map(|(_, format)| format)
    }

    pub(super) fn push(&mut self, from: &Arc<Format>, to: Arc<Format>, index: Index) {
        if self.formats.is_empty() {
            self.formats.push((Index::zero(), from.clone()));
        }
        self.formats.push((index, to));
        self.formats.drain(..self.formats.len().saturating_sub(KEPT));
        self.generation = self.generation % MAX_GENERATION + 1;
    }

    pub(super) fn encode(&self) -> Bytes {
        let formats: Vec<_> =
            self.formats.iter().map(|(at, format)| (at, format.encode())).collect();
        // Plain data cannot fail to be encoded.
        schema::encode(&(self.generation, formats)).unwrap_or_default()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (generation, count): (u8, usize) = schema::decode_prefix(bytes).ok()?;
        if !(1..=MAX_GENERATION).contains(&generation) || !(1..=KEPT).contains(&count) {
            return None;
        }

        let (_, formats): (u8, Vec<(Index, Bytes)>) = schema::decode(bytes).ok()?;
        let formats = formats.into_iter().map(|(at, format)| Some((at, Format::decode(&format)?)));
        Some(Self { generation, formats: formats.collect::<Option<_>>()? })
    }
}
