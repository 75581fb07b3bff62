#![doc = include_str!("protocol.md")]

mod batch;
mod handover;
mod history;
mod journal;
mod lineage;
mod report;
mod summary;
#[cfg(test)]
pub(crate) mod tests;

pub use self::report::{ChangedCommand, DropReason, DroppedCalls};
pub(crate) use self::{
    batch::{CallGap, ReplayBatch},
    handover::{Handover, HandoverTerms, RetainedState},
    history::{CallHistory, REPORT_LIFE_US},
    journal::{RecordedCall, RecordedResponse},
    lineage::Lineage,
    report::{ReplayReport, ReportId},
    summary::HistorySummary,
};
