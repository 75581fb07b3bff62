//! The error of the blocking interface to TDX.

use crate::tickets::tee::EvidenceError;

/// A failure to get a quote or a ticket of this machine.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NetworkTdxError {
    /// This is no trust domain, or its kernel has no interface for quotes.
    #[error("this machine is no trust domain of Intel TDX, or its kernel makes no quotes")]
    TdxUnsupported,
    /// The machine did not make a quote.
    #[error(transparent)]
    QuoteGenerationError(EvidenceError),
    /// The quote that it made cannot be used.
    #[error(transparent)]
    QuoteParseError(EvidenceError),
    /// The ticket cannot be issued or shown.
    #[error("{0}")]
    TicketError(String),
    /// The ticket would have expired already.
    #[error("the ticket would have expired already")]
    ExpirationInThePast,
}

impl From<EvidenceError> for NetworkTdxError {
    fn from(error: EvidenceError) -> Self {
        match error {
            EvidenceError::Unsupported | EvidenceError::UnknownProvider(_) => Self::TdxUnsupported,
            EvidenceError::Unusable(_) => Self::QuoteParseError(error),
            _ => Self::QuoteGenerationError(error),
        }
    }
}
