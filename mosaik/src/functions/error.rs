//! Errors of calls.

use std::{error::Error as StdError, fmt};

use iroh::endpoint::ApplicationClose;
use serde::{Deserialize, Serialize};

use crate::{
    schema::{DecodeError, EncodeError},
    transport::{CloseReason, RequestError},
};

/// The error of a failed call.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError<E> {
    /// The function's own error. It was called once, and no other handler is asked.
    // Errors that are only data have no `Display`.
    #[error("the function has failed: {0:?}")]
    Application(E),
    /// No response came in time. The function may have been called.
    #[error("the function did not answer in time")]
    Timeout,
    /// No peer served the function before the timeout. It was not called.
    #[error("nobody serves the function")]
    Unavailable,
    /// This node has shut down. The function was not called.
    #[error("the network has ended on this node")]
    NetworkDown,
    /// All who serve it have refused; this is the last refusal. With
    /// [`NotAllowed`](crate::network::CloseReason::NotAllowed) the function was called, and ended
    /// when its caller lost the ticket for it.
    #[error("the call was refused: {0}")]
    Rejected(ApplicationClose),
    /// The function was called, and has panicked, or its response could not be sent, or its handler
    /// has ended.
    #[error("the handler has failed")]
    HandlerFailed,
    /// The request is longer than a call may be. The function was not called.
    #[error("a request of {size} bytes is over the limit of {limit}")]
    TooLarge {
        /// Its encoded length, in bytes.
        size: usize,
        /// The largest length.
        limit: usize,
    },
    /// The connection broke. If a request had been sent, the function may have been called.
    #[error("the connection failed: {0}")]
    Transport(Box<dyn StdError + Send + Sync>),
    /// The request could not be encoded. The function was not called.
    #[error("the request could not be encoded: {0}")]
    Encode(EncodeError),
    /// The function was called, and its response could not be decoded, for example because it has a
    /// variant that the caller's version of the type lacks.
    #[error("the answer could not be decoded: {0}")]
    Decode(DecodeError),
    /// The handlers have another version of the request's type, which lacks a variant that this request
    /// uses, or has too narrow an integer for it. The text names it. The function was not called.
    #[error("the function was not called, since its version cannot take this request: {0}")]
    Unsupported(String),
}

/// A [`CallError`] that involves no encoding or decoding.
#[derive(Debug)]
pub(super) enum Failure {
    Timeout,
    Unavailable,
    NetworkDown,
    Rejected(CloseReason),
    /// The text names the first difference.
    OtherTypes(String),
    Unsupported(String),
    HandlerFailed,
    Transport(Box<dyn StdError + Send + Sync>),
}

impl<E> From<Failure> for CallError<E> {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Timeout => Self::Timeout,
            Failure::Unavailable => Self::Unavailable,
            Failure::NetworkDown => Self::NetworkDown,
            Failure::Rejected(reason) => Self::Rejected(reason.into()),
            Failure::OtherTypes(difference) => Self::Rejected(ApplicationClose {
                reason: format!("SchemaMismatch: {difference}").into(),
                ..CloseReason::SchemaMismatch.into()
            }),
            Failure::Unsupported(reason) => Self::Unsupported(reason),
            Failure::HandlerFailed => Self::HandlerFailed,
            Failure::Transport(error) => Self::Transport(error),
        }
    }
}

/// The request may have reached the function.
impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::TimedOut | RequestError::Refused(CloseReason::Timeout) => Self::Timeout,
            RequestError::Refused(CloseReason::HandlerFailure | CloseReason::Cancelled) => {
                Self::HandlerFailed
            }
            // The call was admitted, and lost access while it ran.
            RequestError::Refused(reason @ CloseReason::NotAllowed) => Self::Rejected(reason),
            error => Self::Transport(error.into()),
        }
    }
}

/// An error of a function that travels as text, because its type cannot: such as `anyhow::Error`.
///
/// The text is that of the error and of what caused it. In a closure that returns it, `?` converts
/// `anyhow::Error`, boxed errors, strings, the errors of calls, commands and writes, and the common errors of `std`. For another
/// error, use anyhow's `context`, or `map_err(|error| ErrorText::of(&error))`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[error("{text}")]
pub struct ErrorText {
    text: String,
}

impl ErrorText {
    /// Captures the text of an error; that of `anyhow::Error` includes its causes.
    pub fn of(error: &(impl fmt::Display + ?Sized)) -> Self {
        Self { text: format!("{error:#}") }
    }

    /// The text itself.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

// An impl for all errors would overlap with that of `ErrorText` from itself.
macro_rules! error_text_from {
    ($($error:ty),* $(,)?) => {$(
        impl From<$error> for ErrorText {
            fn from(error: $error) -> Self {
                Self::of(&error)
            }
        }
    )*};
}

error_text_from! {
    anyhow::Error, Box<dyn StdError>, Box<dyn StdError + Send + Sync>, String, &str,
    std::io::Error, std::num::ParseIntError, std::num::ParseFloatError, std::num::TryFromIntError,
    std::str::Utf8Error, std::string::FromUtf8Error, crate::Ended,
}

impl<E: fmt::Debug> From<CallError<E>> for ErrorText {
    fn from(error: CallError<E>) -> Self {
        Self::of(&error)
    }
}
