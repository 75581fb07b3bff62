//! The tracer's state across passes: the shapes found and the samples to supply next.

mod fields;
mod probe;
mod variants;

use std::collections::HashMap;

use fields::FieldsPlan;
use probe::Probe;
use variants::VariantPlan;

pub(super) use probe::{ProbeKind, Route};
pub(super) use variants::{RequestedVariant, VariantState};

use crate::schema::{dynamic::TextForm, encode::own_name, shape::Leaf};

/// Maximum passes; an enum takes about one per variant. Beyond it the trace ends incomplete.
const MAX_PASSES: u32 = 4096;

/// Maximum values supplied over all passes. Beyond it the trace ends incomplete.
const MAX_VALUES: u32 = 1 << 18;

/// The index of a position in a type at which a value is requested.
pub(super) type PositionId = usize;

/// The index of a traced struct or enum.
pub(super) type TypeId = usize;

/// The parent of a group of positions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum PositionGroup {
    /// The outermost value.
    Root,
    /// The elements of an unnamed shape: an option, a sequence, a tuple ...
    Inside(PositionId),
    /// The fields of a struct.
    Type(TypeId),
    /// The content of an enum variant.
    Variant(TypeId, u32),
}

/// The shape that `Deserialize` requested at a position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestedShape {
    Dynamic,
    Leaf(Leaf),
    Option,
    Seq,
    Map,
    Tuple(u32),
    Named(TypeId),
}

#[derive(Debug, Default)]
pub(super) struct TracedPosition {
    pub(super) requested: Option<RequestedShape>,
    /// True for a sequence whose type is named as a set.
    pub(super) is_set: bool,
    pub(super) form: Option<TextForm>,
    /// An option or a list whose content cannot be built.
    left_empty: bool,
    /// True once a pass has supplied the alternative value: `None`, an empty list or `true`.
    was_other: bool,
    /// The index of the sample to supply, after the usual one was refused.
    sample: Option<usize>,
}

/// The identity of a traced type. The Rust name is not enough, because two impls may build one Rust
/// type from different structs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct TypeKey {
    pub(super) rust_name: &'static str,
    pub(super) name: &'static str,
    pub(super) form: Form,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Form {
    Newtype,
    Tuple(u32),
    Struct(&'static [&'static str]),
    Enum(&'static [&'static str]),
}

#[derive(Debug)]
pub(super) struct TracedType {
    pub(super) key: TypeKey,
    explored_in: u32,
    pub(super) variants: Vec<VariantPlan>,
    /// The first variant that was built successfully.
    base: Option<u32>,
}

/// The last sample supplied, which is blamed first when an enclosing type refuses.
#[derive(Debug, Clone, Copy)]
struct LastSample {
    position: PositionId,
    time: u32,
    sample: usize,
    samples: usize,
}

/// The state that is kept from pass to pass.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) positions: Vec<TracedPosition>,
    position_ids: HashMap<(PositionGroup, u32), PositionId>,
    pub(super) types: Vec<TracedType>,
    type_ids: HashMap<TypeKey, TypeId>,
    fields: HashMap<PositionGroup, FieldsPlan>,
    /// The sample that each Rust type accepted, reused at other positions.
    accepted: HashMap<&'static str, usize>,
    /// The number of values supplied.
    time: u32,
    pass: u32,
    /// True if this pass learnt something, so that another is worthwhile.
    progress: bool,
    /// True if a failure in this pass has changed the plan, so enclosing values must not react.
    changed: bool,
    given: Option<LastSample>,
    /// Variants that this pass revisited to explore their content.
    revisited: Vec<(TypeId, u32)>,
    /// True to also try the extended samples, which schemas do not use.
    pub(super) takes_all_samples: bool,
    /// True once learning is over and each pass supplies the alternative value at one position.
    varies: bool,
    /// True once this pass has supplied its alternative value.
    has_varied: bool,
    pub(super) probe: Option<Probe>,
    /// The names of the Rust types that were built, if they are wanted.
    pub(super) rust_names: Option<Vec<&'static str>>,
}

