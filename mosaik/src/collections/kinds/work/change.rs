//! The changes that listeners of a work queue receive.

use std::sync::Arc;

use super::WorkKind;
use crate::{
    collections::{
        handles::changes::ChangeSource,
        store::{RowChange, cell, element::Element},
        types::value::Value,
    },
    id::PeerId,
};

/// A change of a work queue. Jobs are named by their ids.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WorkChange<T> {
    /// A job was added, or a dead job was pushed again.
    Pushed {
        /// The job.
        id: u64,
        /// The job's payload.
        value: T,
    },
    /// A worker took the job.
    Taken {
        /// The job.
        id: u64,
        /// The worker's node.
        #[debug("{}", by.fmt_short())]
        by: PeerId,
    },
    /// The job was given back and will be handed out again.
    GivenBack {
        /// The job.
        id: u64,
    },
    /// The job is done.
    Done {
        /// The job.
        id: u64,
    },
    /// The job has used all its attempts and is now dead.
    GivenUp {
        /// The job.
        id: u64,
    },
    /// The job was removed.
    Removed {
        /// The job.
        id: u64,
    },
    /// All jobs were removed.
    Cleared,
}

/// An internal change event. Cheap to clone.
#[derive(Debug)]
pub enum WorkEvent<T> {
    Pushed(u64, Arc<Element<T>>),
    Taken(u64, PeerId),
    GivenBack(u64),
    Done(u64),
    GivenUp(u64),
    Removed(u64),
    Cleared,
}

impl<T> WorkEvent<T> {
    pub(super) fn row_change(&self) -> RowChange {
        match self {
            Self::Pushed(id, job) => RowChange::new("pushed", &[&cell(id)]).with(3, job.encoded()),
            Self::Taken(id, by) => {
                RowChange::new(format!("taken by {}", by.fmt_short()), &[&cell(id)])
            }
            Self::GivenBack(id) => RowChange::new("given back", &[&cell(id)]),
            Self::Done(id) => RowChange::new("done", &[&cell(id)]),
            Self::GivenUp(id) => RowChange::new("given up", &[&cell(id)]),
            Self::Removed(id) => RowChange::new("removed", &[&cell(id)]),
            Self::Cleared => RowChange::new("cleared", &[]),
        }
    }
}

impl<T> Clone for WorkEvent<T> {
    fn clone(&self) -> Self {
        match self {
            Self::Pushed(id, value) => Self::Pushed(*id, value.clone()),
            Self::Taken(id, by) => Self::Taken(*id, *by),
            Self::GivenBack(id) => Self::GivenBack(*id),
            Self::Done(id) => Self::Done(*id),
            Self::GivenUp(id) => Self::GivenUp(*id),
            Self::Removed(id) => Self::Removed(*id),
            Self::Cleared => Self::Cleared,
        }
    }
}

impl<T: Value> ChangeSource for WorkKind<T> {
    type Change = WorkChange<T>;

    fn to_change(event: WorkEvent<T>) -> WorkChange<T> {
        match event {
            WorkEvent::Pushed(id, value) => WorkChange::Pushed { id, value: value.copy() },
            WorkEvent::Taken(id, by) => WorkChange::Taken { id, by },
            WorkEvent::GivenBack(id) => WorkChange::GivenBack { id },
            WorkEvent::Done(id) => WorkChange::Done { id },
            WorkEvent::GivenUp(id) => WorkChange::GivenUp { id },
            WorkEvent::Removed(id) => WorkChange::Removed { id },
            WorkEvent::Cleared => WorkChange::Cleared,
        }
    }
}
