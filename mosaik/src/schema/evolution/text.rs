//! A layout as text, for lock files: close to Rust, with one line for each field and variant.
//!
//! ```text
//! item: Vec<Reading>
//!   struct Reading deny_unknown_fields
//!     sensor | id: struct(u64)
//!     unit: Option<Unit> = None
//!     count: u32 = 0x07
//!   enum Unit
//!     Kelvin(f64)
//!     Scaled {..}
//!       factor: f64
//!     Unknown other
//! ```
//!
//! Newtypes and tuple structs have no names in a layout. One that contains itself has `^2` in that
//! place, for the type two levels further out.

use std::collections::HashMap;

use bytes::Bytes;

use super::{FieldDefault, Layout, Member, Node, NodeId};
use crate::{
    id::UniqueId,
    schema::shape::Leaf,
    util::{
        hex::{from_hex, hex},
        outline::{InvalidLine, Outline},
    },
};

/// The deepest nesting that is read within one line. A deeper type is refused.
const MAX_DEPTH: usize = 128;

const LEAVES: [(&str, Leaf); 16] = [
    ("bool", Leaf::Bool),
    ("i8", Leaf::I8),
    ("i16", Leaf::I16),
    ("i32", Leaf::I32),
    ("i64", Leaf::I64),
    ("i128", Leaf::I128),
    ("u8", Leaf::U8),
    ("u16", Leaf::U16),
    ("u32", Leaf::U32),
    ("u64", Leaf::U64),
    ("u128", Leaf::U128),
    ("f32", Leaf::F32),
    ("f64", Leaf::F64),
    ("char", Leaf::Char),
    ("String", Leaf::Str),
    ("Bytes", Leaf::Bytes),
];
const CONTAINERS: [&str; 5] = ["Option", "Vec", "Set", "Map", "struct"];

/// Returns the line `role: Type`, with the structs and enums below it, sorted by name.
pub(crate) fn write_layout(role: &str, layout: &Layout) -> Outline {
    let mut writer = LayoutWriter { layout, labels: Vec::new(), outer: Vec::new() };
    let text = format!("{role}: {}", writer.ty(layout.root));

    let mut types = Vec::new();
    while let Some((id, label)) = writer.labels.get(types.len()).cloned() {
        types.push((label.clone(), writer.definition(id, &label)));
    }
    types.sort_by(|(one, _), (other, _)| one.cmp(other));

    // Only equal ids let a type with an unknown part read itself. Others are compared part by part.
    let id = layout.nodes.contains(&Node::Unknown).then(|| format!("fingerprint {}", layout.id));
    let id = id.map(|text| Outline::new(text, Vec::new()));
    Outline::new(text, types.into_iter().map(|(_, lines)| lines).chain(id).collect())
}

/// Returns the role and the layout that [`write_layout`] has written.
pub(crate) fn read_layout(outline: &Outline) -> Result<(String, Layout), InvalidLine> {
    let mut reader = LayoutReader::default();
    let mut id = None;
    let mut types = Vec::new();
    for line in &outline.children {
        let mut words = line.text.split(' ');
        match (words.next(), words.next()) {
            (Some("fingerprint"), Some(digits)) => id = Some(UniqueId::from(digits)),
            (Some("struct" | "enum"), Some(label)) if !reader.labels.contains_key(label) => {
                let node = reader.push(Node::Unknown);
                reader.labels.insert(label, node);
                types.push((node, line));
            }
            _ => return Err(line.invalid()),
        }
    }

    for (node, line) in types {
        reader.nodes[node as usize] = reader.definition(line)?;
    }

    let (role, root) = reader.line(outline, |reader| {
        let role = reader.name()?;
        reader.expect(":")?;
        Some((role, reader.ty()?))
    })?;

    let id = id.unwrap_or_else(|| UniqueId::hash(outline.to_string().as_bytes()));
    Ok((role, Layout { id, root, nodes: reader.nodes }))
}

fn is_plain(letter: char) -> bool {
    letter.is_alphanumeric() || "_-.".contains(letter)
}

