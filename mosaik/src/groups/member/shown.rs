//! The incarnation of the state that a member's handles read.

use tokio::sync::watch;

use crate::groups::types::ids::IncarnationId;

/// Written by the applier. It is `None` before the first state, and while one replaces another. So the
/// state belongs to the incarnation for as long as that is borrowed.
#[derive(Default)]
pub(crate) struct ShownIncarnation(pub(crate) watch::Sender<Option<IncarnationId>>);
