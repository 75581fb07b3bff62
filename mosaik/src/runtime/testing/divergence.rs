//! The check that the members of a group have the same state.

use crate::{Network, groups::compare_states};

/// Makes the members of all groups and collections on these nodes compare their states, and fails if
/// any have diverged, now or earlier. It takes 5 s, so prefer virtual time.
///
/// Call it after each step of an [upgrade](crate::guide::testing#a-mixed-fleet). It finds an `apply`
/// that uses a new field before the switch, and one whose effect differs between members. A member
/// that is cut off or still joining is not compared, and a restart forgets what a member has found.
///
/// # Panics
/// On a divergence, if the nodes run no group, or if one has no leader with a quorum for a minute.
pub async fn assert_no_divergence(nodes: &[Network]) {
    let groups: Vec<_> = nodes.iter().map(Network::groups).collect();
    if let Err(failure) = compare_states(&groups).await {
        panic!("{failure}");
    }
}
