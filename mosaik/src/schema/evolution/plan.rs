//! Compares two layouts, and plans the conversion between them.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use super::{
    Conversion, FieldDefault, Incompatibility, Layout, Member, Node, NodeId, ReadLimit,
    ReadLimitKind,
    convert::{Integer, PartStep, Step, StepId, VariantStep},
    json_bridge::JsonBridge,
};

/// The most parts and names that are compared for one pair of layouts. A larger pair is refused.
const MAX_WORK: usize = 1 << 15;
/// A path is cut after this many characters.
const MAX_PATH: usize = 128;

const KEEP_TYPE: &str =
    "keep the type and add a field for the new one; only an integer may be widened";
const KEEP_KEY: &str =
    "keep the type of a map's key or a set's element, which are compared by their bytes";
const MAKE_OPTIONAL: &str = "a field that only one side has must be an `Option` or have \
    `#[serde(default)]`";
const ADD_ALIAS: &str = "if it was renamed, give it `#[serde(alias = \"..\")]` with its \
    old name; otherwise remove one and add the other in separate releases";

type Verdict<T> = Result<T, Incompatibility>;

impl Layout {
    /// Returns the conversion by which this type reads the values of `writer`, which may be
    /// untrusted, or the reason why it cannot.
    pub(crate) fn can_read(&self, writer: &Arc<Self>) -> Verdict<Conversion> {
        Planner::new(self, writer).into_conversion(writer)
    }

    /// Like [`Self::can_read`], for an enum with a variant for each method. One that has changed is only a limit.
    pub(crate) fn can_read_methods(&self, writer: &Arc<Self>) -> Verdict<Conversion> {
        Planner { has_methods: true, ..Planner::new(self, writer) }.into_conversion(writer)
    }

    /// Returns a sequence of `writer` that this type reads as a set. Ids and bytes do not show that.
    pub(crate) fn new_set(&self, writer: &Self) -> Option<Incompatibility> {
        if self == writer || !self.has_set() {
            return None;
        }

        let mut planner = Planner::new(self, writer);
        // Other differences are for `can_read` to report.
        let _ = planner.plan();

        let is_new = |pair: &&NodePair| {
            matches!(
                (self.node(pair.reader), writer.node(pair.writer)),
                (Node::Set(_), Node::Seq(_))
            )
        };
        let advice = "a set loses order and duplicates, so keep the type";
        Some(planner.differ(planner.pairs.iter().find(is_new)?, advice))
    }

    /// Like [`Self::can_read`], for a type that is compared by its bytes, so that those must not change.
    pub(crate) fn can_read_key(&self, writer: &Arc<Self>) -> Verdict<Conversion> {
        let mut planner = Planner::new(self, writer);
        planner.keys.push((0, self.root_name().into()));
        planner.into_conversion(writer)
    }

    /// Like [`Self::can_read`], for the parameters of a function: `()`, one value or a tuple. Either
    /// side may have further `Option`s at the end.
    pub(crate) fn can_read_parameters(&self, writer: &Arc<Self>) -> Verdict<Conversion> {
        self.can_read(writer).or_else(|whole| {
            let as_lists = |(ours, theirs)| {
                let writer = Arc::new(writer.as_parameters(theirs)?);
                self.as_parameters(ours)?.can_read(&writer).ok().map(Conversion::for_parameters)
            };
            [(true, true), (true, false), (false, true)].into_iter().find_map(as_lists).ok_or(whole)
        })
    }
}

/// A node of each layout, at the same location.
#[derive(Clone)]
struct NodePair {
    reader: NodeId,
    writer: NodeId,
    path: String,
}

struct Planner<'a> {
    reader: &'a Layout,
    writer: &'a Layout,
    /// The pairs by the ids of their steps.
    pairs: Vec<NodePair>,
    ids: HashMap<(NodeId, NodeId), StepId>,
    /// The step that is being planned.
    current: StepId,
    /// For each step, the steps that use it.
    users: Vec<Vec<StepId>>,
    /// The steps that change bytes by themselves.
    changing: Vec<StepId>,
    /// The steps of keys, which must change nothing.
    keys: Vec<(StepId, String)>,
    limits: Vec<ReadLimit>,
    work_left: usize,
    /// True if the variants of the outermost enum are independent of each other.
    has_methods: bool,
}

