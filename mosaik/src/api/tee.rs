//! Attested peers: tickets by which a confidential virtual machine proves which program it runs.
//!
//! [`Tee`] issues the ticket of a node. The validators `Tdx`, `Snp` and `Cca`, each in [`tickets`](crate::tickets) and
//! behind the feature of its name, validate those of peers. The [guide](crate::guide::attested) says what that protects
//! against, and what it does not.

pub use crate::{
    network::tee::{Tee, TeeError},
    tickets::tee::*,
};

/// Intel Trust Domain Extensions: the settings of the validator [`Tdx`](crate::tickets::Tdx).
#[cfg(feature = "tdx")]
pub mod tdx {
    #[cfg(feature = "tdx-attest")]
    pub use crate::tickets::tee::tdx::TdxAttest;
    pub use crate::tickets::tee::tdx::{
        Measurements, MeasurementsCriteria, PlatformSetting, TcbStatus,
    };
}

/// AMD SEV-SNP: the settings of the validator [`Snp`](crate::tickets::Snp).
#[cfg(feature = "snp")]
pub mod snp {
    pub use crate::tickets::tee::snp::SnpTcb;
}

/// ARM CCA: the settings of the validator [`Cca`](crate::tickets::Cca). Experimental: it was never tried on
/// hardware.
#[cfg(feature = "cca")]
pub mod cca {
    pub use crate::tickets::tee::cca::RealmMeasurement;
}
