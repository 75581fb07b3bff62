//! The annotations at the end of a run: its calls' trace contexts, or their keys.
//!
//! Encoded as: for each call of the run the length of its annotation (a varint, 0 for none) and the
//! annotation. Only the lengths decide whether a run is valid, so that members agree on the log
//! whatever they make of a trace context.

use bytes::{BufMut, BytesMut};

use crate::{
    schema::varint,
    trace::{MAX_ENCODED_BYTES, TraceContext},
};

/// The bit in the flags of a run's first trace context which says that the leader's types accept all
/// its commands. Without a context, the flags stand alone. Older releases ignore both.
const ACCEPTED: u8 = 0x80;
/// The position of the flags in an encoded context.
const FLAGS_AT: usize = 24;

/// Collects the annotations of a run. It allocates nothing until it gets one.
#[derive(Debug, Default)]
pub(super) struct AnnotationBuilder {
    out: Vec<u8>,
    calls: u32,
}

impl AnnotationBuilder {
    /// Sets the annotation of the call at `position`, which is after those of earlier ones.
    pub(crate) fn set(&mut self, position: u32, annotation: &[u8]) {
        self.pad_to(position);
        varint::put(&mut self.out, annotation.len() as u64);
        self.out.extend_from_slice(annotation);
        self.calls += 1;
    }

    fn pad_to(&mut self, calls: u32) {
        self.out.put_bytes(0, calls.saturating_sub(self.calls) as usize);
        self.calls = calls;
    }

    /// Returns the annotations of a run of `calls` calls; `None` if no call has one.
    pub(crate) fn finish(mut self, calls: u32) -> Option<Vec<u8>> {
        if self.out.is_empty() {
            return None;
        }
        self.pad_to(calls);
        Some(self.out)
    }
}

/// An iterator over the annotation of each call, which is empty for a call without one. It
/// yields nothing for a run without annotations.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AnnotationReader<'a>(&'a [u8]);

impl<'a> AnnotationReader<'a> {
    /// Splits the annotations of `calls` calls off `bytes`; `None` if one is missing or too long.
    pub(crate) fn split(bytes: &'a [u8], calls: u32) -> Option<(Self, &'a [u8])> {
        let mut end = Self(bytes);
        for _ in 0..calls {
            if end.next()?.len() > MAX_ENCODED_BYTES {
                return None;
            }
        }
        Some((Self(&bytes[..bytes.len() - end.0.len()]), end.0))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if these trace contexts are more than the leader's mark.
    pub(crate) fn has_context(mut self) -> bool {
        self.any(|context| context.len() > FLAGS_AT)
    }

    /// Returns true if these trace contexts have the leader's mark.
    pub(crate) fn is_accepted(mut self) -> bool {
        let first = self.next().unwrap_or_default();
        first.get(FLAGS_AT).map_or(first == [ACCEPTED], |flags| flags & ACCEPTED != 0)
    }

    /// Appends these trace contexts of `calls` calls, with or without the leader's mark.
    pub(super) fn write_marked(mut self, calls: u32, is_accepted: bool, out: &mut BytesMut) {
        let mark = if is_accepted { ACCEPTED } else { 0 };
        let first = self.next();
        match first.and_then(|context| Some((context, *context.get(FLAGS_AT)?))) {
            Some((context, flags)) => {
                varint::put(out, context.len() as u64);
                out.put_slice(&context[..FLAGS_AT]);
                out.put_u8(flags & !ACCEPTED | mark);
                out.put_slice(&context[FLAGS_AT + 1..]);
            }
            None => out.put_slice(&[1, mark]),
        }

        out.put_bytes(0, if first.is_none() { calls as usize - 1 } else { 0 });
        self.write(out);
    }

    pub(crate) fn write(self, out: &mut BytesMut) {
        out.put_slice(self.0);
    }
}

impl<'a> Iterator for AnnotationReader<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let (length, rest) = varint::take_u32(self.0).ok()?;
        let (annotation, rest) = rest.split_at_checked(length as usize)?;
        self.0 = rest;
        Some(annotation)
    }
}

/// Decodes a logged trace context.
pub(crate) fn trace_context(trace: &[u8]) -> Option<TraceContext> {
    let mut trace = trace.to_vec();
    *trace.get_mut(FLAGS_AT)? &= !ACCEPTED;
    TraceContext::decode(&trace)
}

