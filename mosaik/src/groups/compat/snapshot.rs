//! The numbers at the start of a snapshot. A group writes the oldest layout that holds its state, so that
//! older releases can read it for as long as possible.

use bytes::{BufMut, BytesMut};

use crate::schema::{self, varint};

/// Only in disk format 1.
const WITHOUT_HISTORY: u8 = 3;
const PLAIN: u8 = 4;
/// These two began with 0.1.2. Each has the sections of those before it.
const WITH_FORMATS: u8 = 5;
const WITH_SERVICES: u8 = 6;
/// These three began with 0.1.3. The date and the marks precede another layout.
const WITH_DATE: u8 = 7;
const WITH_HASHED_KEYS: u8 = 8;
const WITH_MARKS: u8 = 9;

#[derive(Clone, Copy, Debug)]
pub(crate) enum LayoutError {
    Unknown(u8),
    Truncated,
}

/// The sections that a snapshot has, and the values that precede them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SnapshotLayout {
    /// The time of the last scrub, and whether the group is frozen.
    pub(crate) marks: Option<(u64, bool)>,
    pub(crate) ahead_us: u64,
    pub(crate) has_history: bool,
    /// Each of these three needs the one before it.
    pub(crate) has_formats: bool,
    pub(crate) has_services: bool,
    pub(crate) has_hashed_keys: bool,
}

impl SnapshotLayout {
    /// The length of the longest encoding: the marks, the date and the number.
    pub(crate) const MAX_BYTES: usize = (1 + 10 + 1) + (1 + 8) + 1;

    pub(crate) fn put(&self, out: &mut BytesMut) {
        if let Some((scrubbed_us, is_frozen)) = self.marks {
            out.put_u8(WITH_MARKS);
            varint::put(out, scrubbed_us);
            out.put_u8(is_frozen.into());
        }
        if self.ahead_us > 0 {
            out.put_u8(WITH_DATE);
            out.put_u64_le(self.ahead_us);
        }

        out.put_u8(match self {
            Self { has_hashed_keys: true, .. } => WITH_HASHED_KEYS,
            Self { has_services: true, .. } => WITH_SERVICES,
            Self { has_formats: true, .. } => WITH_FORMATS,
            Self { has_history: true, .. } => PLAIN,
            _ => WITHOUT_HISTORY,
        });
    }

    /// Returns the layout of a snapshot, and its sections.
    pub(crate) fn take(mut bytes: &[u8]) -> Result<(Self, &[u8]), LayoutError> {
        let mut marks = None;
        if let [WITH_MARKS, rest @ ..] = bytes {
            let (value, rest) = schema::take(rest).or(Err(LayoutError::Truncated))?;
            marks = Some(value);
            bytes = rest;
        }

        let mut ahead_us = 0;
        if let [WITH_DATE, rest @ ..] = bytes {
            let (value, rest) = rest.split_first_chunk().ok_or(LayoutError::Truncated)?;
            ahead_us = u64::from_le_bytes(*value);
            bytes = rest;
        }

        let (&number, sections) = bytes.split_first().ok_or(LayoutError::Truncated)?;
        if !matches!(number, WITHOUT_HISTORY..=WITH_SERVICES | WITH_HASHED_KEYS) {
            return Err(LayoutError::Unknown(number));
        }

        let layout = Self {
            marks,
            ahead_us,
            has_history: number >= PLAIN,
            has_formats: number >= WITH_FORMATS,
            has_services: number >= WITH_SERVICES,
            has_hashed_keys: number == WITH_HASHED_KEYS,
        };
        Ok((layout, sections))
    }
}