/// Returns a name as one word. Other characters become `%` and the digits of each byte.
fn escape(name: &str) -> String {
    if name.is_empty() {
        return "%".into();
    }

    let mut word = String::new();
    for letter in name.chars() {
        if is_plain(letter) {
            word.push(letter);
        } else {
            word.extend(letter.to_string().bytes().map(|byte| format!("%{byte:02x}")));
        }
    }
    word
}

fn unescape(word: &str) -> Option<String> {
    if word == "%" {
        return Some(String::new());
    }

    let mut parts = word.split('%');
    let mut name = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, plain) = part.split_at_checked(2)?;
        name.extend(from_hex(digits)?.into_iter().chain(plain.bytes()));
    }
    String::from_utf8(name).ok()
}

fn names(member: &Member) -> String {
    Vec::from_iter(member.names.iter().map(|name| escape(name))).join(" | ")
}

struct LayoutWriter<'a> {
    layout: &'a Layout,
    /// The structs and enums that were mentioned, each with a name of its own.
    labels: Vec<(NodeId, String)>,
    /// The types around the current one, within its line.
    outer: Vec<NodeId>,
}

impl LayoutWriter<'_> {
    fn ty(&mut self, id: NodeId) -> String {
        if let Some(levels) = self.outer.iter().rev().position(|outer| *outer == id) {
            return format!("^{}", levels + 1);
        }

        self.outer.push(id);
        let text = match self.layout.node(id) {
            Node::Unknown => "?".into(),
            Node::Leaf(leaf) => LEAVES
                .iter()
                .find(|(_, known)| known == leaf)
                .map_or("()", |(name, _)| *name)
                .into(),
            Node::Option(inner) => format!("Option<{}>", self.ty(*inner)),
            Node::Seq(inner) => format!("Vec<{}>", self.ty(*inner)),
            Node::Set(inner) => format!("Set<{}>", self.ty(*inner)),
            Node::Map(key, value) => format!("Map<{}, {}>", self.ty(*key), self.ty(*value)),
            Node::Tuple(parts) => match (&parts[..], u16::try_from(parts.len())) {
                ([], _) => "[(); 0]".into(),
                ([first, _, _, ..], Ok(count)) if parts.iter().all(|part| part == first) => {
                    format!("[{}; {count}]", self.ty(*first))
                }
                _ => self.list(parts),
            },
            Node::Newtype(inner) => format!("struct({})", self.ty(*inner)),
            Node::TupleStruct(parts) => format!("struct{}", self.list(parts)),
            Node::Struct { name, .. } | Node::Enum { name, .. } => self.label(id, name),
        };
        self.outer.pop();
        text
    }

    fn list(&mut self, parts: &[NodeId]) -> String {
        let comma = if parts.len() == 1 { "," } else { "" };
        format!("({}{comma})", Vec::from_iter(parts.iter().map(|part| self.ty(*part))).join(", "))
    }

    /// Numbers the types that share a name, as instances of a generic type do.
    fn label(&mut self, id: NodeId, name: &str) -> String {
        if let Some((_, label)) = self.labels.iter().find(|(known, _)| *known == id) {
            return label.clone();
        }

        let name = escape(name);
        let known = self.labels.iter().filter_map(|(_, label)| label.split('#').next());
        let taken = known.chain(LEAVES.map(|(name, _)| name)).chain(CONTAINERS);
        let label = match taken.filter(|taken| *taken == name).count() {
            0 => name,
            count => format!("{name}#{}", count + 1),
        };
        self.labels.push((id, label.clone()));
        label
    }

    fn definition(&mut self, id: NodeId, label: &str) -> Outline {
        let Node::Enum { variants, other, .. } = self.layout.node(id) else {
            return self.content(format!("struct {label}"), id);
        };
        let lines =
            (0..).zip(variants).map(|(at, variant)| self.variant(variant, *other == Some(at)));
        Outline::new(format!("enum {label}"), lines.collect())
    }

    fn variant(&mut self, variant: &Member, is_other: bool) -> Outline {
        let is_struct = matches!(self.layout.node(variant.node), Node::Struct { .. });
        let braces = if is_struct { " {..}" } else { "" };
        let mut line = self.content(names(variant) + braces, variant.node);
        line.text += if is_other { " other" } else { "" };
        line
    }

    /// Appends the content of a struct or a variant to its name.
    fn content(&mut self, mut text: String, id: NodeId) -> Outline {
        let mut lines = Vec::new();
        match self.layout.node(id) {
            Node::Struct { fields, denies_unknown, .. } => {
                text += if *denies_unknown { " deny_unknown_fields" } else { "" };
                lines.extend(fields.iter().map(|field| self.field(field)));
            }
            Node::Newtype(inner) => text += &format!("({})", self.ty(*inner)),
            Node::TupleStruct(parts) => text += &self.list(parts),
            Node::Unknown => text += " ?",
            _ => {}
        }
        Outline::new(text, lines)
    }

    fn field(&mut self, field: &Member) -> Outline {
        let default = match (&field.default, self.layout.node(field.node)) {
            (FieldDefault::Required, _) => String::new(),
            (FieldDefault::Value(bytes), Node::Option(_)) if **bytes == [0] => " = None".into(),
            (FieldDefault::Value(bytes), _) => format!(" = 0x{}", hex(bytes)),
            (FieldDefault::Varying, _) => " = varying".into(),
            (FieldDefault::Untraced, _) => " = unknown".into(),
        };
        Outline::new(format!("{}: {}{default}", names(field), self.ty(field.node)), Vec::new())
    }
}

