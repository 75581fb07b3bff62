//! Compares the results of each call between members in one process, for tests.
//!
//! Two executions are compared if their build, types, command, context and previous state are equal.
//! So neither a rollout nor the halves of an elastic group count as a difference, and the command that
//! is named is the cause.

mod value;

use std::{
    collections::{HashMap, VecDeque},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

pub(super) use self::value::RecordedValue;
use super::ApplyContext;
use crate::{
    groups::{GroupConfig, Index},
    id::{Digest, PeerId},
    schema,
    util::sync::Mutex,
};

/// The memory for results, in bytes. Beyond it the oldest are no longer compared.
const MAX_RECORDED_BYTES: usize = 256 << 20;

/// The results of one call on one member.
pub(super) enum CallResults {
    Applied { responses: Vec<RecordedValue>, state: RecordedValue },
    Panicked,
}

impl CallResults {
    fn size(&self) -> usize {
        let Self::Applied { responses, state } = self else { return size_of::<Self>() };
        responses.iter().chain([state]).map(RecordedValue::size).sum()
    }

    /// Describes the first difference, with the position of its command in the call if that is known.
    fn difference(&self, other: &Self, is_sealed: bool) -> Option<(Option<usize>, String)> {
        match (self, other) {
            (Self::Panicked, Self::Panicked) => None,
            (
                Self::Applied { responses, state },
                Self::Applied { responses: others, state: other },
            ) => {
                if let Some(text) = state.difference(other, "state", is_sealed) {
                    return Some((None, text));
                }
                responses.iter().zip(others).enumerate().find_map(|(at, (one, other))| {
                    Some((Some(at), one.difference(other, "response", is_sealed)?))
                })
            }
            _ => Some((None, "it panics on only one".into())),
        }
    }
}

/// The record that the nodes of a test share.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("CallRecorder")]
pub(crate) struct CallRecorder(Arc<Mutex<RecordedResults>>);

#[derive(Default)]
struct RecordedResults {
    /// The first execution of each call, by a digest of its inputs.
    calls: HashMap<Digest, (PeerId, CallResults)>,
    oldest_first: VecDeque<Digest>,
    bytes: usize,
    members: Vec<Weak<MemberRecorder>>,
    has_compared: bool,
    difference: Option<String>,
}

impl RecordedResults {
    fn insert(&mut self, inputs: Digest, member: PeerId, results: CallResults) {
        while self.bytes > MAX_RECORDED_BYTES
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.bytes -= self.calls.remove(&oldest).map_or(0, |(_, results)| results.size());
        }

        self.bytes += results.size();
        self.calls.insert(inputs, (member, results));
        self.oldest_first.push_back(inputs);
    }
}

impl CallRecorder {
    pub(crate) fn add_member(
        &self,
        config: GroupConfig,
        local: PeerId,
        build: &str,
    ) -> Arc<MemberRecorder> {
        let program = config.id.derive(build).derive(config.formats.own.id().to_string());
        let member = Arc::new(MemberRecorder {
            recorder: self.clone(),
            config,
            local,
            program,
            last_index: AtomicU64::new(0),
        });

        self.0.lock().members.push(Arc::downgrade(&member));
        member
    }

    /// Returns true if the members of each group have recorded the same last call.
    pub(crate) fn is_complete(&self) -> bool {
        let mut last = HashMap::new();
        self.0.lock().members.iter().filter_map(Weak::upgrade).all(|member| {
            let index = member.last_index.load(Relaxed);
            *last.entry(member.config.id).or_insert(index) == index
        })
    }

    pub(crate) fn has_compared(&self) -> bool {
        self.0.lock().has_compared
    }

    /// Returns the first difference.
    pub(crate) fn difference(&self) -> Option<String> {
        self.0.lock().difference.clone()
    }
}

/// One member's access to the [`CallRecorder`].
pub(crate) struct MemberRecorder {
    recorder: CallRecorder,
    config: GroupConfig,
    local: PeerId,
    /// A digest of the group, the build and the types.
    program: Digest,
    last_index: AtomicU64,
}

impl MemberRecorder {
    /// Returns a digest of all that the results of a call may depend on.
    pub(super) fn inputs(
        &self,
        state: Option<Digest>,
        commands: &[&[u8]],
        ctx: &ApplyContext,
    ) -> Digest {
        let position = (ctx.committed(), ctx.log_position(), ctx.time_us(), ctx.caller());
        let inputs = (state, commands, position, ctx.version(), ctx.upgraded());
        // Plain data cannot fail to be encoded.
        self.program.derive(schema::encode(&inputs).unwrap_or_default())
    }

    /// Keeps the results of the call at `index`, or compares them with those that are kept.
    pub(super) fn record(
        &self,
        inputs: Digest,
        index: Index,
        methods: &[String],
        results: CallResults,
    ) {
        let record = &mut *self.recorder.0.lock();
        self.last_index.store(index.0, Relaxed);

        let Some((peer, first)) = record.calls.get(&inputs) else {
            return record.insert(inputs, self.local, results);
        };

        record.has_compared = true;
        if record.difference.is_none()
            && let Some((at, difference)) = first.difference(&results, self.config.zone.is_some())
        {
            record.difference = Some(format!(
                "{}: {} differs between the members {} and {}: {difference}",
                self.config.title.name,
                describe_commands(index.0, methods, at),
                peer.fmt_short(),
                self.local.fmt_short(),
            ));
        }
    }
}

/// Names the command at position `at` of a call, or else the whole call.
fn describe_commands(first: u64, methods: &[String], at: Option<usize>) -> String {
    if let Some(at) = at.or((methods.len() == 1).then_some(0)) {
        return format!("command {} (`{}`)", first + at as u64, methods[at]);
    }

    let last = first + methods.len() as u64 - 1;
    let mut methods = methods.to_vec();
    methods.sort();
    methods.dedup();
    format!("the batch of commands {first} to {last} (`{}`)", methods.join("`, `"))
}