impl Plan {
    /// A plan for building values rather than for learning a schema.
    pub(super) fn with_all_samples() -> Self {
        Self { takes_all_samples: true, ..Self::default() }
    }

    /// Begins a pass, and returns true if values remain to be built. Passes that supply an
    /// alternative value come last.
    pub(super) fn begin_value(&mut self) -> bool {
        if self.begin_pass() {
            return true;
        }
        if std::mem::replace(&mut self.varies, true) {
            return false;
        }

        self.types.iter_mut().flat_map(|ty| &mut ty.variants).for_each(VariantPlan::allow_retry);
        self.progress = true;
        self.begin_pass()
    }

    /// Begins a pass, and returns true if it is worth running.
    pub(super) fn begin_pass(&mut self) -> bool {
        let revisited = std::mem::take(&mut self.revisited);
        if !self.progress {
            for &(ty, variant) in &revisited {
                self.variant_stuck(ty, variant);
            }
        }

        let worth_while = self.pass == 0 || self.progress || !revisited.is_empty();
        self.pass += 1;
        self.progress = false;
        self.changed = false;
        self.has_varied = false;
        self.given = None;
        worth_while && self.pass <= MAX_PASSES && self.time < MAX_VALUES
    }

    /// Returns true if nothing in the type refused all samples.
    pub(super) fn has_built_all(&self) -> bool {
        let mut variants = self.types.iter().flat_map(|ty| &ty.variants);
        variants.all(VariantPlan::is_resolved)
            && !self.positions.iter().any(|position| position.left_empty)
            && self.fields.values().all(FieldsPlan::has_all)
    }

    /// Counts one supplied value. Returns false at [`MAX_VALUES`].
    pub(super) fn tick(&mut self) -> bool {
        self.time += 1;
        self.time < MAX_VALUES
    }

    pub(super) fn now(&self) -> u32 {
        self.time
    }

    pub(super) fn position(&mut self, group: PositionGroup, index: u32) -> PositionId {
        *self.position_ids.entry((group, index)).or_insert_with(|| {
            self.positions.push(TracedPosition::default());
            self.positions.len() - 1
        })
    }

    pub(super) fn find_position(&self, group: PositionGroup, index: u32) -> Option<PositionId> {
        self.position_ids.get(&(group, index)).copied()
    }

    pub(super) fn note(&mut self, position: PositionId, requested: RequestedShape) {
        let known = &mut self.positions[position].requested;
        if known.is_none() {
            *known = Some(requested);
            self.progress = true;
        }
    }

    pub(super) fn note_sequence(&mut self, position: PositionId, rust_name: &str) {
        self.positions[position].is_set = own_name(rust_name).ends_with("Set");
    }

    /// Applies `change` after a failure, unless a nested value has already changed the plan.
    fn change(&mut self, change: impl FnOnce(&mut Self)) {
        if !self.changed && !self.varies && self.probe.is_none() {
            self.changed = true;
            self.progress = true;
            change(self);
        }
    }

    /// Applies a change that abandons part of the type, but only once passes make no progress:
    /// nested content may fail and still reveal a new variant each time.
    fn give_up(&mut self, change: impl FnOnce(&mut Self)) {
        if !self.progress && self.revisited.is_empty() {
            self.change(change);
        }
    }

    pub(super) fn leave_empty(&mut self, position: PositionId) {
        self.give_up(|plan| plan.positions[position].left_empty = true);
    }

    /// Returns true if an option or list stays empty in this pass.
    pub(super) fn is_empty_now(&mut self, position: PositionId) -> bool {
        self.is_other_now(position) || self.positions[position].left_empty
    }

    /// Returns true, and records it, if this pass supplies the alternative value at this position.
    pub(super) fn is_other_now(&mut self, position: PositionId) -> bool {
        let is_other = !self.has_varied && self.is_to_vary(position);
        if is_other {
            self.positions[position].was_other = true;
            self.has_varied = true;
            self.progress = true;
        }
        is_other
    }

