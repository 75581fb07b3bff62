//! AMD SEV-SNP: attestation reports as tickets.

mod certificate;
mod report;
#[cfg(test)]
mod tests;
mod verify;

use std::io;

pub(super) use self::{
    certificate::{Certificate, RevocationList},
    report::{pack, unpack},
};
use self::{
    report::SnpReport,
    verify::{ChainPolicy, VerifiedReport, verify},
};
use super::{
    Endorsements, Evidence, EvidenceError, Platform, files, hex, local_source,
    policy::{TicketPolicy, age_setters, signature},
    refusal::TeeRefusal,
};
pub use super::{IntoMeasurement, Measurement};
use crate::{
    discovery::{
        PeerEntry,
        credential::{Expiration, TicketClass},
    },
    id::UniqueId,
    tickets::{InvalidTicket, TicketValidator},
};

/// The versions of a processor's firmware.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct SnpTcb {
    /// The boot loader of the security processor.
    pub bootloader: u8,
    /// Its operating system.
    pub tee: u8,
    /// The SNP firmware.
    pub snp: u8,
    /// The microcode of the cores.
    pub microcode: u8,
    /// The first mutable code of the security processor; 0 before Turin.
    pub fmc: u8,
}

impl SnpTcb {
    /// These versions.
    #[must_use]
    pub const fn new(bootloader: u8, tee: u8, snp: u8, microcode: u8) -> Self {
        Self { bootloader, tee, snp, microcode, fmc: 0 }
    }

    /// Sets the version of the first mutable code.
    #[must_use]
    pub const fn with_fmc(self, fmc: u8) -> Self {
        Self { fmc, ..self }
    }

    /// Returns true if no version is lower.
    const fn is_at_least(&self, least: &Self) -> bool {
        self.bootloader >= least.bootloader
            && self.tee >= least.tee
            && self.snp >= least.snp
            && self.microcode >= least.microcode
            && self.fmc >= least.fmc
    }
}

/// Passes peers that run a certain program in a virtual machine of AMD SEV-SNP.
///
/// AMD must vouch for the peer's processor, the host must not be able to look into the machine or to move it
/// to where it can, and what it has loaded must have one of the measurements that are required. A validator
/// that requires none admits no peer.
///
/// By default it checks no revocations, since tickets bring no lists: pass those to
/// [`with_endorsements`](Self::with_endorsements), and [require](Self::require_revocation_lists) them.
///
/// ```
/// use mosaik::tee::snp::{Measurement, Snp, SnpTcb};
///
/// const IMAGE: Measurement = Measurement::new([0x33; 48]);
///
/// let snp = Snp::new().require_measurement(IMAGE).min_tcb(SnpTcb::new(3, 0, 8, 115));
/// ```
#[derive(Clone, Debug, Default)]
pub struct Snp {
    measurements: Vec<Measurement>,
    host_data: Vec<[u8; 32]>,
    least_tcb: SnpTcb,
    is_cloud_key_refused: bool,
    are_revocations_required: bool,
    /// Those that stand in for AMD's.
    roots: Vec<Certificate>,
    endorsements: Endorsements,
    policy: TicketPolicy<VerifiedReport>,
}

impl Snp {
    /// The class of the tickets that it validates.
    pub const CLASS: TicketClass = Platform::Snp.ticket_class();

    /// Requires nothing yet, and so admits no peer.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Requires the measurement of this machine. **On AWS and Google Cloud it covers only the firmware,**
    /// so that any customer's image passes, and a warning is logged; see the
    /// [platforms](crate::guide::attested#platforms).
    ///
    /// It blocks without a timeout. It measures the real machine, even if the node simulates its evidence.
    ///
    /// # Errors
    /// [`EvidenceError`] if this machine makes no report.
    pub fn from_local() -> Result<Self, EvidenceError> {
        let evidence = local_source().evidence(&[0; 64])?;
        warn_of_cloud(&std::fs::read_to_string("/sys/class/dmi/id/sys_vendor").unwrap_or_default());
        Ok(Self::new().require_measurement(measurement(&evidence)?))
    }

    /// Requires this measurement of what the host loaded. Called again, it allows another one.
    #[must_use]
    pub fn require_measurement(mut self, measurement: impl IntoMeasurement) -> Self {
        self.measurements.push(measurement.into_measurement());
        self
    }

    /// Requires these data, which the host gives to the machine when it starts. Called again, it allows
    /// others.
    #[must_use]
    pub fn require_host_data(mut self, data: [u8; 32]) -> Self {
        self.host_data.push(data);
        self
    }

    /// Refuses processors of which one firmware is older than this.
    #[must_use]
    pub fn min_tcb(mut self, tcb: SnpTcb) -> Self {
        self.least_tcb = tcb;
        self
    }

    /// Refuses reports that were signed by a key of the cloud's operator (VLEK) and not of the processor
    /// (VCEK).
    #[must_use]
    pub fn require_chip_key(mut self) -> Self {
        self.is_cloud_key_refused = true;
        self
    }

