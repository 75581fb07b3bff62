//! Applies callers' runs, each call once, and the commands of timers.

use tracing::span::EnteredSpan;

use super::Replica;
use crate::{
    groups::{
        replica::{
            encoding::{
                annotations::{AnnotationReader, trace_context},
                key::CallKey,
                response::MachineResponse,
                run::{CallsReader, Run, Runs},
                session_id::SessionId,
                verdict::CommandRefusal,
            },
            machine::MachinePanic,
            replay::RecordedCall,
            state::{
                ApplyOutcome, ApplyOutcomeKind, TimerPeriod, keys::KeyedCall,
                snapshot::ReplicaStatus,
            },
        },
        types::index::Index,
    },
    schema::sealed,
    system::spans::{self, SpanIds},
    trace,
};

impl Replica {
    pub(super) fn apply_runs(
        &mut self,
        runs: Runs<'_>,
        out: &mut Vec<ApplyOutcome>,
    ) -> Result<(), MachinePanic> {
        for run in runs {
            if self.is_closed() {
                self.close(run, out);
            } else {
                self.apply_run(run, out)?;
            }
        }
        Ok(())
    }

    /// Applies a run. Its sequence numbers are consecutive, so any duplicates precede the new
    /// calls.
    fn apply_run(&mut self, run: Run<'_>, out: &mut Vec<ApplyOutcome>) -> Result<(), MachinePanic> {
        let is_reported = self.reports_to(run.session);
        let Self {
            status: ReplicaStatus { sessions, history, time_us, switches, .. }, ctx, ..
        } = self;
        let Run {
            session: id,
            first,
            lowest_outstanding,
            generation,
            mut calls,
            mut traces,
            mut keys,
        } = run;

        let Some(session) = sessions.open.get_mut(&id) else {
            // It may be a client's.
            out.push(ApplyOutcome::new(id, first, Index::zero(), ApplyOutcomeKind::UnknownSession));
            ctx.skip(calls.count_commands());
            return Ok(());
        };
        session.used = ctx.log_position().index();
        session.release(lowest_outstanding);

        // Calls that were applied before get their kept responses.
        let due = session.next();
        for sequence in first..due {
            let Some(call) = calls.next() else { break };
            traces.next();
            keys.next();
            if is_reported {
                let (index, kind) = session.repeat(sequence);
                out.push(ApplyOutcome::new(id, sequence, index, kind));
            }
            ctx.skip(call.count_left());
        }

        // The caller sends the calls after a gap again, and encodes those of another generation again.
        if first > due || generation != switches.generation {
            if is_reported {
                let gap = ApplyOutcomeKind::Gap { expected: due };
                out.push(ApplyOutcome::new(id, first, Index::zero(), gap));
            }
            ctx.skip(calls.count_commands());
            return Ok(());
        }

        let (count, commands) = calls.fold((0, 0), |(count, commands), call| {
            (count + 1, commands + u64::from(call.count_left()))
        });
        if count > 0 {
            history.evict_for(id);
            history.include((id, session.peer), due..due + count, commands, *time_us);
        }
        history.confirm(id, session.lowest);

        let first_index = self.ctx.index();
        self.apply_calls(id, calls, (traces, keys), out)?;
        if self.refused >= first_index {
            let is_accepted = run.traces.is_accepted();
            sealed::within(self.zone, || {
                self.machine.check_readable(calls, first_index, is_accepted)
            });
        }
        self.status.sessions.limit_client_bytes(id);
        Ok(())
    }

