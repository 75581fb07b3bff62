//! The problem document of RFC 9457.

use std::{collections::BTreeMap, fmt, time::Duration};

use axum::{
    http::{
        StatusCode,
        header::{CONTENT_TYPE, RETRY_AFTER},
    },
    response::{IntoResponse, Response},
};
use tokio::time::Instant;

use crate::util::sync::Mutex;

/// The shortest time between two warnings about responses with one status.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

/// An error response, with a problem document (RFC 9457) as its body.
///
/// `?` converts the errors of commands, queries, collections and calls. The
/// [status](crate::guide::http#errors) then says whether the request was applied, and whether to repeat it.
/// The error's own text is logged, and never sent.
///
/// ```
/// use axum::{extract::State, http::StatusCode};
/// use mosaik::{groups::ClientOf, web::Problem};
///
/// # #[mosaik::group_state("docs.counter", quorum = 3)]
/// # #[derive(Clone, Default)]
/// # struct Counter(u64);
/// # #[mosaik::group_state]
/// # impl Counter {
/// #     pub fn add(&mut self, by: u64) -> u64 {
/// #         self.0 += by;
/// #         self.0
/// #     }
/// # }
/// // `Counter` is a `#[group_state]` with the command `add`.
/// async fn add(State(counter): State<ClientOf<Counter>>, body: String) -> Result<String, Problem> {
///     let Ok(amount) = body.parse() else {
///         return Err(Problem::new(StatusCode::BAD_REQUEST, "the body must be a number"));
///     };
///     let total = counter.add(amount).await?;
///     Ok(total.to_string())
/// }
/// # let _: axum::routing::MethodRouter<ClientOf<Counter>> = axum::routing::post(add);
/// ```
#[derive(Clone, Debug, thiserror::Error)]
#[error("{status}: {}", cause.as_ref().unwrap_or(detail))]
pub struct Problem {
    status: StatusCode,
    detail: String,
    cause: Option<String>,
}

impl Problem {
    /// Creates a problem of your own. The HTTP client sees `detail`.
    pub fn new(status: StatusCode, detail: impl Into<String>) -> Self {
        Self { status, detail: detail.into(), cause: None }
    }

    /// Adds a cause, which is logged with the response and not sent.
    #[must_use]
    pub fn with_cause(self, cause: impl fmt::Display) -> Self {
        Self { cause: Some(format!("{cause:#}")), ..self }
    }

    /// Returns the status of the response.
    #[must_use]
    pub const fn status(&self) -> StatusCode {
        self.status
    }

    /// Logs the cause, and returns the document.
    pub(super) fn report(self) -> serde_json::Value {
        let status = self.status.as_u16();
        match self.cause {
            Some(cause) if self.status.is_server_error() && is_warning_due(status) => {
                tracing::warn!(status, cause, "an HTTP request has failed");
            }
            Some(cause) => tracing::debug!(status, cause, "an HTTP request has failed"),
            None => {}
        }

        serde_json::json!({
            "type": "about:blank",
            "title": self.status.canonical_reason().unwrap_or("Error"),
            "status": status,
            "detail": self.detail,
        })
    }
}

/// An outage fails every request, which would flood the log.
fn is_warning_due(status: u16) -> bool {
    static NEXT: Mutex<BTreeMap<u16, Instant>> = Mutex::new(BTreeMap::new());
    let mut next = NEXT.lock();
    let now = Instant::now();
    let is_due = next.get(&status).is_none_or(|next| *next <= now);
    if is_due {
        next.insert(status, now + WARNING_INTERVAL);
    }
    is_due
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = self.status;
        let retry = (status == StatusCode::SERVICE_UNAVAILABLE).then_some([(RETRY_AFTER, "1")]);
        let content_type = [(CONTENT_TYPE, "application/problem+json")];
        (status, retry, content_type, self.report().to_string()).into_response()
    }
}
