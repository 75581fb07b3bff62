//! Evidence: what a processor signs about the program that it runs.

use std::io;

use bytes::Bytes;

use super::Platform;

/// A report of the processor about the virtual machine that requested it, as the platform encodes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evidence {
    /// Says how the rest is encoded.
    pub platform: Platform,
    /// The signed report: a quote (TDX), an attestation report (SEV-SNP) or a token (CCA).
    pub report: Bytes,
    /// Certificates that the host has put beside it; may be empty.
    pub certificates: Bytes,
}

/// Makes evidence about the machine that this program runs on.
///
/// [`ConfigFs`](super::ConfigFs) queries the Linux kernel; others stand in for it in tests, or where a
/// kernel has another interface. [`Tee::set_evidence_source`](crate::tee::Tee::set_evidence_source)
/// gives one to a node.
pub trait EvidenceSource: Send + Sync + 'static {
    /// The platform of this machine. Quick: it makes no evidence.
    ///
    /// # Errors
    /// See [`EvidenceError`].
    fn platform(&self) -> Result<Platform, EvidenceError>;

    /// Makes evidence that contains these 64 bytes. Blocks for as long as the hardware takes: up to some
    /// seconds.
    ///
    /// # Errors
    /// See [`EvidenceError`].
    fn evidence(&self, report_data: &[u8; 64]) -> Result<Evidence, EvidenceError>;
}

/// A failure to get evidence about this machine.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EvidenceError {
    /// This is no confidential virtual machine, or its kernel has no interface for reports.
    #[error(
        "this machine offers no evidence: it is no confidential virtual machine, or its kernel lacks \
         configfs-tsm (Linux 6.7 and later, with configfs mounted and the guest driver loaded)"
    )]
    Unsupported,
    /// The kernel offers evidence in a format that mosaik does not know.
    #[error("this machine offers evidence of `{0}`, which is not known here")]
    UnknownProvider(String),
    /// The program was built without the feature that reads evidence of this platform.
    #[error(
        "this machine is one of {platform}: build the program with mosaik's feature `{feature}`"
    )]
    FeatureMissing {
        /// The platform.
        platform: Platform,
        /// The feature.
        feature: &'static str,
    },
    /// This process may not request evidence. Write access to the directory is not enough: the kernel
    /// gives the `inblob` of each new request to root, with mode 0200.
    #[error(
        "this process may not request evidence in {path}: run it as root or with the capability \
         CAP_DAC_OVERRIDE, and in a container mount that directory writable"
    )]
    Forbidden {
        /// The directory of the kernel's interface.
        path: String,
    },
    /// The processor or its host did not respond in time.
    #[error("the machine did not make evidence in time; its host may be overloaded")]
    TimedOut,
    /// Something else has changed the request, or the kernel has refused it.
    #[error("the kernel did not take the request for evidence")]
    Refused,
    /// The evidence is not what the platform should make.
    #[error("the evidence cannot be used: {0}")]
    Unusable(String),
    /// The operating system failed.
    #[error("no evidence: {0}")]
    Io(#[from] io::Error),
}