    /// Applies the next calls of an open session.
    fn apply_calls(
        &mut self,
        id: SessionId,
        mut calls: CallsReader<'_>,
        (mut traces, mut keys): (AnnotationReader<'_>, AnnotationReader<'_>),
        out: &mut Vec<ApplyOutcome>,
    ) -> Result<(), MachinePanic> {
        let is_reported = self.reports_to(id);
        let is_frozen = self.marks().is_frozen;
        let mut recorded = (self.replay_limit > 0).then_some(calls);

        let Self { machine, status, panics, ctx, refused, replay_limit, span_ids, .. } = self;
        let ReplicaStatus { sessions, history, time_us, services, .. } = status;
        let Some(session) = sessions.open.get_mut(&id) else { return Ok(()) };
        let caller = session.peer;
        ctx.set_caller(caller);

        let is_traced = spans::may_be_enabled() && traces.has_context();
        let span_ids = match *span_ids {
            Some(ids) if is_traced => Some(ids.with_peer(&session.peer)),
            _ => None,
        };

        // Stores a response for replays and for repetitions, and reports it.
        let mut keep = |index, response: MachineResponse, note: &[u8]| {
            if let Some(commands) = recorded.as_mut().and_then(CallsReader::next_encoded) {
                let call = RecordedCall {
                    session: id,
                    sequence: session.next(),
                    index,
                    time_us: *time_us,
                    commands,
                    note,
                    first: (&response).into(),
                    revised: None,
                };
                history.record(&call, *replay_limit);
            }

            if response.is_refused_by_code() {
                *refused = index;
            }
            if is_reported {
                let kind = ApplyOutcomeKind::Executed(response.clone());
                out.push(ApplyOutcome::new(id, session.next(), index, kind));
            }
            session.keep(index, response);
        };

        // Most runs need no check for each call, and go to the machine as a whole.
        let is_plain = span_ids.is_none()
            && !is_frozen
            && keys.is_empty()
            && panics.range(ctx.index()..).next().is_none()
            && calls.refusal().is_none();
        if is_plain {
            return machine.apply(calls, ctx, &mut keep);
        }

        let format = machine.binding().agreed.clone();
        while let Some(call) = calls.split_first() {
            let _span = span_ids.and_then(|ids| enter_span(&ids, ctx.index(), traces.next()?));
            let commands = call.count_commands();

            let key = keys.next().and_then(CallKey::decode);
            let key = key.map(|key| KeyedCall {
                key,
                commands: call,
                format: &format,
                caller,
                now_us: *time_us,
            });
            let mut keyed = key.map(|key| (key, &mut services.get_or_insert_default().keys));

            // A call that has panicked, is repeated or is refused gets its response without being run.
            let known = match panics.range(ctx.index()..ctx.index() + commands).next() {
                Some((_, message)) => Some(MachineResponse::panicked(message.clone())),
                // A caller without the ticket must not get another's response.
                None if matches!(call.refusal(), Some(CommandRefusal::NotAllowed)) => None,
                None => {
                    keyed.as_ref().and_then(|(key, table)| table.check(key, machine.declared()))
                }
            };
            let known = known
                .or_else(|| is_frozen.then(|| CommandRefusal::Frozen.response()))
                .or_else(|| call.refusal().map(CommandRefusal::response));
            if let Some(response) = known {
                keep(ctx.index(), response, &[]);
                ctx.skip(commands);
                continue;
            }

            machine.apply(call, ctx, &mut |index, response, note| {
                if let Some((key, table)) = &mut keyed {
                    table.record(key, &response);
                }
                keep(index, response, note);
            })?;
        }
        Ok(())
    }

    /// Applies a timer's command. It is neither replayed nor keeps a backup from being restored, and its
    /// leader logs it again if it is skipped for its generation.
    pub(super) fn apply_timer(
        &mut self,
        call: CallsReader<'_>,
        generation: u8,
        period: Option<TimerPeriod>,
    ) -> Result<(), MachinePanic> {
        if !self.status.open
            || self.is_closed()
            || self.marks().is_frozen
            || generation != self.status.switches.generation
        {
            return Ok(());
        }

        let services = self.status.services.get_or_insert_default();
        let is_due = period.is_none_or(|period| services.begin_period(period));
        if !is_due || self.panics.contains_key(&self.ctx.index()) {
            return Ok(());
        }

        self.ctx.set_timer();
        self.machine.apply(call, &mut self.ctx, &mut |_, _, _| {})
    }

    /// Refuses the calls of a run, because the incarnation has yielded or dissolved.
    fn close(&mut self, run: Run<'_>, out: &mut Vec<ApplyOutcome>) {
        if self.reports_to(run.session) {
            for (sequence, _) in (run.first..).zip(run.calls) {
                out.push(ApplyOutcome::new(
                    run.session,
                    sequence,
                    Index::zero(),
                    ApplyOutcomeKind::Closed,
                ));
            }
        }
    }
}

/// Enters the span of the call at `index`, if its encoded trace context is valid.
fn enter_span(ids: &SpanIds, index: Index, trace: &[u8]) -> Option<EnteredSpan> {
    let parent = trace_context(trace)?;
    let span = spans::apply(ids, index.0, &parent);
    trace::set_parent(&span, &parent);
    Some(span.entered())
}
