//! Gives each error of mosaik its status. No match has a wildcard, so a new variant needs a decision.

use std::fmt;

use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use iroh::endpoint::ApplicationClose;

use super::Problem;
use crate::{
    collections::{self, LockError, TxError},
    functions::CallError,
    groups::{
        CommandError, OnceError, OutboxError, QueryError, ReaderError, RequestRefusal, StateMachine,
    },
    pipelines::{ItemError, ItemFailure, SubmitError},
    system::panics::{WITHHELD, has_zone},
    transport::CloseReason,
};

/// A status, and the text that the HTTP client sees.
type Class = (StatusCode, &'static str);

const CONFLICT: Class =
    (StatusCode::CONFLICT, "The request was not applied, because its condition does not hold.");
const GONE: Class = (StatusCode::GONE, "The requested items are no longer kept.");
const TOO_LARGE: Class =
    (StatusCode::PAYLOAD_TOO_LARGE, "The request was not applied, because it is too large.");
const KEY_REUSED: Class = (
    StatusCode::UNPROCESSABLE_ENTITY,
    "The request was not applied, because a different one with its Idempotency-Key was.",
);
const DEFECT: Class = (
    StatusCode::INTERNAL_SERVER_ERROR,
    "The request was not applied, and fails until the service is corrected.",
);
const NO_RESULT: Class = (
    StatusCode::BAD_GATEWAY,
    "The request may have been applied, wholly or in part. Check its effect before you repeat it.",
);
const UNAVAILABLE: Class =
    (StatusCode::SERVICE_UNAVAILABLE, "The request was not applied. Repeat it in a moment.");
const UNKNOWN: Class = (
    StatusCode::GATEWAY_TIMEOUT,
    "The request may have been applied. Repeat it only if it has an Idempotency-Key.",
);
const FULL: Class =
    (StatusCode::INSUFFICIENT_STORAGE, "The request was not applied, because the service is full.");

fn of_command<M: StateMachine>(error: &CommandError<M>) -> Class {
    use CommandError::*;
    match error {
        // During a rollout, a later attempt or another node has the group's types.
        Offline(..) | NotYet(..) | Outdated(..) => UNAVAILABLE,
        Timeout(_) | Lagging { .. } | Lost | GroupTerminated => UNKNOWN,
        TooLarge { .. } | TooMany { .. } => TOO_LARGE,
        Panicked { .. } | NoCommands | Encoding(..) | Rejected { .. } => DEFECT,
        Undecodable { .. } => NO_RESULT,
        Refused(_, refusal) => of_refusal(*refusal),
        Once(_, error) => of_key(*error),
    }
}

fn of_query<M: StateMachine>(error: &QueryError<M>) -> Class {
    match error {
        QueryError::Offline(..) | QueryError::GroupTerminated => UNAVAILABLE,
        QueryError::Encoding(..) | QueryError::Unanswerable(..) => DEFECT,
    }
}

fn of_reader(error: &ReaderError) -> Class {
    match error {
        // Another replica may answer.
        ReaderError::NotLoaded | ReaderError::Differs | ReaderError::Failed(_) => UNAVAILABLE,
    }
}

fn of_write<T>(error: &collections::Error<T>) -> Class {
    use collections::Error::*;
    match error {
        Offline(..) | NotYet(..) | Outdated(..) | Conflict(_) => UNAVAILABLE,
        Timeout(_) | Lagging(_) | Lost(_) | NetworkDown | Failed(_) => UNKNOWN,
        TooLarge { .. } => TOO_LARGE,
        OutOfRange(_) | Mismatch(_) => CONFLICT,
        Encoding(..) | Refused(_) => DEFECT,
        Full(..) => FULL,
        Request(_, refusal) => of_refusal(*refusal),
        Once(_, error) => of_key(*error),
    }
}

fn of_transaction(error: &TxError) -> Class {
    use TxError::*;
    match error {
        Offline(_) | NotYet(_) | Conflict => UNAVAILABLE,
        // A transaction has no key that would make a repetition safe, and neither has a call.
        Timeout | Lost | NetworkDown | Failed(_) => NO_RESULT,
        TooLarge { .. } => TOO_LARGE,
        Aborted(_) => CONFLICT,
        Encoding(_) | Refused => DEFECT,
        Full(_) => FULL,
        Request(refusal) => of_refusal(*refusal),
    }
}

fn of_lock(error: &LockError) -> Class {
    match error {
        LockError::Lost => NO_RESULT,
        LockError::TooManyWaiters => UNAVAILABLE,
        LockError::Write(error) => of_write(error),
    }
}

fn of_outbox(error: &OutboxError) -> Class {
    use OutboxError::*;
    match error {
        Offline(_) | GroupTerminated => UNAVAILABLE,
        Trimmed { .. } => GONE,
        Displaced => CONFLICT,
        NotAllowed => of_refusal(RequestRefusal::NotAllowed),
        Undecodable { .. } | NameRefused | NotDone(_) | Unreadable(_) => DEFECT,
    }
}

fn of_call<E>(error: &CallError<E>) -> Class {
    use CallError::*;
    let is = |close: &ApplicationClose, reason| {
        close.error_code == ApplicationClose::from(reason).error_code
    };
    match error {
        // The caller has lost its ticket while the function ran.
        Rejected(close) if is(close, CloseReason::NotAllowed) => NO_RESULT,
        Rejected(close)
            if is(close, CloseReason::CallNotAllowed) || is(close, CloseReason::SchemaMismatch) =>
        {
            DEFECT
        }
        Rejected(_) | Unavailable | NetworkDown | Unsupported(_) => UNAVAILABLE,
        Timeout | Transport(_) | Application(_) | HandlerFailed | Decode(_) => NO_RESULT,
        TooLarge { .. } => TOO_LARGE,
        Encode(_) => DEFECT,
    }
}

fn of_submit<T>(error: &SubmitError<T>) -> Class {
    match error {
        SubmitError::Stopping(_) => UNAVAILABLE,
        SubmitError::Unusable(..) => DEFECT,
    }
}

fn of_item<T>(error: &ItemError<T>) -> Class {
    use ItemFailure::*;
    match error {
        ItemError::Failed { cause, .. } => match cause {
            RetriesExhausted { .. } | Stopped => UNAVAILABLE,
            Panicked { .. }
            | HandlersLost { .. }
            | Unsendable { .. }
            | Command(_)
            | SourcePanicked(_) => DEFECT,
        },
        ItemError::Unknown { .. } => NO_RESULT,
    }
}

const fn of_refusal(refusal: RequestRefusal) -> Class {
    use RequestRefusal::*;
    match refusal {
        TooLarge => TOO_LARGE,
        Frozen | FoundedAnew => UNAVAILABLE,
        // The missing ticket is this node's, so 403 would blame the wrong party.
        NotAllowed | Malformed | ForeignCaller | Unreadable => DEFECT,
    }
}

const fn of_key(error: OnceError) -> Class {
    match error {
        OnceError::KeyReused => KEY_REUSED,
        OnceError::Full => UNAVAILABLE,
        OnceError::Elastic | OnceError::KeptTooLong => DEFECT,
    }
}

/// Returns the problem for a value that JSON cannot hold.
pub(super) fn unserializable(cause: impl fmt::Display) -> Problem {
    Problem::new(DEFECT.0, DEFECT.1).with_cause(format_args!("the result is no JSON: {cause}"))
}

/// `quoting` matches the errors that hold a function's own error, which may quote a value of a trust zone.
macro_rules! responses {
    ($([$($generics:tt)*] $error:ty => $classify:ident $(quoting $quotes:pat)?,)*) => {$(
        impl<$($generics)*> From<$error> for Problem {
            fn from(error: $error) -> Self {
                let (status, detail) = $classify(&error);
                $(if has_zone() && matches!(error, $quotes) {
                    let cause = format_args!("a function has failed {WITHHELD}");
                    return Self::new(status, detail).with_cause(cause);
                })?
                Self::new(status, detail).with_cause(error)
            }
        }

        impl<$($generics)*> IntoResponse for $error {
            fn into_response(self) -> Response {
                Problem::from(self).into_response()
            }
        }
    )*};
}

responses! {
    [M: StateMachine] CommandError<M> => of_command,
    [M: StateMachine] QueryError<M> => of_query,
    [] ReaderError => of_reader,
    [T] collections::Error<T> => of_write,
    [] TxError => of_transaction,
    [] LockError => of_lock,
    [] OutboxError => of_outbox,
    [E: fmt::Debug] CallError<E> => of_call quoting CallError::Application(_),
    [T] SubmitError<T> => of_submit,
    [T] ItemError<T> => of_item quoting
        ItemError::Failed { cause: ItemFailure::RetriesExhausted { .. }, .. }
        | ItemError::Unknown { cause: ItemFailure::RetriesExhausted { .. }, .. },
}
