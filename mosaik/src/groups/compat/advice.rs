//! What operators read about a node that lacks a feature.

/// Follows the id of a member that holds an operator's request back.
pub(crate) const HOLDS_BACK: &str =
    "it or a reader of it runs an earlier release of mosaik; upgrade it first";

/// Explains a mismatch of types with a member that lacks [`Services`](super::Feature::Services).
pub(crate) const LACKS_SERVICES: &str = "that node runs an earlier release of mosaik, which cannot \
    follow a change of types, clients or `once`: upgrade mosaik first, with unchanged types";

/// Explains the refusal of a member below the level that the log requires.
pub(crate) const LACKS_LEVEL: &str = "that node cannot read this group's keys of `once`, reset, \
    scrub or final backup: upgrade mosaik there";
