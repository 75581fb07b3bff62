//! Builds a type's [`Layout`] from a finished trace, and probes it for defaults and aliases.

use std::{cell::RefCell, collections::HashMap, ops::Range};

use bytes::Bytes;

use super::{
    encoding_pass,
    plan::{
        Form, Plan, PositionGroup, ProbeKind, RequestedShape, RequestedVariant, Route, TypeId,
        VariantState,
    },
};
use crate::{
    id::UniqueId,
    schema::{
        Schema, codec,
        evolution::{FieldDefault, Layout, Member, Node, NodeId},
        shape::Leaf,
        type_code::TypeCode,
    },
};

/// The number of values in which a default must be the same, beside equal and beside varied fields.
const DEFAULT_PROBES: u8 = 25;

pub(in crate::schema) fn trace_layout(schema: &Schema, code: TypeCode) -> Layout {
    let plan = RefCell::new(Plan::with_all_samples());
    while plan.borrow_mut().begin_pass() {
        encoding_pass(code, &plan);
    }

    let mut builder = LayoutBuilder {
        plan: &plan,
        code,
        layout: Layout { id: schema.fingerprint(), root: 0, nodes: Vec::new() },
        unnamed: HashMap::new(),
        named: Vec::new(),
        structs: Vec::new(),
    };
    builder.layout.root = builder.node(PositionGroup::Root, 0, &Route::default());

    // Breadth first, so that each route is short.
    let mut next = 0;
    while let Some((ty, node, route)) = builder.named.get(next).cloned() {
        builder.layout.nodes[node as usize] = builder.content(ty, node, &route);
        next += 1;
    }

    for traced in std::mem::take(&mut builder.structs) {
        builder.probe_defaults(&traced);
    }
    if schema.has_numbered_variants() {
        builder.layout.id = builder.layout.id.derive(variant_names(&builder.layout));
    }
    builder.layout
}

fn variant_names(layout: &Layout) -> UniqueId {
    let variants = layout.nodes.iter().flat_map(|node| match node {
        Node::Enum { variants, .. } => &variants[..],
        _ => &[],
    });
    let names: Vec<_> = variants.map(|variant| &variant.names).collect();
    UniqueId::hash(&codec::encode(&names).unwrap_or_default())
}

/// A struct whose defaults are still to be probed.
struct TracedStruct {
    node: NodeId,
    group: PositionGroup,
    /// The number of each field among the names that serde lists.
    fields: Vec<u32>,
    route: Route,
}

struct LayoutBuilder<'a> {
    plan: &'a RefCell<Plan>,
    code: TypeCode,
    layout: Layout,
    unnamed: HashMap<Node, NodeId>,
    named: Vec<(TypeId, NodeId, Route)>,
    structs: Vec<TracedStruct>,
}

