//! Hooks for test campaigns. Applications compile none of them.

#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod decoder;
#[cfg(any(test, feature = "faults"))]
#[cfg_attr(not(feature = "faults"), allow(dead_code, reason = "unit tests use a part"))]
pub(crate) mod faults;
