//! Attested peers: tickets by which a confidential virtual machine proves which program it runs.
//!
//! [`Tee`] issues the ticket of a node. The validators `Tdx`, `Snp` and `Cca`, each in the module and behind
//! the feature of its name, validate those of peers. The [guide](crate::guide::attested) says what that protects
//! against, and what it does not.

pub use crate::{
    network::tee::{Tee, TeeError},
    tickets::tee::*,
};

/// Intel Trust Domain Extensions: quotes as tickets.
#[cfg(feature = "tdx")]
pub mod tdx {
    #[doc(hidden)]
    pub use crate::network::tdx::{NetworkTdxExt, NetworkTdxOps};
    pub use crate::tickets::tee::tdx::*;
}
