//! The public modules that only re-export or document what the subsystems implement.

#[cfg(all(doc, not(doctest)))]
pub mod guide;
#[cfg(all(doctest, feature = "main"))]
mod macro_examples;
#[cfg(feature = "macros")]
mod macros;
pub mod primitives;
#[doc(hidden)]
pub mod private;
#[cfg(feature = "tee")]
pub mod tee;
pub mod testing;