impl LayoutBuilder<'_> {
    fn reserve(&mut self) -> NodeId {
        self.layout.nodes.push(Node::Unknown);
        self.layout.nodes.len() as NodeId - 1
    }

    fn share(&mut self, node: Node) -> NodeId {
        *self.unnamed.entry(node).or_insert_with_key(|node| {
            self.layout.nodes.push(node.clone());
            self.layout.nodes.len() as NodeId - 1
        })
    }

    fn nodes(&mut self, group: PositionGroup, len: u32, route: &Route) -> Vec<NodeId> {
        (0..len).map(|index| self.node(group, index, route)).collect()
    }

    fn node(&mut self, group: PositionGroup, index: u32, route: &Route) -> NodeId {
        let plan = self.plan.borrow();
        let Some(position) = plan.find_position(group, index) else {
            return self.share(Node::Unknown);
        };

        let requested = plan.positions[position].requested;
        let is_set = plan.positions[position].is_set;
        let inside = PositionGroup::Inside(position);
        let mut route = route.clone();
        route.positions.push(position);

        let node = match requested {
            None | Some(RequestedShape::Dynamic) => Node::Unknown,
            Some(RequestedShape::Leaf(leaf)) => Node::Leaf(leaf),
            Some(RequestedShape::Option) => Node::Option(self.node(inside, 0, &route)),
            Some(RequestedShape::Seq) if is_set => Node::Set(self.node(inside, 0, &route)),
            Some(RequestedShape::Seq) => Node::Seq(self.node(inside, 0, &route)),
            Some(RequestedShape::Map) => {
                Node::Map(self.node(inside, 0, &route), self.node(inside, 1, &route))
            }
            Some(RequestedShape::Tuple(len)) => Node::Tuple(self.nodes(inside, len, &route)),
            Some(RequestedShape::Named(ty)) => {
                if let Some((_, node, _)) = self.named.iter().find(|(known, ..)| *known == ty) {
                    return *node;
                }
                let node = self.reserve();
                self.named.push((ty, node, route));
                return node;
            }
        };
        self.share(node)
    }

    fn content(&mut self, ty: TypeId, node: NodeId, route: &Route) -> Node {
        let key = self.plan.borrow().types[ty].key;
        let group = PositionGroup::Type(ty);
        match key.form {
            Form::Newtype => Node::Newtype(self.node(group, 0, route)),
            Form::Tuple(len) => Node::TupleStruct(self.nodes(group, len, route)),
            Form::Struct(names) => self.fields((key.name, names), node, group, route),
            Form::Enum(names) => {
                let Some((names, other)) = self.variant_names(ty, names, route) else {
                    return Node::Unknown;
                };
                let variant = |(index, names)| Member {
                    node: self.variant(ty, index, route),
                    names,
                    default: FieldDefault::Required,
                };
                let variants = (0..).zip(names).map(variant).collect();
                Node::Enum { name: key.name.into(), variants, other }
            }
        }
    }

    fn variant(&mut self, ty: TypeId, index: u32, route: &Route) -> NodeId {
        let group = PositionGroup::Variant(ty, index);
        let mut route = route.clone();
        route.variants.push((ty, index));

        let requested = self.plan.borrow().types[ty].variants[index as usize].requested;
        let node = match requested {
            None => Node::Unknown,
            Some(RequestedVariant::Unit) => Node::Leaf(Leaf::Unit),
            Some(RequestedVariant::Newtype) => Node::Newtype(self.node(group, 0, &route)),
            Some(RequestedVariant::Tuple(len)) => Node::TupleStruct(self.nodes(group, len, &route)),
            Some(RequestedVariant::Struct(names)) => {
                let node = self.reserve();
                self.layout.nodes[node as usize] = self.fields(("", names), node, group, &route);
                return node;
            }
        };
        self.share(node)
    }

    fn fields(
        &mut self,
        (name, names): (&str, &[&'static str]),
        node: NodeId,
        group: PositionGroup,
        route: &Route,
    ) -> Node {
        let field_names = self.plan.borrow_mut().fields(group).names(names);
        let fields = field_names.iter().map(|(index, _)| *index).collect();
        self.structs.push(TracedStruct { node, group, fields, route: route.clone() });

        let field = |(index, names)| Member {
            node: self.node(group, index, route),
            names,
            default: FieldDefault::Untraced,
        };
        let fields = field_names.into_iter().map(field).collect();

        let denies_unknown = self.offer(route, ProbeKind::UnknownField(group)).is_none();
        Node::Struct { name: name.into(), fields, denies_unknown }
    }

    /// Offers a name or a number, and returns a hash of what the type has taken it for.
    fn offer(&self, route: &Route, kind: ProbeKind) -> Option<u64> {
        [false, true].into_iter().find_map(|is_wide| {
            self.plan.borrow_mut().begin_probe(Route { is_wide, ..route.clone() }, kind);
            encoding_pass(self.code, self.plan);
            self.plan.borrow().probe.as_ref()?.accepted
        })
    }

    /// Returns the names of each variant, and the number of the `other` one. Serde lists aliases among
    /// the names, without saying which belong together.
    fn variant_names(
        &self,
        ty: TypeId,
        names: &[&'static str],
        route: &Route,
    ) -> Option<(Vec<Vec<String>>, Option<u32>)> {
        let plan = self.plan.borrow();
        let count = plan.types[ty]
            .variants
            .iter()
            .filter(|variant| variant.state != VariantState::Absent)
            .count();
        drop(plan);

        let at = |index: usize| self.offer(route, ProbeKind::VariantAt(ty, index as u32));
        let other = at(names.len());
        let mut variants = Vec::new();
        if other.is_some() || count < names.len() {
            variants.extend((0..count).map_while(at));
            variants.dedup();
        }
        // A hand-written type may take any number, and look at it later.
        if count == names.len() && variants.len() < 2 {
            return Some((names.iter().map(|name| vec![(*name).to_owned()]).collect(), None));
        }

        let position = |taken| variants.iter().position(|hash| Some(*hash) == taken);
        let mut grouped = vec![Vec::new(); variants.len()];
        for name in names {
            let variant = position(self.offer(route, ProbeKind::VariantNamed(ty, name)))?;
            grouped[variant].push((*name).to_owned());
        }

        let is_whole = (other.is_some() || variants.len() == count)
            && grouped.iter().all(|names| !names.is_empty());
        is_whole.then(|| (grouped, position(other).map(|at| at as u32)))
    }

    /// Returns true if the type also puts a field's default in place of `None`, zero or an empty value, as
    /// a `#[serde(from)]` does. No number of samples shows that such a default is constant.
    fn is_computed(&self, value: &[u8], node: NodeId, at: usize) -> Option<bool> {
        let field = self.layout.fields_in(value, node)?.swap_remove(at);
        let emptied = [&value[..field.start], &[0], &value[field.end..]].concat();
        Some(emptied != value && self.code.round_trip(&emptied)? == value)
    }

    /// Builds values in which a struct lacks one field each, and reads that field from their encodings.
    fn probe_defaults(&mut self, traced: &TracedStruct) {
        let can_build = |is_wide: &bool| self.build_without(traced, *is_wide, None, 0).is_some();
        let Some(is_wide) = [false, true].into_iter().find(can_build) else { return };

        let defaults: Vec<_> =
            (0..traced.fields.len()).map(|at| self.probe_default(traced, is_wide, at)).collect();
        if let Node::Struct { fields, .. } = &mut self.layout.nodes[traced.node as usize] {
            fields.iter_mut().zip(defaults).for_each(|(field, default)| field.default = default);
        }
    }

    fn probe_default(&self, traced: &TracedStruct, is_wide: bool, at: usize) -> FieldDefault {
        let build =
            |variation| self.build_without(traced, is_wide, Some(traced.fields[at]), variation);
        let Some((fields, value)) = build(0) else { return FieldDefault::Required };
        let first = Bytes::copy_from_slice(&value[fields[at].clone()]);

        let mut others =
            (1..=DEFAULT_PROBES).flat_map(|variation| [0, variation]).filter_map(build);
        let varies = others.any(|(fields, value)| value[fields[at].clone()] != first);
        match varies || self.is_computed(&value, traced.node, at) == Some(true) {
            true => FieldDefault::Varying,
            false => FieldDefault::Value(first),
        }
    }

    /// Builds a value in which a struct was not given this field. Returns the positions of the struct's
    /// fields, and the encoding.
    fn build_without(
        &self,
        traced: &TracedStruct,
        is_wide: bool,
        field: Option<u32>,
        variation: u8,
    ) -> Option<(Vec<Range<usize>>, Bytes)> {
        let route = Route { is_wide, ..traced.route.clone() };
        let kind = ProbeKind::Omit { group: traced.group, field, variation };
        self.plan.borrow_mut().begin_probe(route, kind);

        let value = encoding_pass(self.code, self.plan)?;
        Some((self.layout.fields_in(&value, traced.node)?, value))
    }
}
