//! The observations that a member's applier records for its other parts.

use std::collections::BTreeSet;

use tokio::sync::watch;

use super::calls::{ClientOutcomes, PanicBreaker};
use crate::{
    groups::{
        health::size::{KeyMonitor, StateSize},
        replica::replay::ReportId,
        types::ids::IncarnationId,
    },
    util::sync::Mutex,
};

/// Observations of a member's replica. They outlast its applier, which ends with each incarnation.
#[derive(Default)]
pub(crate) struct ReplicaMonitors {
    pub(crate) size: StateSize,
    pub(crate) keys: KeyMonitor,
    pub(crate) panics: PanicBreaker,
    pub(crate) client_outcomes: ClientOutcomes,
    /// The incarnation of the state that handles read. It is `None` before the first state, and while one
    /// replaces another. So the state belongs to the incarnation for as long as that is borrowed.
    pub(crate) shown: watch::Sender<Option<IncarnationId>>,
    /// The reports of replays that were emitted as events.
    pub(crate) emitted_reports: Mutex<BTreeSet<ReportId>>,
}
