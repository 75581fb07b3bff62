//! Applies the calls of another incarnation; see `replay/protocol.md`.

use bytes::Bytes;

use super::Replica;
use crate::{
    groups::replica::{
        encoding::{
            reply::split_responses, response::MachineResponse, run::CallsReader,
            session_id::SessionId,
        },
        machine::{FirstExecution, MachinePanic},
        replay::{
            CallGap, CallHistory, ChangedCommand, DropReason, DroppedCalls, HistorySummary,
            RecordedCall, RecordedResponse, ReplayBatch, ReplayReport, ReportId,
        },
        state::ApplyOutcomeKind,
    },
    id::PeerId,
};

impl Replica {
    pub(crate) fn history(&self) -> &CallHistory {
        &self.status.history
    }

    pub(crate) fn summary(&self) -> HistorySummary {
        self.history().summary(self.index())
    }

    pub(crate) fn summary_for(&self, other: &HistorySummary) -> HistorySummary {
        self.history().summary_for(self.index(), other)
    }

    /// Returns true if the history may have gained a report since the last call.
    pub(crate) fn take_report_signal(&mut self) -> bool {
        std::mem::take(&mut self.has_new_report)
    }

    /// Returns true if applying the batch would neither change nor report anything.
    pub(crate) fn includes(&self, batch: &ReplayBatch) -> bool {
        let next = |session| self.history().next(session);
        let is_known = |call: RecordedCall<'_>| {
            !self.lacks(batch, &call)
                && self.unconfirmed(&call).is_none_or(|ours| call.response() == (&ours).into())
        };