    fn is_to_vary(&self, position: PositionId) -> bool {
        let TracedPosition { requested, left_empty, was_other, .. } = self.positions[position];
        let has_other = matches!(
            requested,
            Some(
                RequestedShape::Option
                    | RequestedShape::Seq
                    | RequestedShape::Map
                    | RequestedShape::Leaf(Leaf::Bool)
            )
        );
        self.varies && has_other && !left_empty && !was_other
    }

    // Leaves.

    /// Chooses the sample for this position; `None` if all were refused.
    pub(super) fn choose_sample(
        &mut self,
        position: PositionId,
        rust_name: &'static str,
        samples: usize,
    ) -> Option<usize> {
        let usual = self.accepted.get(rust_name).copied().unwrap_or(0);
        let sample = self.positions[position].sample.unwrap_or(usual);
        if sample >= samples {
            return None;
        }

        let sample = (sample + self.variation(position)) % samples;
        self.given = Some(LastSample { position, time: self.time, sample, samples });
        Some(sample)
    }

    pub(super) fn sample_accepted(&mut self, rust_name: &'static str, sample: usize) {
        if self.probe.is_none() {
            self.accepted.entry(rust_name).or_insert(sample);
        }
    }

    /// Records a refused sample, so that the next pass tries the next one, if any.
    pub(super) fn sample_refused(&mut self, position: PositionId, sample: usize) {
        self.change(|plan| {
            plan.positions[position].sample = Some(plan.sample_after(position, sample))
        });
    }

    fn sample_after(&self, position: PositionId, sample: usize) -> usize {
        match self.positions[position].sample {
            // The usual sample of the type was refused, which need not be the first.
            None if sample > 0 => 0,
            _ => sample + 1,
        }
    }

    /// Blames an enclosing type's refusal (as by `try_from`) on the last sample, if that was
    /// supplied at or after `time` and another remains to be tried.
    pub(super) fn blame_value_since(&mut self, time: u32) {
        let Some(given) = self.given.filter(|given| given.time >= time) else { return };
        if self.sample_after(given.position, given.sample) < given.samples {
            self.sample_refused(given.position, given.sample);
        } else if self.takes_all_samples {
            self.replace_zeros_beside(given.position);
        }
    }

    /// Supplies 1 for each small number beside `last`, once: a date refuses day 0 wherever that stands.
    fn replace_zeros_beside(&mut self, last: PositionId) {
        let group = self
            .position_ids
            .iter()
            .find(|(_, position)| **position == last)
            .map(|((group, _), _)| *group);
        let beside = (0..).map_while(|index| self.find_position(group?, index));
        let zeros = Vec::from_iter(beside.filter(|position| self.is_usual_small_number(*position)));

        if !zeros.is_empty() {
            self.change(|plan| {
                plan.positions[last].sample = Some(0);
                zeros.iter().for_each(|zero| plan.positions[*zero].sample = Some(1));
            });
        }
    }

    fn is_usual_small_number(&self, position: PositionId) -> bool {
        let TracedPosition { requested, sample, .. } = self.positions[position];
        sample.is_none()
            && matches!(requested, Some(RequestedShape::Leaf(Leaf::U8 | Leaf::U16 | Leaf::U32)))
    }

    /// Treats a panic as a refusal of the last sample.
    pub(super) fn panicked(&mut self) {
        if let Some(given) = self.given {
            self.sample_refused(given.position, given.sample);
        }
    }

    // Named types.

    /// Enters a type. The flag is true if it is to be explored, which happens once per pass.
    pub(super) fn enter_type(&mut self, key: TypeKey, explore: bool) -> (TypeId, bool) {
        let id = match self.type_ids.get(&key) {
            Some(&id) => id,
            None => self.add_type(key),
        };
        let ty = &mut self.types[id];
        let explore = explore && ty.explored_in != self.pass;
        if explore {
            ty.explored_in = self.pass;
        }
        (id, explore)
    }

    fn add_type(&mut self, key: TypeKey) -> TypeId {
        let id = self.types.len();
        let variants = match key.form {
            Form::Enum(names) => names.iter().map(|_| VariantPlan::default()).collect(),
            _ => Vec::new(),
        };
        self.types.push(TracedType { key, explored_in: 0, variants, base: None });
        self.type_ids.insert(key, id);
        id
    }
}
