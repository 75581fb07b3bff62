//! Walks untrusted bytes by an untrusted layout, within the decoder's limits.

use std::ops::Range;

use bytes::BytesMut;

use super::{Layout, Member, Node, NodeId};
use crate::schema::{
    DecodeError,
    decode::{MAX_DEPTH, SPARE_EMPTY_ELEMENTS},
    shape::Leaf,
    varint::{self, VarintError},
};

/// The values with parts, and those without bytes such as `()`, that each byte of the input pays for.
/// An element of a sequence without bytes counts as this many. More fail with [`DecodeError::TooLong`].
const PARTS_PER_BYTE: usize = 16;

type Result<T> = std::result::Result<T, DecodeError>;

/// A position in an encoded value.
pub(super) struct ValueCursor<'a> {
    pub(super) rest: &'a [u8],
    levels_left: u8,
    parts_left: usize,
}

impl<'a> ValueCursor<'a> {
    pub(super) fn new(input: &'a [u8]) -> Self {
        let parts_left = (SPARE_EMPTY_ELEMENTS + input.len()).saturating_mul(PARTS_PER_BYTE);
        // A variant's content is a level of its own here, and not in the decoder.
        Self { rest: input, levels_left: MAX_DEPTH.saturating_mul(2), parts_left }
    }