/// Returns the bytes that a trace context adds to the size of its call. An empty one adds none: its byte
/// is there for the sake of other calls.
pub(crate) fn trace_bytes(trace: &[u8]) -> usize {
    if trace.is_empty() { 0 } else { varint::len(trace.len() as u64) + trace.len() }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::groups::replica::encoding::verdict::CommandVerdict::{Accepted, Rejected};
    use crate::groups::{
        member::calls::EncodedCall,
        replica::{
            encoding::run::EncodedRun,
            state::{
                LogPayload,
                fuzzing::{Line, run, trace, traced_run},
                tests::{WRITE, apply, opened},
            },
        },
        types::config::MAX_COMMAND_BYTES,
    };

    const CALLS: [&[Line]; 3] =
        [&[Line::Write(1)], &[Line::Write(2), Line::Write(3)], &[Line::Write(4)]];

    #[test]
    fn contexts_follow_the_unchanged_calls() {
        let (plain, traced) = (run(1, &CALLS), traced_run(1, &CALLS, &[b"", b"abc", b""]));
        let mut expected = [plain.bytes(), &b"\0\x03abc\0"[..]].concat();
        expected[27] = 0x80;
        assert_eq!(traced.bytes()[..], expected);
        assert_eq!(EncodedRun::parse(traced.bytes().clone()).as_ref(), Some(&traced));
        let traces: Vec<_> = traced.view().unwrap().traces.collect();
        assert_eq!(traces, [&b""[..], b"abc", b""]);
        assert_eq!(plain.view().unwrap().traces.count(), 0);
    }

    #[test]
    fn leader_marks_a_run_and_keeps_its_contexts() {
        let (trace, forged) = (trace(), traced_run(1, &CALLS, &[&[ACCEPTED]]));
        let contexts = |run: &EncodedRun| {
            Vec::from_iter(
                run.view()
                    .unwrap()
                    .traces
                    .filter_map(trace_context)
                    .map(|context| context.encode()),
            )
        };
        for run in [run(1, &CALLS), traced_run(1, &CALLS, &[&trace, b"", &trace]), forged] {
            for is_checked in [false, true] {
                let mut out = BytesMut::new();
                run.write_checked(
                    is_checked.then_some(|command: &[u8]| {
                        if command.last() == Some(&2) { Rejected } else { Accepted }
                    }),
                    &mut out,
                );
                let logged = EncodedRun::parse(out.freeze()).unwrap();
                let view = logged.view().unwrap();
                assert_eq!(view.traces.is_accepted(), is_checked);
                assert_eq!(contexts(&logged), contexts(&run));
                let emptied = Vec::from_iter(view.calls.flatten().map(<[u8]>::is_empty));
                assert_eq!(emptied, [false, is_checked, false, false]);
            }
        }
    }

    #[test]
    fn a_run_with_a_missing_or_long_context_is_refused() {
        let with = |length| traced_run(1, &CALLS, &[&vec![7; length]]).bytes().clone();
        let longest = with(MAX_ENCODED_BYTES);
        assert!(EncodedRun::parse(longest.clone()).is_some());
        assert!(EncodedRun::parse(longest.slice(..longest.len() - 1)).is_none());
        assert!(EncodedRun::parse([&longest[..], &[0]].concat().into()).is_none());
        assert!(EncodedRun::parse(with(MAX_ENCODED_BYTES + 1)).is_none());
    }

    #[test]
    fn contexts_change_neither_outcomes_nor_the_state_nor_the_journal() {
        let applied = |first| {
            let mut replica = opened();
            let item = LogPayload::of_runs(5, &[first, run(4, &[&[WRITE(5)]])]);
            let (outcomes, frozen) = (apply(&mut replica, &item), replica.freeze());
            // The state at the snapshot's end has a hash map, so it is compared by its digest.
            let mut snapshot = replica.freeze().encode().unwrap().to_bytes();
            snapshot.truncate(snapshot.len() - frozen.machine.encode().unwrap().len());
            (outcomes, snapshot, frozen.machine.digest().unwrap())
        };
        let traced = traced_run(1, &CALLS, &[&trace(), b"", b"malformed"]);
        assert_eq!(applied(traced), applied(run(1, &CALLS)));
    }

    #[test]
    fn a_context_counts_towards_the_limit_and_never_makes_a_call_too_large() {
        let call = |length| EncodedCall::One(Bytes::from(vec![0; length]));
        assert_eq!(call(9).with_trace(trace()).bytes(), call(9).bytes() + 1 + trace().len());
        let large = call(MAX_COMMAND_BYTES - 10);
        assert!(large.clone().with_trace(trace()) == large);
    }
}
