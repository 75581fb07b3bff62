//! The features that follow a member's replica. The applier calls them here, and names none of them.

use super::{reports, time_reset};
use crate::groups::{MemberState, replica::state::Replica};

/// Passes a new state to the features, before any caller learns of it. Returns true if the watchers of the
/// applied position must wake even if that has not changed.
pub(super) fn on_state(member: &MemberState, replica: &Replica, is_revealed: bool) -> bool {
    // A reset takes no index, but moves the deadlines of timers.
    let is_reset = time_reset::publish_time(member, replica, is_revealed);

    member.counts().set_sessions(replica.session_count());
    if let Some(keys) = replica.key_usage() {
        member.monitors().keys.set_usage(member.config(), keys);
    }

    is_reset
}

/// Emits the events of a state that handles read, once callers have their outcomes.
pub(super) fn on_published(member: &MemberState, replica: &mut Replica) {
    reports::emit_new(member, replica);
}
