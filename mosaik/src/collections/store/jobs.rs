//! The job counts of a work queue.

/// The numbers of jobs in a work queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkCounts {
    /// Jobs that can be taken now.
    pub waiting: usize,
    /// Jobs that can be taken after a delay.
    pub delayed: usize,
    /// Jobs that a worker holds.
    pub taken: usize,
    /// Jobs that were given up after their last attempt.
    pub dead: usize,
}