    /// Refuses peers unless a valid revocation list of their processor's root is among the
    /// [endorsements](Self::with_endorsements). Without this, lists are respected if they are there.
    #[must_use]
    pub fn require_revocation_lists(mut self) -> Self {
        self.are_revocations_required = true;
        self.policy.forget();
        self
    }

    age_setters!();

    /// Accepts processors for which this authority vouches, in place of AMD: a certificate as PEM or DER.
    /// May be called several times. For tests.
    ///
    /// # Errors
    /// An [`io::Error`] if it is no certificate.
    pub fn accept_root(mut self, certificate: impl AsRef<[u8]>) -> io::Result<Self> {
        let der = files::root(certificate.as_ref())?;
        let root = Certificate::parse(&der);
        self.roots.push(root.map_err(|_| files::no_root())?);
        self.policy.forget();
        Ok(self)
    }

    /// Takes certificates from here that tickets do not bring, and revocation lists.
    #[must_use]
    pub fn with_endorsements(mut self, endorsements: Endorsements) -> Self {
        self.endorsements = endorsements;
        self.policy.forget();
        self
    }

    pub(super) fn without_images(self) -> Self {
        Self { measurements: Vec::new(), ..self }
    }

    fn check(&self, ticket: &[u8], peer: &PeerEntry) -> Result<Expiration, TeeRefusal> {
        if self.measurements.is_empty() {
            return Err(TeeRefusal::NothingRequired);
        }

        let trust = ChainPolicy {
            roots: &self.roots,
            endorsements: &self.endorsements,
            are_revocations_required: self.are_revocations_required,
        };
        self.policy.check(
            (Platform::Snp, ticket, peer),
            self.endorsements.changes(),
            |evidence, report_data, now| verify(evidence, report_data, &trust, now),
            |verified, _| self.accept(verified),
        )
    }

    fn accept(&self, verified: &VerifiedReport) -> Result<Expiration, TeeRefusal> {
        if !self.measurements.contains(&verified.measurement) {
            return Err(TeeRefusal::Measurement);
        }
        if !self.host_data.is_empty() && !self.host_data.contains(&verified.host_data) {
            return Err(TeeRefusal::HostData);
        }
        if self.is_cloud_key_refused && verified.is_by_cloud_key {
            return Err(TeeRefusal::Configuration);
        }
        if verified.tcb.is_at_least(&self.least_tcb) {
            Ok(Expiration::Never)
        } else {
            Err(TeeRefusal::Tcb)
        }
    }
}

impl TicketValidator for Snp {
    fn class(&self) -> TicketClass {
        Self::CLASS
    }

    /// Follows from all options but the endorsements, which change with time.
    fn signature(&self) -> UniqueId {
        let mut options = self.policy.limits.options();
        options.extend(self.measurements.iter().map(|value| ("measurement", value.to_string())));
        options.extend(self.host_data.iter().map(|data| ("host_data", hex(data))));
        let SnpTcb { bootloader, tee, snp, microcode, fmc } = self.least_tcb;
        options.push(("min_tcb", hex(&[bootloader, tee, snp, microcode, fmc])));

        let flags = [
            ("chip_key", self.is_cloud_key_refused),
            ("revocation_lists", self.are_revocations_required),
        ];
        let set = flags.into_iter().filter(|(_, is_set)| *is_set);
        options.extend(set.map(|(name, _)| (name, String::new())));

        let roots = self.roots.iter().map(|root| UniqueId::hash(root.as_der()).to_string());
        options.extend(roots.map(|digest| ("root", digest)));
        signature(Platform::Snp, options)
    }

    fn validate(&self, ticket: &[u8], peer: &PeerEntry) -> Result<Expiration, InvalidTicket> {
        self.check(ticket, peer).map_err(|_| InvalidTicket)
    }

    fn reason(&self, ticket: &[u8], peer: &PeerEntry) -> &'static str {
        self.check(ticket, peer).err().map_or("expired", TeeRefusal::name)
    }

    fn fault(&self) -> Option<&'static str> {
        let is_open = self.measurements.is_empty();
        is_open.then_some("it requires no measurement: call `require_measurement`")
    }

    fn __endorsements(&self) -> Option<&Endorsements> {
        Some(&self.endorsements)
    }
}

/// Warns if a machine of this vendor measures only its firmware. A report does not show what its measurement
/// covers. The host chooses the vendor's name, so this is advice and no guard.
fn warn_of_cloud(vendor: &str) {
    let vendor = vendor.trim();
    if ["Amazon EC2", "Google"].contains(&vendor) {
        tracing::warn!(
            "`Snp::from_local` admits any customer's image at {vendor}, where the measurement covers only the \
             firmware; also require a ticket that only your nodes have"
        );
    }
}

/// Returns the measurement in evidence, without verifying it.
pub(super) fn measurement(evidence: &Evidence) -> Result<Measurement, EvidenceError> {
    let unusable = || EvidenceError::Unusable("it is no report of AMD SEV-SNP".to_owned());
    if evidence.platform != Platform::Snp {
        return Err(unusable());
    }

    let report = SnpReport::parse(&evidence.report).map_err(|_| unusable())?;
    Ok(report.measurement())
}
