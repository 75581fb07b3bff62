//! A type's schema together with all that serde allows to differ between its versions.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    id::UniqueId,
    schema::{difference, json::TEXT_FIELD, shape::Leaf},
};

/// The longest name of a type, field or variant in a received layout, in bytes.
const MAX_NAME: usize = 256;

pub(in crate::schema) type NodeId = u32;

/// One version of a type: its shape, aliases and defaults. The encoding is part of the protocols.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "(UniqueId, NodeId, Vec<Node>)")]
pub(crate) struct Layout {
    pub(in crate::schema) id: UniqueId,
    pub(in crate::schema) root: NodeId,
    pub(in crate::schema) nodes: Vec<Node>,
}

/// A value's shape. Its parts are other nodes of the same layout.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::schema) enum Node {
    /// The tracer never got here.
    Unknown,
    Leaf(Leaf),
    Option(NodeId),
    Seq(NodeId),
    Set(NodeId),
    Map(NodeId, NodeId),
    Tuple(Vec<NodeId>),
    Newtype(NodeId),
    TupleStruct(Vec<NodeId>),
    /// A struct, or the content of a variant with named fields.
    Struct {
        name: String,
        fields: Vec<Member>,
        denies_unknown: bool,
    },
    /// `other` is the variant with `#[serde(other)]`.
    Enum {
        name: String,
        variants: Vec<Member>,
        other: Option<u32>,
    },
}

/// A field or a variant.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::schema) struct Member {
    /// Its name and its aliases. A field's name is the first; serde does not say which is a variant's.
    pub(in crate::schema) names: Vec<String>,
    pub(in crate::schema) node: NodeId,
    pub(in crate::schema) default: FieldDefault,
}

/// The value of a field that the writer lacks.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::schema) enum FieldDefault {
    Required,
    /// In the canonical encoding.
    Value(Bytes),
    /// It may differ from one value to the next.
    Varying,
    /// No sample of the struct could be built.
    Untraced,
}

impl Layout {
    /// Returns a digest that is equal for layouts whose bytes mean the same. It is the schema's
    /// fingerprint, unless that leaves out the names of variants.
    pub(crate) fn id(&self) -> UniqueId {
        self.id
    }

    /// Returns true if the type is a struct with a field of this name or alias.
    pub(crate) fn has_field(&self, name: &str) -> bool {
        let Node::Struct { fields, .. } = self.node(self.root) else { return false };
        fields.iter().flat_map(|field| &field.names).any(|known| known == name)
    }

    /// Returns the name and the aliases of each variant, if the type is an enum.
    pub(crate) fn variant_names(&self) -> Vec<Vec<String>> {
        let Node::Enum { variants, .. } = self.node(self.root) else { return Vec::new() };
        variants.iter().map(|variant| variant.names.clone()).collect()
    }

    pub(super) fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id as usize]
    }

    /// Returns true if a part of the type is unknown, so that a value's end cannot be found.
    pub(crate) fn has_unknown_part(&self) -> bool {
        self.nodes.iter().any(|node| matches!(node, Node::Unknown))
    }

    pub(crate) fn has_set(&self) -> bool {
        self.nodes.iter().any(|node| matches!(node, Node::Set(_)))
    }

    pub(super) fn is_json(&self, id: NodeId) -> bool {
        let Node::Struct { fields, .. } = self.node(id) else { return false };
        matches!(&fields[..], [only] if only.names[0] == TEXT_FIELD)
    }

    /// Returns the first part of a path.
    pub(super) fn root_name(&self) -> &str {
        match self.node(self.root) {
            Node::Struct { name, .. } | Node::Enum { name, .. } => name,
            _ => "the type",
        }
    }

    pub(super) fn describe(&self, id: NodeId) -> String {
        match self.node(id) {
            _ if self.is_json(id) => "JSON".into(),
            Node::Unknown => "unknown".into(),
            Node::Leaf(leaf) => difference::name(*leaf).into(),
            Node::Option(_) => "an option".into(),
            Node::Seq(_) => "a sequence".into(),
            Node::Set(_) => "a set".into(),
            Node::Map(..) => "a map".into(),
            Node::Tuple(parts) => format!("a tuple of {}", parts.len()),
            Node::Newtype(_) => "a newtype".into(),
            Node::TupleStruct(parts) => format!("a tuple struct of {}", parts.len()),
            Node::Struct { .. } => "a struct".into(),
            Node::Enum { .. } => "an enum".into(),
        }
    }

    /// Returns this layout as a struct of a function's parameters, in which options may be missing.
    /// With `is_list` they are the elements of the type, which must be a tuple or `()`.
    pub(super) fn as_parameters(&self, is_list: bool) -> Option<Self> {
        let parameters = match self.node(self.root) {
            _ if !is_list => std::slice::from_ref(&self.root),
            Node::Tuple(parts) => parts,
            Node::Leaf(Leaf::Unit) => &[],
            _ => return None,
        };
        let fields =
            parameters.iter().enumerate().map(|(at, node)| self.parameter(at, *node)).collect();

        let mut nodes = self.nodes.clone();
        nodes.push(Node::Struct { name: "parameters".into(), fields, denies_unknown: false });
        Some(Self { id: self.id, root: self.nodes.len() as NodeId, nodes })
    }

    fn parameter(&self, at: usize, node: NodeId) -> Member {
        let default = match self.node(node) {
            Node::Option(_) => FieldDefault::Value(Bytes::from_static(&[0])),
            _ => FieldDefault::Required,
        };
        Member { names: vec![at.to_string()], node, default }
    }
}

impl Node {
    pub(super) fn parts(&self) -> Vec<NodeId> {
        match self {
            Self::Unknown | Self::Leaf(_) => Vec::new(),
            Self::Option(id) | Self::Seq(id) | Self::Set(id) | Self::Newtype(id) => vec![*id],
            Self::Map(key, value) => vec![*key, *value],
            Self::Tuple(parts) | Self::TupleStruct(parts) => parts.clone(),
            Self::Struct { fields: members, .. } | Self::Enum { variants: members, .. } => {
                members.iter().map(|member| member.node).collect()
            }
        }
    }

    fn is_valid(&self, count: usize) -> bool {
        let exists = |id: &NodeId| (*id as usize) < count;
        let is_name = |name: &String| name.len() <= MAX_NAME && !name.contains(char::is_control);
        let is_member = |member: &Member| {
            exists(&member.node) && !member.names.is_empty() && member.names.iter().all(is_name)
        };

        match self {
            Self::Unknown | Self::Leaf(_) => true,
            Self::Option(id) | Self::Seq(id) | Self::Set(id) | Self::Newtype(id) => exists(id),
            Self::Map(key, value) => exists(key) && exists(value),
            Self::Tuple(parts) | Self::TupleStruct(parts) => parts.iter().all(exists),
            Self::Struct { name, fields, .. } => is_name(name) && fields.iter().all(is_member),
            Self::Enum { name, variants, other } => {
                is_name(name)
                    && variants.iter().all(is_member)
                    && other.is_none_or(|other| (other as usize) < variants.len())
            }
        }
    }
}

impl TryFrom<(UniqueId, NodeId, Vec<Node>)> for Layout {
    type Error = &'static str;

    fn try_from((id, root, nodes): (UniqueId, NodeId, Vec<Node>)) -> Result<Self, Self::Error> {
        let count = nodes.len();
        if root as usize >= count || !nodes.iter().all(|node| node.is_valid(count)) {
            return Err("the layout refers to a missing part, or has an invalid name");
        }
        Ok(Self { id, root, nodes })
    }
}
