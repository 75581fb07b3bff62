//! The errors of pipelines.

use crate::functions::ErrorText;

/// A pipeline has not taken an item, and returns it.
#[derive(derive_more::Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SubmitError<T> {
    /// The node has begun to shut down.
    #[error("this node is stopping; submit the item on another one")]
    #[debug("Stopping")]
    Stopping(T),
    /// The group cannot be the end of a pipeline, or has ended on this node. The text says what to do.
    #[error("the pipeline cannot use its group: {1}")]
    #[debug("Unusable({_1:?})")]
    Unusable(T, &'static str),
}

/// An item has ended without a result.
#[derive(derive_more::Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ItemError<T> {
    /// The item was not applied, and never will be.
    #[error("the item was not applied: {cause}")]
    Failed {
        /// The item as it was submitted.
        #[debug(skip)]
        item: T,
        /// The reason.
        cause: ItemFailure,
    },
    /// The item has reached the pipeline's end, whose outcome is unknown. A group applies it at most once.
    #[error("the item may have been applied: {cause}")]
    Unknown {
        /// The item as it was submitted.
        #[debug(skip)]
        item: T,
        /// The reason.
        cause: ItemFailure,
    },
}

/// The reason why an item has ended without a result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ItemFailure {
    /// A stage has failed for all of `retry_for`.
    #[error("{stage} has failed for all of `retry_for`: {error}")]
    RetriesExhausted {
        /// The function's name.
        stage: String,
        /// The last error.
        error: String,
    },
    /// A stage has panicked three times or more, or could not send its response.
    #[error(
        "{stage} has panicked three times, or could not send its response; see its handlers' logs"
    )]
    Panicked {
        /// The function's name.
        stage: String,
    },
    /// Three handlers were lost while they had the item, which may have killed them.
    ///
    /// A source cannot tell a killed handler from a broken link, so three links that break during
    /// an item's calls to one stage have the same effect.
    ///
    /// An item that has lost two handlers runs alone: it shares its handler with no item of its
    /// source, and with no other that runs alone. A deadly item of another source that has lost
    /// fewer handlers can still cost it its third handler.
    #[error(
        "three handlers of {stage} were lost while they had the item, which may have killed them or blocked their threads"
    )]
    HandlersLost {
        /// The function's name.
        stage: String,
    },
    /// A stage's request cannot be encoded, or is too large.
    #[error("it cannot be sent to {stage}: {error}")]
    Unsendable {
        /// The function's name.
        stage: String,
        /// The reason.
        error: String,
    },
    /// The text of the command's [error](crate::groups::CommandError).
    #[error("{0}")]
    Command(String),
    /// The program's code has panicked on the source, for example in a conversion.
    #[error("the source has panicked: {0}")]
    SourcePanicked(String),
    /// The source's node has stopped first.
    #[error("this node has stopped")]
    Stopped,
}

impl ItemFailure {
    /// Returns the label of its metric.
    pub(super) const fn label(&self) -> &'static str {
        match self {
            Self::RetriesExhausted { .. } => "retries_exhausted",
            Self::Panicked { .. } => "panicked",
            Self::HandlersLost { .. } => "handlers_lost",
            Self::Unsendable { .. } => "unsendable",
            Self::Command(_) => "command",
            Self::SourcePanicked(_) => "source_panicked",
            Self::Stopped => "stopped",
        }
    }
}

impl<T> From<SubmitError<T>> for ErrorText {
    fn from(error: SubmitError<T>) -> Self {
        Self::of(&error)
    }
}

impl<T> From<ItemError<T>> for ErrorText {
    fn from(error: ItemError<T>) -> Self {
        Self::of(&error)
    }
}
