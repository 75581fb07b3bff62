//! Converts between a part that could not be read back and the same part as JSON.

use bytes::BytesMut;

use super::{Layout, Member, Node, NodeId};
use crate::schema::{
    DecodeError, DynamicValue, ValueBudget,
    dynamic::{BARE_DECIMAL, TextForms, write_value},
    encode_into,
    json::canonical_text,
    shape::{Content, Field, Leaf, NamedType, Parts, Shape, Variant, VariantContent},
};

/// The layout without JSON, as a schema with one type for each node.
#[derive(Debug)]
pub(super) struct JsonBridge {
    parts: Parts,
    /// False to fail at each value of an unknown part. A command with one has been rejected, and must
    /// stay so.
    pub(super) reads_decimals: bool,
}

impl JsonBridge {
    pub(super) fn new(layout: &Layout) -> Self {
        let ty = |node| NamedType { name: String::new(), content: content(layout, node) };
        let parts = Parts { root: Shape::Unknown, types: layout.nodes.iter().map(ty).collect() };
        Self { parts, reads_decimals: false }
    }

    fn schema(&self) -> (&Parts, TextForms) {
        (&self.parts, TextForms::for_dynamic(self.reads_decimals.then_some(BARE_DECIMAL)))
    }

    pub(super) fn write_json(
        &self,
        node: NodeId,
        input: &mut &[u8],
        budget: &mut ValueBudget,
        out: &mut BytesMut,
    ) -> Result<(), DecodeError> {
        let value = budget.take(self.schema(), &Shape::Named(node), input)?;
        let text = canonical_text(&value).or(Err(DecodeError::BadInteger))?;
        encode_into(&text, out).or(Err(DecodeError::BadText))
    }

    /// Returns `None` if the value cannot be read back without JSON.
    pub(super) fn read_json(&self, node: NodeId, text: &[u8], out: &mut BytesMut) -> Option<()> {
        let value: DynamicValue = serde_json::from_slice(text).ok()?;
        out.extend_from_slice(&write_value(self.schema(), &Shape::Named(node), &value).ok()?);
        Some(())
    }
}

fn content(layout: &Layout, node: &Node) -> Content {
    let part = |node: &NodeId| Box::new(Shape::Named(*node));
    match node {
        Node::Unknown => Content::Newtype(Shape::Dynamic),
        Node::Leaf(leaf) => Content::Newtype(Shape::Leaf(*leaf)),
        Node::Option(inner) => Content::Newtype(Shape::Option(part(inner))),
        Node::Seq(inner) | Node::Set(inner) => Content::Newtype(Shape::Seq(part(inner))),
        Node::Map(key, value) => Content::Newtype(Shape::Map(part(key), part(value))),
        Node::Newtype(inner) => Content::Newtype(Shape::Named(*inner)),
        Node::Tuple(parts) | Node::TupleStruct(parts) => {
            Content::Tuple(parts.iter().copied().map(Shape::Named).collect())
        }
        Node::Struct { fields, .. } => Content::Struct(fields.iter().map(field).collect()),
        Node::Enum { variants, .. } => {
            Content::Enum(variants.iter().map(|member| variant(layout, member)).collect())
        }
    }
}

fn field(member: &Member) -> Field {
    Field { name: member.names[0].clone(), shape: Shape::Named(member.node) }
}

fn variant(layout: &Layout, member: &Member) -> Variant {
    let content = match layout.node(member.node) {
        Node::Leaf(Leaf::Unit) => VariantContent::Unit,
        _ => VariantContent::Newtype(Shape::Named(member.node)),
    };
    Variant { name: member.names[0].clone(), content }
}
