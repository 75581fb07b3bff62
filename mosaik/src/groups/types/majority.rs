//! Majorities of voters.
//!
//! A configuration is a list of voter sets: one set, or two while one replaces the other (joint
//! consensus). A quorum is a majority of each set.

use std::collections::BTreeSet;

/// Returns the smallest majority of this many voters.
#[must_use]
pub const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns true if `counts` holds for a majority of one voter set.
pub(crate) fn is_majority<T>(voters: &BTreeSet<T>, counts: impl Fn(&T) -> bool) -> bool {
    is_quorum(std::slice::from_ref(voters), counts)
}

/// Returns true if `counts` holds for a quorum. A configuration without sets has none.
pub(crate) fn is_quorum<T>(configs: &[BTreeSet<T>], counts: impl Fn(&T) -> bool) -> bool {
    quorum_margin(configs, counts).is_some()
}

/// Returns how many of the voters for which `counts` holds may fail, whichever they are, and leave a
/// quorum. Returns `None` if they are no quorum.
pub(crate) fn quorum_margin<T>(
    configs: &[BTreeSet<T>],
    counts: impl Fn(&T) -> bool,
) -> Option<usize> {
    let margin = |voters: &BTreeSet<T>| {
        voters.iter().filter(|voter| counts(voter)).count().checked_sub(majority(voters.len()))
    };
    // `None` is less than any `Some`.
    configs.iter().map(margin).min()?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn majority_is_more_than_half() {
        assert_eq!([0, 1, 2, 3, 4, 5].map(majority), [1, 1, 2, 2, 3, 3]);
        let voters = BTreeSet::from([1, 2, 3, 4]);
        assert!(is_majority(&voters, |voter| *voter <= 3));
        assert!(!is_majority(&voters, |voter| *voter <= 2));
    }

    #[test]
    fn joint_quorum_needs_a_majority_of_each_set() {
        let joint = [BTreeSet::from([1, 2, 3]), BTreeSet::from([3, 4, 5, 6, 7])];
        let margin = |alive: &[u8]| quorum_margin(&joint, |voter| alive.contains(voter));
        assert_eq!(margin(&[1, 2, 3, 4, 5, 6, 7]), Some(1));
        assert_eq!(margin(&[2, 3, 4, 5]), Some(0));
        assert_eq!(margin(&[3, 4, 5, 6, 7]), None);
        assert_eq!(margin(&[1, 2, 3, 4]), None);
    }

    #[test]
    fn configuration_without_voters_has_no_quorum() {
        assert!(!is_quorum::<u8>(&[], |_| true));
        assert!(!is_quorum::<u8>(&[BTreeSet::new()], |_| true));
    }
}