impl<'a> Planner<'a> {
    fn new(reader: &'a Layout, writer: &'a Layout) -> Self {
        let root =
            NodePair { reader: reader.root, writer: writer.root, path: reader.root_name().into() };
        Self::at(reader, writer, root)
    }

    fn at(reader: &'a Layout, writer: &'a Layout, root: NodePair) -> Self {
        Self {
            reader,
            writer,
            ids: HashMap::from([((root.reader, root.writer), 0)]),
            pairs: vec![root],
            current: 0,
            users: vec![Vec::new()],
            changing: Vec::new(),
            keys: Vec::new(),
            limits: Vec::new(),
            work_left: MAX_WORK,
            has_methods: false,
        }
    }

    fn into_conversion(mut self, writer: &Arc<Layout>) -> Verdict<Conversion> {
        let steps = match self.reader.id == writer.id {
            true => vec![Step::Copy(writer.root)],
            false => self.plan()?,
        };

        let bridge = |layout, uses: fn(&Step) -> bool| {
            steps.iter().any(uses).then(|| JsonBridge::new(layout))
        };
        let to_json = bridge(self.writer, |step| matches!(step, Step::ToJson(_)));
        let from_json = bridge(self.reader, |step| matches!(step, Step::FromJson { .. }));
        Ok(Conversion { writer: writer.clone(), steps, limits: self.limits, to_json, from_json })
    }

    fn plan(&mut self) -> Verdict<Vec<Step>> {
        let mut steps = Vec::new();
        while let Some(pair) = self.pairs.get(steps.len()).cloned() {
            self.current = steps.len();
            self.charge(&pair)?;
            steps.push(self.step(&pair)?);
        }

        let mut changes = vec![false; steps.len()];
        while let Some(step) = self.changing.pop() {
            if !std::mem::replace(&mut changes[step], true) {
                self.changing.extend(&self.users[step]);
            }
        }

        if let Some((key, path)) = self.keys.iter().find(|(key, _)| changes[*key]) {
            let pair = NodePair { path: path.clone(), ..self.pairs[*key] };
            return Err(self.differ(&pair, KEEP_KEY));
        }

        for (at, step) in steps.iter_mut().enumerate().filter(|(at, _)| !changes[*at]) {
            *step = Step::Copy(self.pairs[at].writer);
        }
        Ok(steps)
    }

    fn charge(&mut self, pair: &NodePair) -> Verdict<()> {
        let work =
            work_of(self.reader.node(pair.reader)).max(work_of(self.writer.node(pair.writer)));
        let too_large = || self.differ(pair, "the types are too large to be compared");
        self.work_left = self.work_left.checked_sub(1 + work).ok_or_else(too_large)?;
        Ok(())
    }

    fn differ(&self, pair: &NodePair, advice: &'static str) -> Incompatibility {
        let reader = self.reader.describe(pair.reader);
        let mut writer = self.writer.describe(pair.writer);
        if writer == reader && advice == KEEP_KEY {
            writer = "another one".into();
        }
        refusal(&pair.path, reader, writer, advice)
    }

    /// Returns the step for a part of the current pair, which is planned later if it is new.
    fn part(&mut self, name: &str, reader: NodeId, writer: NodeId) -> StepId {
        let step = *self.ids.entry((reader, writer)).or_insert(self.pairs.len());
        if step == self.pairs.len() {
            self.pairs.push(NodePair { reader, writer, path: self.path_of(name) });
            self.users.push(Vec::new());
        }
        self.users[step].push(self.current);
        step
    }

    fn key(&mut self, name: &str, reader: NodeId, writer: NodeId) -> StepId {
        let step = self.part(name, reader, writer);
        self.keys.push((step, self.path_of(name)));
        step
    }

    fn path_of(&self, name: &str) -> String {
        let path = &self.pairs[self.current].path;
        let dot = if name.is_empty() { "" } else { "." };
        path.chars().chain(dot.chars()).chain(name.chars()).take(MAX_PATH).collect()
    }

