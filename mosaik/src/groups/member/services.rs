//! The state that features add to a member.
//!
//! A value belongs here if parts that are started apart share it, or if it outlives the applier or Raft
//! node that uses it. Otherwise it is a field of its user. These are all services:
//!
//! - `BlockedVoters`: the voters that the leader has blocked; from the worker, for reports.
//! - `ClientOutcomes`: the outcomes that the applier collects for clients' waiting requests.
//! - `EmittedReports`: the reports of replays that any applier of this member has emitted.
//! - `KeyMonitor`: the size of the keys of `once`; from the applier, for leaders and reports.
//! - `MembershipNotes`, in a mutex: former members and evictions; from the worker, for scrubs.
//! - `MemberUpkeep`: scrubs, a freeze and an awaited restore, which hold calls and reads back.
//! - `MethodTickets`: the validators of methods; set at the start, for the leader's checks of runs.
//! - `Outboxes`: the outboxes or topics, for reports, metrics and operators.
//! - `PanicBreaker`: the cost of panics; from the applier, for the leader's checks of runs.
//! - `QueryGate`: the queries on blocking threads, which the applier waits for.
//! - `QueryTimes`: the recent runs of queries, of both the member's handles and its clients.
//! - `ServedReaders`: the readers that tail this member; from their server, for metrics.
//! - `ServiceMeters`: the metrics that features publish along with the member's own.
//! - `ShownIncarnation`: the incarnation of the visible state; from the applier, for bookmarks.
//! - `StateSize`: the last measured size of the state, for its limit and for reports.
//! - `TimerDeadlines`: the next deadline of each timer; from the leader's task, for reports.

use std::{any::Any, sync::OnceLock};

/// One value of each type. It only grows, so a lookup takes no lock and returns a plain reference.
#[derive(Default)]
pub(super) struct ServiceList(OnceLock<(Box<dyn Any + Send + Sync>, Box<ServiceList>)>);

impl ServiceList {
    pub(crate) fn get<T: Default + Send + Sync + 'static>(&self) -> &T {
        let (first, rest) = self.0.get_or_init(|| (Box::new(T::default()), Box::default()));
        first.downcast_ref().unwrap_or_else(|| rest.get())
    }
}
