//! A fuzz target that reads untrusted bytes by an untrusted layout.

use std::{collections::BTreeMap, sync::Arc};

use bytes::BytesMut;
use serde::{Deserialize, Serialize};

use super::{Fidelity, FieldDefault, Layout, Member, Node, NodeId};
use crate::{
    id::UniqueId,
    schema::{checked_schema_of, fuzzing::encoded, shape::Leaf, take},
    test_hooks::decoder::Decoder,
};

#[derive(Default, Serialize, Deserialize)]
struct Written {
    kinds: Vec<Kind>,
    count: u8,
    #[serde(default)]
    parts: BTreeMap<String, Written>,
    /// It is written as text, and traced as unknown.
    prices: Vec<serde_json::Value>,
}

#[derive(Serialize, Deserialize)]
enum Kind {
    Plain,
    Sized(i8, Option<u16>),
}

#[derive(Serialize, Deserialize)]
struct Read {
    #[serde(default, alias = "parts")]
    children: BTreeMap<String, Read>,
    #[serde(default)]
    count: i64,
    #[serde(default)]
    kinds: Vec<Kind>,
    note: Option<String>,
    #[serde(default, with = "crate::schema::json")]
    prices: Vec<serde_json::Value>,
}

fn read(bytes: &[u8]) -> Option<()> {
    let (writer, value) = take::<Layout>(bytes).ok()?;
    let reader = checked_schema_of::<Read>();
    let writer = Arc::new(writer);
    let _ = writer.sorted(value);
    let conversion = reader.layout()?.can_read_parameters(&writer).ok()?;
    conversion.for_state().convert(value, Fidelity::Lossy, &mut BytesMut::new()).ok()
}

/// Returns the layout of [`Read`] with one more field, which is node `first` of those that `nodes` makes.
fn with_field(nodes: impl FnOnce(NodeId) -> Vec<Node>) -> Vec<u8> {
    let mut layout = Layout::clone(checked_schema_of::<Read>().layout().expect("it is checked"));
    let first = layout.nodes.len() as NodeId;
    let names = vec!["more".into()];
    if let Node::Struct { fields, .. } = &mut layout.nodes[layout.root as usize] {
        fields.insert(0, Member { names, node: first, default: FieldDefault::Varying });
    }
    layout.nodes.extend(nodes(first));
    encoded(&Layout { id: UniqueId::zero(), ..layout })
}

pub(in crate::schema) fn decoder() -> Decoder {
    let kinds = vec![Kind::Plain, Kind::Sized(-3, Some(900))];
    let value = Written {
        kinds,
        count: 200,
        prices: vec!["1.5".into()],
        parts: [("a".into(), Written::default())].into(),
    };
    let layout = encoded(&checked_schema_of::<Written>().layout().expect("it is checked").as_ref());
    let mut decoder = Decoder::new("schema/conversion", |bytes| read(bytes).is_some())
        .sample([layout, encoded(&value)].concat());

    let unit = Node::Leaf(Leaf::Unit);
    let doubling = |first| (1..64).map(move |next| Node::Tuple(vec![first + next; 2]));
    let most = [0xff, 0xff, 0xff, 0xff, 0x0f, 0, 0, 0, 0];
    decoder.refused = vec![
        with_field(|first| vec![Node::Newtype(first)]),
        with_field(|first| doubling(first).chain([unit.clone()]).collect()),
        [with_field(|first| vec![Node::Seq(first + 1), unit.clone()]), most.into()].concat(),
    ];
    decoder
}