        batch.floor <= self.index()
            && batch.resumed.is_none_or(|session| self.status.sessions.open.contains_key(&session))
            && batch.gaps.iter().all(|gap| gap.sequences.end <= next(gap.session))
            && batch.calls().all(is_known)
    }

    fn lacks(&self, batch: &ReplayBatch, call: &RecordedCall<'_>) -> bool {
        call.sequence >= self.history().next(call.session)
            && Some(&call.sequence) > batch.compared.get(&call.session)
    }

    /// Returns this state's response to a call, if the caller may have got another half's instead.
    fn unconfirmed(&self, call: &RecordedCall<'_>) -> Option<MachineResponse> {
        self.history().mark(call.session).filter(|mark| call.sequence >= mark.unconfirmed_from)?;
        match self.status.sessions.open.get(&call.session)?.repeat(call.sequence) {
            (_, ApplyOutcomeKind::Repeated(response)) => Some(response),
            _ => None,
        }
    }

    /// Applies a validated batch. Callers in this incarnation get their responses when they resend.
    pub(super) fn apply_replay(&mut self, batch: &ReplayBatch) -> Result<(), MachinePanic> {
        if self.is_closed() {
            return Ok(());
        }

        self.machine.set_earlier_formats(self.status.switches.formats());
        let caller = |session| batch.callers.get(&session).copied();
        if let Some((session, peer)) =
            batch.resumed.and_then(|session| Some((session, caller(session)?)))
        {
            let next = self.history().next(session);
            let now = self.index();
            self.status.sessions.resume(session, peer, next, now);
        }

        let id = ReportId { time_us: self.status.time_us, digest: SessionId::derive(batch).0 };
        let mut report = ReplayReport { id, ..ReplayReport::default() };
        for (gap, caller) in batch.gaps.iter().filter_map(|gap| Some((gap, caller(gap.session)?))) {
            report.dropped.extend(self.skip_gap(gap, caller));
        }

        for (call, caller) in batch.calls().filter_map(|call| Some((call, caller(call.session)?))) {
            let Some(commands) = CallsReader::one(call.commands) else { continue };
            #[cfg(any(test, feature = "faults"))]
            if crate::test_hooks::faults::is_present(crate::test_hooks::faults::Fault::SkipsReplay)
            {
                let session = call.session;
                let sequences = call.sequence..call.sequence + 1;
                self.skip_gap(&CallGap { session, sequences, is_rebuilt: false }, caller);
            }

            let response = if self.lacks(batch, &call) {
                if !batch.confirms(&call) {
                    // The caller may still wait for the response, and hand over later.
                    let now = self.index();
                    // It may be a client's, which nobody uses again, so it is the first to be displaced.
                    let used =
                        if self.status.services.is_some() { Default::default() } else { now };
                    self.status.sessions.adopt(call.session, caller, call.sequence, used);
                }
                let response = self.replay_call(batch, &call, commands, caller)?;
                report.overwrites.append(&mut self.ctx.overwrites);
                report.same += self.compare(&call, caller, &response, &mut report);
                Some(response)
            } else {
                self.ctx.skip(commands.count_commands());
                let response = self.unconfirmed(&call);
                if let Some(ours) = &response {
                    self.compare(&call, caller, ours, &mut report);
                }
                response
            };

            // A half that only has a copy of the call must not prevent a comparison with the caller's.
            if batch.confirms(&call)
                || response.is_some_and(|ours| call.response() != (&ours).into())
            {
                self.status.history.confirm(call.session, call.sequence + 1);
            }
        }

        if !report.is_empty() {
            self.status.history.add_report(report);
            self.has_new_report = true;
        }
        Ok(())
    }

    fn skip_gap(&mut self, gap: &CallGap, caller: PeerId) -> Option<DroppedCalls> {
        let sequences =
            gap.sequences.start.max(self.history().next(gap.session))..gap.sequences.end;
        let calls = sequences.end.checked_sub(sequences.start).filter(|calls| *calls > 0)?;

        if let Some(session) = self.status.sessions.open.get_mut(&gap.session) {
            session.continue_at(sequences.end);
        }
        self.status.history.include_gap((gap.session, caller), sequences, self.status.time_us);
        let reason = if gap.is_rebuilt { DropReason::Rebuilt } else { DropReason::NotKept };
        Some(DroppedCalls { caller, calls, reason })
    }

    fn replay_call(
        &mut self,
        batch: &ReplayBatch,
        call: &RecordedCall<'_>,
        commands: CallsReader<'_>,
        caller: PeerId,
    ) -> Result<MachineResponse, MachinePanic> {
        let index = self.ctx.index();
        let count = commands.count_commands();
        self.end_restoring();

        let mut response = MachineResponse::Undecodable;
        if let Some((_, message)) = self.panics.range(index..index + count).next() {
            response = MachineResponse::panicked(message.clone());
            self.refused = index;
            self.ctx.skip(count);
        } else if call.response() == RecordedResponse::Refused {
            self.ctx.skip(count);
        } else {
            self.ctx.set_caller(caller);
            let first = match self.machine.binding().machine_translations() {
                Some((up, _)) => {
                    call.translate(up, |own| self.first_execution(batch, own, count)).ok().flatten()
                }
                None => self.first_execution(batch, call, count),
            };
            self.ctx.set_first_execution(first);
            self.machine.apply(commands, &mut self.ctx, &mut |_, applied, _| response = applied)?;
        }

        if let Some(session) = self.status.sessions.open.get_mut(&call.session) {
            session.continue_at(call.sequence);
            session.keep(index, response.clone());
        }

        let history = &mut self.status.history;
        let now_us = self.status.time_us.max(call.time_us.saturating_add(1));
        history.include(
            (call.session, caller),
            call.sequence..call.sequence + 1,
            count.into(),
            now_us,
        );

        let revised = Some((&response).into()).filter(|revised| *revised != call.first);
        history.record(&RecordedCall { revised, ..*call }, self.replay_limit);
        Ok(response)
    }

    fn first_execution(
        &self,
        batch: &ReplayBatch,
        call: &RecordedCall<'_>,
        count: u32,
    ) -> Option<FirstExecution> {
        (call.first != RecordedResponse::Unrequested).then(|| FirstExecution {
            start: self.ctx.index(),
            index: call.index,
            time_us: call.time_us,
            responses: responses(call.first, count)
                .into_iter()
                .map(|response| self.reportable(response))
                .collect(),
            note: Bytes::copy_from_slice(call.note),
            has_distinct_jobs: batch.has_distinct_jobs(),
            zone: self.zone,
        })
    }

    fn reportable(&self, response: &[u8]) -> Bytes {
        Bytes::copy_from_slice(self.machine.return_value(response))
    }

    /// Reports the commands of a call whose responses differ now. Returns the number of the others.
    fn compare(
        &self,
        call: &RecordedCall<'_>,
        caller: PeerId,
        now: &MachineResponse,
        report: &mut ReplayReport,
    ) -> u64 {
        let before = call.response();
        let after = RecordedResponse::from(now);
        if after == RecordedResponse::Refused && before != after {
            let reason = DropReason::Refused { index: call.index };
            report.dropped.push(DroppedCalls { caller, calls: 1, reason });
        }

        if after == RecordedResponse::Refused || call.first == RecordedResponse::Unrequested {
            return 0;
        }
        let commands = CallsReader::one(call.commands).and_then(|mut calls| calls.next());
        let Some(commands) = commands else { return 0 };

        let was_refused = before == RecordedResponse::Refused;
        let [before, after] =
            [before, after].map(|response| responses(response, commands.count_left()));
        let mut same = 0;
        for (at, command) in commands.enumerate() {
            let [before, after] =
                [&before, &after].map(|side| side.get(at).copied().unwrap_or_default());
            if !was_refused && before == after {
                same += 1;
                continue;
            }

            let (command, [before, after]) = self.machine.to_own(command, [before, after]);
            if !was_refused && self.machine.is_same_response(&before, &after) {
                same += 1;
                continue;
            }

            report.push_changed(ChangedCommand {
                caller,
                index: call.index + at as u64,
                method: self.machine.method_name(&command),
                command,
                before: self.reportable(&before),
                after: self.reportable(&after),
                zone: None,
            });
        }
        same
    }
}

/// Returns the response to each command of a call; none if they are unknown.
fn responses(response: RecordedResponse<'_>, commands: u32) -> Vec<&[u8]> {
    match response {
        RecordedResponse::Applied(reply) => {
            split_responses(reply, commands as usize).unwrap_or_default()
        }
        _ => Vec::new(),
    }
}