#[derive(Default)]
struct LayoutReader<'a> {
    nodes: Vec<Node>,
    labels: HashMap<&'a str, NodeId>,
    /// The types around the current one, within its line.
    outer: Vec<NodeId>,
    /// The unread part of the current line.
    rest: &'a str,
}

impl<'a> LayoutReader<'a> {
    fn push(&mut self, node: Node) -> NodeId {
        self.nodes.push(node);
        self.nodes.len() as NodeId - 1
    }

    /// Reads one line to its end.
    fn line<T>(
        &mut self,
        line: &'a Outline,
        read: impl FnOnce(&mut Self) -> Option<T>,
    ) -> Result<T, InvalidLine> {
        self.rest = &line.text;
        match read(self) {
            Some(value) if self.rest.is_empty() => Ok(value),
            _ => Err(line.invalid()),
        }
    }

    fn expect(&mut self, token: &str) -> Option<()> {
        self.rest = self.rest.trim_start().strip_prefix(token)?;
        Some(())
    }

    fn accept(&mut self, token: &str) -> bool {
        self.expect(token).is_some()
    }

    fn word(&mut self) -> Option<&'a str> {
        let start = self.rest.trim_start();
        self.rest = start.trim_start_matches(|letter| is_plain(letter) || "%#".contains(letter));
        Some(&start[..start.len() - self.rest.len()]).filter(|word| !word.is_empty())
    }

    /// Reads a name, without the number of a label.
    fn name(&mut self) -> Option<String> {
        unescape(self.word()?.split('#').next()?)
    }

    fn names(&mut self) -> Option<Vec<String>> {
        let mut names = vec![self.name()?];
        while self.accept("|") {
            names.push(self.name()?);
        }
        Some(names)
    }

    fn definition(&mut self, line: &'a Outline) -> Result<Node, InvalidLine> {
        let (is_struct, name, denies_unknown) = self.line(line, |reader| {
            Some((reader.word()? == "struct", reader.name()?, reader.accept("deny_unknown_fields")))
        })?;
        if is_struct {
            return Ok(Node::Struct { name, fields: self.fields(line)?, denies_unknown });
        }

        let mut variants = Vec::new();
        let mut other = None;
        for (at, line) in (0..).zip(&line.children) {
            let (names, mut content, is_other) = self.line(line, |reader| {
                Some((reader.names()?, reader.content()?, reader.accept("other")))
            })?;
            if let Node::Struct { fields, .. } = &mut content {
                *fields = self.fields(line)?;
            }
            other = other.or(is_other.then_some(at));
            let node = self.push(content);
            variants.push(Member { names, node, default: FieldDefault::Required });
        }
        Ok(Node::Enum { name, variants, other })
    }

    /// Reads the content of a variant, without its fields.
    fn content(&mut self) -> Option<Node> {
        if self.accept("{..}") {
            let denies_unknown = self.accept("deny_unknown_fields");
            Some(Node::Struct { name: String::new(), fields: Vec::new(), denies_unknown })
        } else if self.accept("(") {
            self.tuple_struct()
        } else {
            Some(if self.accept("?") { Node::Unknown } else { Node::Leaf(Leaf::Unit) })
        }
    }

    fn fields(&mut self, owner: &'a Outline) -> Result<Vec<Member>, InvalidLine> {
        owner.children.iter().map(|line| self.line(line, Self::field)).collect()
    }

    fn field(&mut self) -> Option<Member> {
        let names = self.names()?;
        self.expect(":")?;
        let node = self.ty()?;
        let default = if self.accept("=") { self.field_default()? } else { FieldDefault::Required };
        Some(Member { names, node, default })
    }

    fn field_default(&mut self) -> Option<FieldDefault> {
        Some(match self.word()? {
            "None" => FieldDefault::Value(Bytes::from_static(&[0])),
            "varying" => FieldDefault::Varying,
            "unknown" => FieldDefault::Untraced,
            word => FieldDefault::Value(from_hex(word.strip_prefix("0x")?)?.into()),
        })
    }

    fn ty(&mut self) -> Option<NodeId> {
        if self.accept("^") {
            let levels = self.word()?.parse().ok()?;
            return self.outer.get(self.outer.len().checked_sub(levels)?).copied();
        }

        let word = self.word();
        if let Some(id) = word.and_then(|word| self.labels.get(word)) {
            return Some(*id);
        }

        if self.outer.len() >= MAX_DEPTH {
            return None;
        }
        let id = self.push(Node::Unknown);
        self.outer.push(id);
        self.nodes[id as usize] = self.unnamed(word)?;
        self.outer.pop()
    }

    /// Reads the rest of a type that begins with this word, or with none.
    fn unnamed(&mut self, word: Option<&str>) -> Option<Node> {
        match word {
            None if self.accept("?") => Some(Node::Unknown),
            None if self.accept("()") => Some(Node::Leaf(Leaf::Unit)),
            None if self.accept("(") => self.list(")").map(Node::Tuple),
            None => {
                self.expect("[")?;
                let [element] = self.list(";")?[..] else { return None };
                let count: u16 = self.word()?.parse().ok()?;
                self.expect("]").map(|()| Node::Tuple(vec![element; count.into()]))
            }
            Some("struct") => self.expect("(").and_then(|()| self.tuple_struct()),
            Some(word) if self.accept("<") => match (word, &self.list(">")?[..]) {
                ("Option", [inner]) => Some(Node::Option(*inner)),
                ("Vec", [inner]) => Some(Node::Seq(*inner)),
                ("Set", [inner]) => Some(Node::Set(*inner)),
                ("Map", [key, value]) => Some(Node::Map(*key, *value)),
                _ => None,
            },
            Some(word) => {
                LEAVES.iter().find(|(name, _)| *name == word).map(|(_, leaf)| Node::Leaf(*leaf))
            }
        }
    }

    fn tuple_struct(&mut self) -> Option<Node> {
        let start = self.rest;
        let parts = self.list(")")?;
        let has_comma = start[..start.len() - self.rest.len()].ends_with(",)");
        Some(match parts[..] {
            [inner] if !has_comma => Node::Newtype(inner),
            _ => Node::TupleStruct(parts),
        })
    }

    fn list(&mut self, end: &str) -> Option<Vec<NodeId>> {
        let mut parts = Vec::new();
        while !self.accept(end) {
            parts.push(self.ty()?);
            if !self.accept(",") {
                self.expect(end)?;
                break;
            }
        }
        Some(parts)
    }
}
