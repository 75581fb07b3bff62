#![doc = include_str!("protocol.md")]

mod batch;
mod handover;
mod history;
mod journal;
mod lineage;
mod report;
mod retained;
mod summary;
#[cfg(test)]
pub(super) mod tests;

pub use self::report::{ChangedCommand, DropReason, DroppedCalls};
pub(crate) use self::{
    batch::{CallGap, ReplayBatch},
    handover::{Handover, HandoverTerms},
    history::{CallHistory, REPORT_LIFE_US},
    journal::{RecordedCall, RecordedResponse},
    lineage::Lineage,
    report::{ReplayReport, ReportId},
    retained::{RetainedLog, apply_log},
    summary::HistorySummary,
};
