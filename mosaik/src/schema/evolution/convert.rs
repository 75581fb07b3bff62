//! Rewrites an encoded value of the writer's type as one of the reader's.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use smallvec::SmallVec;

use super::{
    ConvertError, Layout, NodeId, ReadLimit, ReadLimitKind, cursor::ValueCursor,
    json_bridge::JsonBridge,
};
use crate::schema::{DecodeError, ValueBudget, shape::Leaf, varint};

/// The bytes of defaults that a value may gain, and as many again for each MiB of its own. Beyond them
/// it fails with [`DecodeError::TooLong`], since the reader's layout may be untrusted too.
const MAX_FILLED: usize = 16 << 20;

pub(super) type StepId = usize;

/// The plan for converting the values of one pair of layouts; see [`Layout::can_read`].
#[derive(Debug)]
pub(crate) struct Conversion {
    pub(super) writer: Arc<Layout>,
    /// The first converts the whole value.
    pub(super) steps: Vec<Step>,
    pub(super) limits: Vec<ReadLimit>,
    /// Set if a step of that name needs it.
    pub(super) to_json: Option<JsonBridge>,
    pub(super) from_json: Option<JsonBridge>,
}

/// The treatment of what the reader's type cannot hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fidelity {
    /// As serde reads: unknown fields are dropped, and unknown variants become `#[serde(other)]`.
    Lossy,
    /// Only a field at its default is dropped. Anything else is an error.
    Lossless,
}

/// Converts one node of the writer. A `limit` is an index into [`Conversion::limits`].
#[derive(Debug)]
pub(super) enum Step {
    Copy(NodeId),
    Integer {
        from: Integer,
        to: Integer,
        limit: usize,
    },
    Option(StepId),
    Seq(StepId),
    Map(StepId, StepId),
    /// `order` lists the parts as the reader has them, if that is another order.
    Parts {
        parts: Vec<PartStep>,
        order: Option<Vec<usize>>,
    },
    Enum(Vec<VariantStep>),
    ToJson(NodeId),
    /// `node` is the reader's.
    FromJson {
        node: NodeId,
        limit: usize,
    },
}

#[derive(Debug)]
pub(super) enum PartStep {
    Convert(StepId),
    Drop { node: NodeId, default: Option<Bytes>, limit: usize },
    Fill(Bytes),
}

#[derive(Debug)]
pub(super) enum VariantStep {
    Convert { index: u32, content: StepId },
    Unknown { content: NodeId, other: Option<u32>, limit: usize },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Integer {
    bits: u32,
    is_signed: bool,
}

impl Integer {
    pub(super) fn of(leaf: Leaf) -> Option<Self> {
        let bits = match leaf {
            Leaf::I8 | Leaf::U8 => 8,
            Leaf::I16 | Leaf::U16 => 16,
            Leaf::I32 | Leaf::U32 => 32,
            Leaf::I64 | Leaf::U64 => 64,
            Leaf::I128 | Leaf::U128 => 128,
            _ => return None,
        };
        let is_signed = matches!(leaf, Leaf::I8 | Leaf::I16 | Leaf::I32 | Leaf::I64 | Leaf::I128);
        Some(Self { bits, is_signed })
    }

    pub(super) fn is_wider_than(self, other: Self) -> bool {
        self.bits > other.bits && (self.is_signed || !other.is_signed)
    }

    fn fits(self, number: u128) -> bool {
        number.leading_zeros() >= u128::BITS - self.bits
    }

    /// Reads a number; a signed one in its zigzag form, in which the lowest bit is the sign.
    fn read(self, input: &mut ValueCursor<'_>) -> Result<u128, DecodeError> {
        let number = match (self.bits, self.is_signed) {
            (8, false) => input.take(1)?[0].into(),
            (8, true) => {
                let number = input.take(1)?[0].cast_signed();
                ((number << 1) ^ (number >> 7)).cast_unsigned().into()
            }
            _ => input.number()?,
        };
        if self.fits(number) { Ok(number) } else { Err(DecodeError::BadInteger) }
    }