    /// Records a part of the current pair that the reader cannot hold, and returns its number.
    fn limit(&mut self, name: &str, kind: ReadLimitKind) -> usize {
        self.changing.push(self.current);
        self.limits.push(ReadLimit { path: format!("`{}`", self.path_of(name)), kind });
        self.limits.len() - 1
    }

    /// Plans a pair of which one side is JSON. That is compatible only as the cure of the other.
    fn json(&mut self, pair: &NodePair) -> Verdict<Step> {
        let is_cured = self.reader.is_json(pair.reader);
        let (bare, root) =
            if is_cured { (self.writer, pair.writer) } else { (self.reader, pair.reader) };

        let mut ahead = vec![root];
        let mut seen = HashSet::new();
        while self.work_left > 0
            && let Some(id) = ahead.pop()
        {
            let node = bare.node(id);
            if *node == Node::Unknown {
                self.changing.push(self.current);
                return Ok(match is_cured {
                    true => Step::ToJson(root),
                    false => {
                        Step::FromJson { node: root, limit: self.limit("", ReadLimitKind::Json) }
                    }
                });
            }

            let parts = node.parts();
            self.work_left = self.work_left.saturating_sub(parts.len());
            ahead.extend(parts.into_iter().filter(|part| seen.insert(*part)));
        }
        Err(self.differ(pair, self.advice_on_type()))
    }

    fn step(&mut self, pair: &NodePair) -> Verdict<Step> {
        if self.reader.is_json(pair.reader) != self.writer.is_json(pair.writer) {
            return self.json(pair);
        }
        let in_order = |parts| Step::Parts { parts, order: None };
        Ok(match (self.reader.node(pair.reader), self.writer.node(pair.writer)) {
            (Node::Unknown, _) | (_, Node::Unknown) => {
                let advice = "a type cannot change while a part of it refuses all sample values, or lacks \
                    the JSON that it needs";
                return Err(self.differ(pair, advice));
            }
            (Node::Leaf(ours), Node::Leaf(theirs)) if ours == theirs => Step::Copy(pair.writer),
            (Node::Leaf(ours), Node::Leaf(theirs)) => {
                let integers = Integer::of(*ours).zip(Integer::of(*theirs));
                let step = integers.and_then(|(to, from)| self.integer(to, from));
                step.ok_or_else(|| self.differ(pair, self.advice_on_type()))?
            }
            (Node::Option(ours), Node::Option(theirs)) => {
                Step::Option(self.part("_", *ours, *theirs))
            }
            (Node::Seq(ours), Node::Seq(theirs)) => Step::Seq(self.part("_", *ours, *theirs)),
            (Node::Seq(ours) | Node::Set(ours), Node::Seq(theirs) | Node::Set(theirs)) => {
                Step::Seq(self.key("_", *ours, *theirs))
            }
            (Node::Map(our_key, ours), Node::Map(their_key, theirs)) => {
                Step::Map(self.key("key", *our_key, *their_key), self.part("value", *ours, *theirs))
            }
            (Node::Newtype(ours), Node::Newtype(theirs)) => {
                in_order(vec![PartStep::Convert(self.part("0", *ours, *theirs))])
            }
            (Node::Tuple(ours), Node::Tuple(theirs))
            | (Node::TupleStruct(ours), Node::TupleStruct(theirs))
                if ours.len() == theirs.len() =>
            {
                let part = |at: usize| self.part(&at.to_string(), ours[at], theirs[at]);
                in_order((0..ours.len()).map(part).map(PartStep::Convert).collect())
            }
            (Node::Struct { fields, denies_unknown, .. }, Node::Struct { fields: theirs, .. }) => {
                self.fields(fields, theirs, *denies_unknown)?
            }
            (Node::Enum { variants, .. }, Node::Enum { variants: theirs, .. })
                if self.has_methods && self.current == 0 =>
            {
                self.methods(variants, theirs)?
            }
            (
                Node::Enum { variants, other, .. },
                Node::Enum { variants: theirs, other: their_other, .. },
            ) => self.variants((variants, *other), (theirs, *their_other))?,
            _ => return Err(self.differ(pair, self.advice_on_type())),
        })
    }