    #[inline]
    pub(super) fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        self.rest.split_off(..count).ok_or(DecodeError::UnexpectedEnd)
    }

    #[inline]
    pub(super) fn number(&mut self) -> Result<u128> {
        if let [byte @ ..0x80, rest @ ..] = self.rest {
            self.rest = rest;
            return Ok((*byte).into());
        }

        let (number, rest) = varint::take_u128(self.rest).map_err(|error| match error {
            VarintError::Incomplete => DecodeError::UnexpectedEnd,
            VarintError::Invalid => DecodeError::BadInteger,
        })?;
        self.rest = rest;
        Ok(number)
    }

    /// Reads the length of a string, sequence or map.
    #[inline]
    pub(super) fn length(&mut self) -> Result<usize> {
        usize::try_from(self.number()?).map_err(|_| DecodeError::TooLong)
    }

    #[inline]
    pub(super) fn is_some(&mut self) -> Result<bool> {
        match self.take(1)? {
            [0] => Ok(false),
            [1] => Ok(true),
            _ => Err(DecodeError::BadOption),
        }
    }

    #[inline]
    pub(super) fn variant<'v, T>(&mut self, variants: &'v [T]) -> Result<&'v T> {
        let index = u32::try_from(self.number()?).map_err(|_| DecodeError::BadInteger)?;
        variants.get(index as usize).ok_or(DecodeError::UnknownVariant { index })
    }

    /// Reads a value with parts, one level deeper.
    #[inline]
    pub(super) fn nested<E: From<DecodeError>>(
        &mut self,
        read: impl FnOnce(&mut Self) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        self.count_parts(1)?;
        self.levels_left = self.levels_left.checked_sub(1).ok_or(DecodeError::TooDeep)?;
        read(self)?;
        self.levels_left += 1;
        Ok(())
    }

    /// Reads the elements of a sequence or map.
    #[inline]
    pub(super) fn elements<E: From<DecodeError>>(
        &mut self,
        count: usize,
        mut read: impl FnMut(&mut Self) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        for _ in 0..count {
            let before = self.rest.len();
            read(self)?;
            if self.rest.len() == before {
                self.count_parts(PARTS_PER_BYTE - 1)?;
            }
        }
        Ok(())
    }

    #[inline]
    fn count_parts(&mut self, parts: usize) -> Result<()> {
        self.parts_left = self.parts_left.checked_sub(parts).ok_or(DecodeError::TooLong)?;
        Ok(())
    }

    /// Passes over one value, and returns its bytes.
    #[inline]
    pub(super) fn value(&mut self, layout: &Layout, id: NodeId) -> Result<&'a [u8]> {
        let start = self.rest;
        self.skip(layout, id)?;
        Ok(&start[..start.len() - self.rest.len()])
    }

    #[inline]
    fn skip(&mut self, layout: &Layout, id: NodeId) -> Result<()> {
        let length = match layout.node(id) {
            Node::Leaf(Leaf::Unit) => return self.count_parts(1),
            Node::Leaf(Leaf::Bool | Leaf::I8 | Leaf::U8) => 1,
            Node::Leaf(Leaf::F32) => 4,
            Node::Leaf(Leaf::F64) => 8,
            Node::Leaf(Leaf::Char | Leaf::Str | Leaf::Bytes) => self.length()?,
            Node::Leaf(_) => return self.number().map(drop),
            Node::Seq(element) if *layout.node(*element) == Node::Leaf(Leaf::U8) => {
                self.length()?
            }
            node => return self.skip_parts(layout, node),
        };
        self.take(length).map(drop)
    }

    fn skip_parts(&mut self, layout: &Layout, node: &Node) -> Result<()> {
        self.parts(node, |cursor, part| cursor.skip(layout, part))
    }

    /// Reads the lengths and tags of a value, and calls `read` for each of its parts.
    #[inline]
    fn parts(
        &mut self,
        node: &Node,
        mut read: impl FnMut(&mut Self, NodeId) -> Result<()>,
    ) -> Result<()> {
        self.nested(|cursor| match node {
            Node::Unknown | Node::Leaf(_) => Err(DecodeError::SelfDescribing),
            Node::Option(inner) if cursor.is_some()? => read(cursor, *inner),
            Node::Option(_) => Ok(()),
            Node::Newtype(inner) => read(cursor, *inner),
            Node::Seq(element) | Node::Set(element) => {
                let count = cursor.length()?;
                cursor.elements(count, |cursor| read(cursor, *element))
            }
            Node::Map(key, value) => {
                let count = cursor.length()?;
                cursor.elements(count, |cursor| {
                    read(cursor, *key)?;
                    read(cursor, *value)
                })
            }
            Node::Tuple(parts) | Node::TupleStruct(parts) => {
                parts.iter().try_for_each(|part| read(cursor, *part))
            }
            Node::Struct { fields, .. } => {
                fields.iter().try_for_each(|field| read(cursor, field.node))
            }
            Node::Enum { variants, .. } => {
                let variant = cursor.variant(variants)?;
                read(cursor, variant.node)
            }
        })
    }

    /// Calls `visit` for the value and each of its parts, outermost first, with the bytes from there on.
    fn visit(
        &mut self,
        layout: &Layout,
        id: NodeId,
        visit: &mut dyn FnMut(NodeId, &'a [u8]),
    ) -> Result<()> {
        visit(id, self.rest);
        match layout.node(id) {
            Node::Leaf(_) => self.skip(layout, id),
            node => self.parts(node, |cursor, part| cursor.visit(layout, part, visit)),
        }
    }

    /// Sorts the entries of the maps and sets of one value in `out`, which is a copy of the input.
    fn sort(&mut self, layout: &Layout, id: NodeId, out: &mut [u8]) -> Result<()> {
        let node = layout.node(id);
        let total = out.len();
        let parts_per_entry = match node {
            Node::Leaf(_) => return self.skip(layout, id),
            Node::Set(_) => 1,
            Node::Map(..) => 2,
            _ => return self.parts(node, |cursor, part| cursor.sort(layout, part, out)),
        };

        let mut starts = Vec::new();
        self.parts(node, |cursor, part| {
            starts.push(total - cursor.rest.len());
            cursor.sort(layout, part, out)
        })?;

        let end = total - self.rest.len();
        let bounds: Vec<_> = starts.into_iter().step_by(parts_per_entry).chain([end]).collect();
        let mut entries: Vec<_> = bounds.windows(2).map(|pair| &out[pair[0]..pair[1]]).collect();
        entries.sort_unstable();
        let sorted = entries.concat();
        out[bounds[0]..end].copy_from_slice(&sorted);
        Ok(())
    }
}

impl Layout {
    /// Returns an encoding that is equal for equal values, whatever the order of their maps and sets.
    pub(crate) fn sorted(&self, value: &[u8]) -> Result<BytesMut> {
        let mut out = BytesMut::from(value);
        ValueCursor::new(value).sort(self, self.root, &mut out)?;
        Ok(out)
    }

    /// Returns the positions of the fields of the first struct `wanted` in a value.
    pub(in crate::schema) fn fields_in(
        &self,
        value: &[u8],
        wanted: NodeId,
    ) -> Option<Vec<Range<usize>>> {
        let Node::Struct { fields, .. } = self.node(wanted) else { return None };

        let mut found = None;
        // Parts after the struct may be unknown.
        let _ = ValueCursor::new(value).visit(self, self.root, &mut |id, rest| {
            found = found.or((id == wanted).then_some(rest));
        });

        let mut cursor = ValueCursor::new(found?);
        let position = |field: &Member| {
            let start = value.len() - cursor.rest.len();
            Some(start..start + cursor.value(self, field.node).ok()?.len())
        };
        fields.iter().map(position).collect()
    }
}