    /// Appends a number that `from` has read; `None` if it does not fit.
    fn write(self, number: u128, from: Self, out: &mut BytesMut) -> Option<()> {
        let mut number = match (from.is_signed, self.is_signed) {
            (false, true) => number.checked_mul(2)?,
            (true, false) => (number & 1 == 0).then_some(number >> 1)?,
            _ => number,
        };
        if !self.fits(number) {
            return None;
        }

        while self.bits > 8 && number >= 0x80 {
            out.put_u8(number as u8 | 0x80);
            number >>= 7;
        }
        let byte = number as u8;
        let is_plain = self.bits > 8 || !self.is_signed;
        out.put_u8(if is_plain { byte } else { (byte >> 1) ^ (byte & 1).wrapping_neg() });
        Some(())
    }
}

impl Conversion {
    /// Makes it read the decimals that a group's state has stored without JSON.
    pub(crate) fn for_state(mut self) -> Self {
        for bridge in self.to_json.iter_mut().chain(&mut self.from_json) {
            bridge.reads_decimals = true;
        }
        self
    }

    /// Makes it drop an outermost field only at its default.
    pub(super) fn for_parameters(mut self) -> Self {
        let Step::Parts { parts, .. } = &self.steps[0] else { return self };
        for part in parts {
            if let PartStep::Drop { limit, .. } = part {
                self.limits[*limit].kind = ReadLimitKind::Parameter;
            }
        }
        self
    }

    /// Returns true if the writer's bytes are the reader's.
    pub(crate) fn is_identity(&self) -> bool {
        matches!(self.steps[0], Step::Copy(_))
    }

    /// Returns the parts of the writer's type that the reader cannot hold.
    pub(crate) fn limits(&self) -> &[ReadLimit] {
        &self.limits
    }

    /// Appends the conversion of a whole value, whose bytes may be untrusted. After an error `out` may
    /// end with a part of it.
    pub(crate) fn convert(
        &self,
        value: &[u8],
        fidelity: Fidelity,
        out: &mut BytesMut,
    ) -> Result<(), ConvertError> {
        if self.is_identity() {
            out.extend_from_slice(value);
            return Ok(());
        }
        match self.convert_prefix(value, fidelity, out)?.len() {
            0 => Ok(()),
            count => Err(DecodeError::TrailingBytes { count }.into()),
        }
    }

    /// Like [`Self::convert`], for the value at the start of `input`. Returns the bytes after it.
    pub(crate) fn convert_prefix<'a>(
        &self,
        input: &'a [u8],
        fidelity: Fidelity,
        out: &mut BytesMut,
    ) -> Result<&'a [u8], ConvertError> {
        let fill_left = MAX_FILLED.saturating_add(input.len().saturating_mul(MAX_FILLED >> 20));
        let json_left = ValueBudget::of(input);
        let mut input = ValueCursor::new(input);
        Converter { plan: self, fidelity, out, fill_left, json_left }.step(0, &mut input)?;
        Ok(input.rest)
    }
}

/// Converts one value.
struct Converter<'a> {
    plan: &'a Conversion,
    fidelity: Fidelity,
    out: &'a mut BytesMut,
    fill_left: usize,
    json_left: ValueBudget,
}

