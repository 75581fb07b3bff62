//! Emits the reports of replays, each once on a member, and those of a state beyond the agreed format.

use crate::groups::{
    ChangedCommand, DroppedCalls, GroupEvent,
    member::state::MemberState,
    replica::{
        replay::{CallHistory, REPORT_LIFE_US, ReplayReport},
        state::Replica,
    },
    types::index::Index,
};

/// Emits the replica's new reports as one event.
pub(super) fn emit_new(core: &MemberState, replica: &mut Replica) {
    if !replica.take_report_signal() {
        return;
    }

    let ReplayReport { same, mut changed, dropped, overwrites, .. } =
        match take_new(core, replica.history()) {
            report if report.is_empty() => return,
            report => report,
        };
    #[cfg(any(test, feature = "faults"))]
    if crate::test_hooks::faults::is_present(crate::test_hooks::faults::Fault::HidesChanges) {
        changed.clear();
    }

    let group = core.config().group_id().fmt_short();
    let name = &core.config().title.name;
    tracing::info!(%group, same, changed = changed.len(), "{name}: the commands of another half were replayed");
    for ChangedCommand { caller, index, method, zone, .. } in &mut changed {
        *zone = core.config().zone;
        let caller = caller.fmt_short();
        tracing::warn!(%group, %caller, %index, %method, "{name}: a replayed command has another response now; \
            correct what relied on its first one");
    }
    for DroppedCalls { caller, calls, reason } in &dropped {
        let caller = caller.fmt_short();
        tracing::warn!(%group, %caller, calls, %reason, "{name}: calls could not be replayed; \
            submit them again, unless `rebuild` has restored their effects");
    }

    core.emit(GroupEvent::Replayed { same, changed, dropped });
    if !overwrites.is_empty() {
        tracing::warn!(%group, writes = overwrites.len(), "{name}: replayed writes have overwritten values, which may be newer; \
            the event `Overwritten` lists them");
        core.emit(GroupEvent::Overwritten { writes: overwrites });
    }
}

fn take_new(core: &MemberState, history: &CallHistory) -> ReplayReport {
    // An idle group never drops its reports, since its time stands still.
    let oldest_us = core.now_us().saturating_sub(REPORT_LIFE_US);
    let mut reported = core.monitors().emitted_reports.lock();
    reported.retain(|id| id.time_us >= oldest_us);

    let mut sum = ReplayReport::default();
    for report in history.reports() {
        if report.id.time_us >= oldest_us && reported.insert(report.id) {
            sum.add(report);
        }
    }
    sum
}

/// Reports that the state has more than the agreed format holds. `excess` names that part.
pub(crate) fn report_excess(core: &MemberState, index: Index, excess: &str) {
    let group = core.config().group_id().fmt_short();
    let name = &core.config().title.name;
    let text = format!(
        "has used {excess} before the switch, and differs from members \
         without it; change that only where `ctx.upgraded()` is true"
    );
    tracing::error!(%group, %index, "{name} {text}; restart this member with the previous program");

    core.results().update(|state| {
        state.findings.first.get_or_insert_with(|| format!("{name} {text}"));
        state.findings.excess = Some(text);
    });
    core.emit(GroupEvent::Diverged { peer: core.local(), index });
}