    fn advice_on_type(&self) -> &'static str {
        if self.keys.iter().any(|(key, _)| *key == self.current) { KEEP_KEY } else { KEEP_TYPE }
    }

    fn integer(&mut self, to: Integer, from: Integer) -> Option<Step> {
        self.changing.push(self.current);
        let limit = match to.is_wider_than(from) {
            // Every value fits.
            true => usize::MAX,
            false if from.is_wider_than(to) => self.limit("", ReadLimitKind::Range),
            false => return None,
        };
        Some(Step::Integer { from, to, limit })
    }

    /// Returns, for each of the writer's members, the reader's that shares a name with it.
    fn match_names(&self, ours: &[Member], theirs: &[Member]) -> Verdict<Vec<Option<usize>>> {
        let names = ours.iter().enumerate();
        let by_name: HashMap<&String, usize> = names
            .flat_map(|(at, member)| member.names.iter().map(move |name| (name, at)))
            .collect();

        let mut is_taken = vec![false; ours.len()];
        let mut targets = Vec::new();
        for member in theirs {
            let mut found = member.names.iter().filter_map(|name| by_name.get(name).copied());
            let target = found.next();
            if let Some(first) = target
                && (found.any(|at| at != first) || std::mem::replace(&mut is_taken[first], true))
            {
                return Err(self.ambiguous_name(&ours[first], member));
            }
            targets.push(target);
        }
        Ok(targets)
    }

    fn ambiguous_name(&self, ours: &Member, theirs: &Member) -> Incompatibility {
        let names = |member: &Member| format!("named `{}`", member.names.join("` or `"));
        let advice = "a name and its aliases must belong to one field or variant";
        refusal(&self.path_of(&theirs.names[0]), names(ours), names(theirs), advice)
    }

    fn fields(
        &mut self,
        ours: &[Member],
        theirs: &[Member],
        denies_unknown: bool,
    ) -> Verdict<Step> {
        let targets = self.match_names(ours, theirs)?;
        let mut missing: Vec<_> = ours.iter().map(Some).collect();
        targets.iter().flatten().for_each(|at| missing[*at] = None);

        let unknown = theirs.iter().zip(&targets).filter(|(_, target)| target.is_none());
        let is_required = |field: &Member| field.default == FieldDefault::Required;
        let unknown = unknown.min_by_key(|(field, _)| !is_required(field));
        match (missing.iter().flatten().next(), unknown) {
            (Some(added), Some((removed, _))) => return Err(self.probable_rename(added, removed)),
            (_, Some((field, _))) if denies_unknown || is_required(field) => {
                let path = self.path_of(&field.names[0]);
                let theirs = self.writer.describe(field.node);
                let advice = match is_required(field) {
                    true => MAKE_OPTIONAL,
                    false => "remove `#[serde(deny_unknown_fields)]` first",
                };
                return Err(refusal(&path, "no field".into(), theirs, advice));
            }
            _ => {}
        }

        // Each part has its position in the reader's struct; a dropped one that of its predecessor.
        let mut parts = Vec::new();
        let mut position = 0;
        for (field, target) in theirs.iter().zip(targets) {
            position = target.unwrap_or(position);
            parts.push((position, self.field(target.map(|at| &ours[at]), field)));
        }
        let is_in_order = parts.is_sorted_by_key(|(position, _)| *position);

        for (position, field) in (0..).zip(missing).filter_map(|(at, added)| Some((at, added?))) {
            parts.push((position, self.fill(field)?));
        }

        let order = if is_in_order {
            parts.sort_by_key(|(position, _)| *position);
            None
        } else {
            self.changing.push(self.current);
            let mut order = Vec::from_iter(0..parts.len());
            order.sort_by_key(|at| parts[*at].0);
            Some(order)
        };
        Ok(Step::Parts { parts: parts.into_iter().map(|(_, part)| part).collect(), order })
    }

    fn probable_rename(&self, ours: &Member, theirs: &Member) -> Incompatibility {
        let [ours, theirs] = [ours, theirs].map(|member| format!("with `{}`", member.names[0]));
        refusal(&self.path_of(""), ours, theirs, ADD_ALIAS)
    }

    fn field(&mut self, ours: Option<&Member>, theirs: &Member) -> PartStep {
        match ours {
            Some(ours) => PartStep::Convert(self.part(&ours.names[0], ours.node, theirs.node)),
            None => PartStep::Drop {
                node: theirs.node,
                default: match &theirs.default {
                    FieldDefault::Value(default) => Some(default.clone()),
                    _ => None,
                },
                limit: self.limit(&theirs.names[0], ReadLimitKind::Field),
            },
        }
    }

    fn fill(&mut self, field: &Member) -> Verdict<PartStep> {
        self.changing.push(self.current);
        let advice = match &field.default {
            FieldDefault::Value(default) => return Ok(PartStep::Fill(default.clone())),
            FieldDefault::Required => MAKE_OPTIONAL,
            FieldDefault::Varying => {
                "give it a default that is always the same, and that no `#[serde(from)]` computes"
            }
            FieldDefault::Untraced => {
                "this field is not at fault: its default is unknown, since a type beside it refuses all sample values"
            }
        };
        let path = self.path_of(&field.names[0]);
        let ours = self.reader.describe(field.node);
        Err(refusal(&path, ours, "no field".into(), advice))
    }

    fn methods(&mut self, ours: &[Member], theirs: &[Member]) -> Verdict<Step> {
        self.changing.push(self.current);
        let mut steps = Vec::new();
        for (method, target) in theirs.iter().zip(self.match_names(ours, theirs)?) {
            let name = method.names.join("/");
            steps.push(match target {
                Some(at) if self.is_readable(ours[at].node, method.node) => VariantStep::Convert {
                    index: at as u32,
                    content: self.part(&name, ours[at].node, method.node),
                },
                _ => {
                    let kind = if target.is_some() {
                        ReadLimitKind::Changed
                    } else {
                        ReadLimitKind::Variant
                    };
                    let limit = self.limit(&name, kind);
                    VariantStep::Unknown { content: method.node, other: None, limit }
                }
            });
        }
        Ok(Step::Enum(steps))
    }

    fn is_readable(&self, reader: NodeId, writer: NodeId) -> bool {
        let root = NodePair { reader, writer, path: String::new() };
        Planner::at(self.reader, self.writer, root).plan().is_ok()
    }

    /// Each enum comes with the number of its `#[serde(other)]` variant.
    fn variants(
        &mut self,
        (ours, other): (&[Member], Option<u32>),
        (theirs, their_other): (&[Member], Option<u32>),
    ) -> Verdict<Step> {
        let targets = self.match_names(ours, theirs)?;
        let mut missing: Vec<_> = ours.iter().map(Some).collect();
        let known = targets.iter().flatten().copied().chain(other.map(|at| at as usize));
        known.for_each(|at| missing[at] = None);
        let unknown = (0..)
            .zip(&targets)
            .position(|(at, target)| target.is_none() && Some(at) != their_other);
        if let (Some(added), Some(removed)) = (missing.into_iter().flatten().next(), unknown) {
            return Err(self.probable_rename(added, &theirs[removed]));
        }

        // Bytes that are no variant of the writer must not pass as one of the reader.
        if !targets.iter().copied().eq((0..ours.len()).map(Some)) {
            self.changing.push(self.current);
        }

        let mut steps = Vec::new();
        for (variant, target) in theirs.iter().zip(targets) {
            steps.push(match target {
                Some(at) => VariantStep::Convert {
                    index: at as u32,
                    content: self.part(&ours[at].names.join("/"), ours[at].node, variant.node),
                },
                None => VariantStep::Unknown {
                    content: variant.node,
                    other,
                    limit: self.limit(&variant.names.join("/"), ReadLimitKind::Variant),
                },
            });
        }
        Ok(Step::Enum(steps))
    }
}

/// Returns the number of a node's parts and names, which count towards [`MAX_WORK`].
fn work_of(node: &Node) -> usize {
    match node {
        Node::Tuple(parts) | Node::TupleStruct(parts) => parts.len(),
        Node::Struct { fields: members, .. } | Node::Enum { variants: members, .. } => {
            members.iter().map(|member| member.names.len()).sum()
        }
        _ => 0,
    }
}

fn refusal(path: &str, reader: String, writer: String, advice: &'static str) -> Incompatibility {
    Incompatibility { path: format!("`{path}`"), reader, writer, advice }
}