impl Converter<'_> {
    #[cold]
    fn exceeds(&self, limit: usize) -> ConvertError {
        ConvertError::Exceeds(Box::new(self.plan.limits[limit].clone()))
    }

    fn length(&mut self, input: &mut ValueCursor<'_>) -> Result<usize, DecodeError> {
        let length = input.length()?;
        varint::put(self.out, length as u64);
        Ok(length)
    }

    fn step(&mut self, step: StepId, input: &mut ValueCursor<'_>) -> Result<(), ConvertError> {
        let plan = self.plan;
        match &plan.steps[step] {
            Step::Copy(node) => {
                self.out.extend_from_slice(input.value(&plan.writer, *node)?);
                Ok(())
            }
            Step::Integer { from, to, limit } => {
                to.write(from.read(input)?, *from, self.out).ok_or_else(|| self.exceeds(*limit))
            }
            Step::Option(inner) => input.nested(|input| {
                let is_some = input.is_some()?;
                self.out.put_u8(is_some.into());
                if is_some { self.step(*inner, input) } else { Ok(()) }
            }),
            Step::Seq(element) => input.nested(|input| {
                let count = self.length(input)?;
                input.elements(count, |input| self.step(*element, input))
            }),
            Step::Map(key, value) => input.nested(|input| {
                let count = self.length(input)?;
                input.elements(count, |input| {
                    self.step(*key, input)?;
                    self.step(*value, input)
                })
            }),
            Step::Parts { parts, order: None } => {
                input.nested(|input| parts.iter().try_for_each(|part| self.part(part, input)))
            }
            Step::Parts { parts, order: Some(order) } => {
                input.nested(|input| self.reorder(parts, order, input))
            }
            Step::ToJson(node) => {
                let bridge = plan.to_json.as_ref().ok_or(DecodeError::SelfDescribing)?;
                Ok(bridge.write_json(*node, &mut input.rest, &mut self.json_left, self.out)?)
            }
            Step::FromJson { node, limit } => {
                let text = input.length().and_then(|length| input.take(length))?;
                let read = plan
                    .from_json
                    .as_ref()
                    .and_then(|bridge| bridge.read_json(*node, text, self.out));
                read.ok_or_else(|| self.exceeds(*limit))
            }
            Step::Enum(variants) => input.nested(|input| {
                let variant = input.variant(variants)?;
                self.variant(variant, input)
            }),
        }
    }

    #[inline]
    fn part(&mut self, part: &PartStep, input: &mut ValueCursor<'_>) -> Result<(), ConvertError> {
        match part {
            PartStep::Convert(step) => return self.step(*step, input),
            PartStep::Fill(default) => {
                // Even an empty default takes time.
                let left = self.fill_left.checked_sub(default.len().max(1));
                self.fill_left = left.ok_or(DecodeError::TooLong)?;
                self.out.extend_from_slice(default);
            }
            PartStep::Drop { node, default, limit } => {
                let dropped = input.value(&self.plan.writer, *node)?;
                let is_needed = self.fidelity == Fidelity::Lossless
                    || self.plan.limits[*limit].kind == ReadLimitKind::Parameter;
                if is_needed && default.as_deref() != Some(dropped) {
                    return Err(self.exceeds(*limit));
                }
            }
        }
        Ok(())
    }

    /// Converts the parts in the writer's order, and then moves them into the reader's.
    fn reorder(
        &mut self,
        parts: &[PartStep],
        order: &[usize],
        input: &mut ValueCursor<'_>,
    ) -> Result<(), ConvertError> {
        let start = self.out.len();
        let mut bounds: SmallVec<usize, 16> = SmallVec::from([0]);
        for part in parts {
            self.part(part, input)?;
            bounds.push(self.out.len() - start);
        }

        let converted: SmallVec<u8, 128> = SmallVec::from(&self.out[start..]);
        self.out.truncate(start);
        for &part in order {
            self.out.extend_from_slice(&converted[bounds[part]..bounds[part + 1]]);
        }
        Ok(())
    }

    fn variant(
        &mut self,
        variant: &VariantStep,
        input: &mut ValueCursor<'_>,
    ) -> Result<(), ConvertError> {
        match *variant {
            VariantStep::Convert { index, content } => {
                varint::put(self.out, index.into());
                self.step(content, input)
            }
            VariantStep::Unknown { content, other: Some(other), .. }
                if self.fidelity == Fidelity::Lossy =>
            {
                varint::put(self.out, other.into());
                input.value(&self.plan.writer, content)?;
                Ok(())
            }
            VariantStep::Unknown { limit, .. } => Err(self.exceeds(limit)),
        }
    }
}
