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
    Endorsements, Evidence, EvidenceError, IntoMeasurement, Measurement, Platform, files, hex,
    local_source,
    policy::{TicketPolicy, age_setters, signature},
    refusal::TeeRefusal,
};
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
/// A report leaves three things open, and the validator admits no peer until you have settled each:
///
/// | question | state | or waive |
/// | --- | --- | --- |
/// | Does the measurement cover your program? | [`measurement_covers_image`](Self::measurement_covers_image) | [`allow_unmeasured_image`](Self::allow_unmeasured_image) |
/// | Which firmware is too old? | [`min_tcb`](Self::min_tcb) | [`allow_any_tcb`](Self::allow_any_tcb) |
/// | Which keys has AMD revoked? | [`require_revocation_lists`](Self::require_revocation_lists) | [`allow_missing_revocation_lists`](Self::allow_missing_revocation_lists) |
///
/// Of these, only `min_tcb` and `require_revocation_lists` change the signature.
///
/// ```
/// use mosaik::{tee::{Measurement, snp::SnpTcb}, tickets::Snp};
///
/// const IMAGE: Measurement = Measurement::new([0x33; 48]);
///
/// # let endorsements = mosaik::tee::Endorsements::new();
/// let snp = Snp::new()
///     .require_measurement(IMAGE)
///     .measurement_covers_image()
///     .min_tcb(SnpTcb::new(3, 0, 8, 115))
///     .require_revocation_lists()
///     .with_endorsements(endorsements);
/// ```
#[derive(Clone, Debug, Default)]
pub struct Snp {
    measurements: Vec<Measurement>,
    host_data: Vec<[u8; 32]>,
    /// No report shows what its measurement covers, so the statement and its waiver check the same.
    is_coverage_stated: bool,
    /// `None` until it is stated or waived.
    least_tcb: Option<SnpTcb>,
    is_cloud_key_refused: bool,
    /// `None` until it is stated or waived.
    are_revocations_required: Option<bool>,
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

    /// Requires the measurement of this machine.
    ///
    /// It blocks without a timeout. It measures the real machine, even if the node simulates its evidence.
    ///
    /// # Errors
    /// [`EvidenceError`] if this machine makes no report.
    pub fn from_local() -> Result<Self, EvidenceError> {
        let evidence = local_source().evidence(&[0; 64])?;
        Ok(Self::new().require_measurement(measurement(&evidence)?))
    }

    /// Requires this measurement of what the host loaded. Called again, it allows another one.
    #[must_use]
    pub fn require_measurement(mut self, measurement: impl IntoMeasurement) -> Self {
        self.measurements.push(measurement.into_measurement());
        self
    }

    /// States that the measurement covers your program: the host launches the machine with the hashes of its
    /// kernel, command line and initial file system. **AWS and Google Cloud do not;** see the
    /// [platforms](crate::guide::attested#platforms).
    #[must_use]
    pub fn measurement_covers_image(mut self) -> Self {
        self.is_coverage_stated = true;
        self
    }

    /// Accepts that the measurement covers only the virtual firmware, as on AWS and Google Cloud. **Any
    /// customer's image then passes,** so also require a ticket that only your nodes have.
    #[must_use]
    pub fn allow_unmeasured_image(mut self) -> Self {
        self.is_coverage_stated = true;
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
        self.least_tcb = Some(tcb);
        self
    }

    /// Accepts every firmware, also one with known flaws, whose certificate stays valid.
    #[must_use]
    pub fn allow_any_tcb(self) -> Self {
        self.min_tcb(SnpTcb::default())
    }

    /// Refuses reports that were signed by a key of the cloud's operator (VLEK) and not of the processor
    /// (VCEK).
    #[must_use]
    pub fn require_chip_key(mut self) -> Self {
        self.is_cloud_key_refused = true;
        self
    }

    /// Refuses peers unless a valid revocation list of their processor's root is among the
    /// [endorsements](Self::with_endorsements). Tickets bring none.
    #[must_use]
    pub fn require_revocation_lists(mut self) -> Self {
        self.are_revocations_required = Some(true);
        self.policy.forget();
        self
    }

    /// Respects only those revocation lists that are among the [endorsements](Self::with_endorsements). Without
    /// any, a revoked key passes.
    #[must_use]
    pub fn allow_missing_revocation_lists(mut self) -> Self {
        self.are_revocations_required = Some(false);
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
        if !self.is_coverage_stated {
            return Err(TeeRefusal::CoverageUnstated);
        }
        let least_tcb = self.least_tcb.ok_or(TeeRefusal::TcbUnstated)?;
        let are_revocations_required =
            self.are_revocations_required.ok_or(TeeRefusal::RevocationsUnstated)?;

        let trust = ChainPolicy {
            roots: &self.roots,
            endorsements: &self.endorsements,
            are_revocations_required,
        };
        self.policy.check(
            (Platform::Snp, ticket, peer),
            self.endorsements.changes(),
            |evidence, report_data, now| verify(evidence, report_data, &trust, now),
            |verified, _| self.accept(verified, &least_tcb),
        )
    }

    fn accept(
        &self,
        verified: &VerifiedReport,
        least_tcb: &SnpTcb,
    ) -> Result<Expiration, TeeRefusal> {
        if !self.measurements.contains(&verified.measurement) {
            return Err(TeeRefusal::Measurement);
        }
        if !self.host_data.is_empty() && !self.host_data.contains(&verified.host_data) {
            return Err(TeeRefusal::HostData);
        }
        if self.is_cloud_key_refused && verified.is_by_cloud_key {
            return Err(TeeRefusal::Configuration);
        }
        if verified.tcb.is_at_least(least_tcb) {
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

    /// Follows from all options but the endorsements, which change with time, and those that check nothing.
    fn signature(&self) -> UniqueId {
        let mut options = self.policy.limits.options();
        options.extend(self.measurements.iter().map(|value| ("measurement", value.to_string())));
        options.extend(self.host_data.iter().map(|data| ("host_data", hex(data))));
        let SnpTcb { bootloader, tee, snp, microcode, fmc } = self.least_tcb.unwrap_or_default();
        options.push(("min_tcb", hex(&[bootloader, tee, snp, microcode, fmc])));

        let flags = [
            ("chip_key", self.is_cloud_key_refused),
            ("revocation_lists", self.are_revocations_required == Some(true)),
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
        if self.measurements.is_empty() {
            return Some("it requires no measurement: call `require_measurement`");
        }
        if !self.is_coverage_stated {
            return Some(
                "its measurement may not cover your program: call `measurement_covers_image` if it does, or \
                 else `allow_unmeasured_image`",
            );
        }
        if self.least_tcb.is_none() {
            return Some("it names no oldest firmware: call `min_tcb`, or `allow_any_tcb`");
        }
        if self.are_revocations_required.is_none() {
            return Some(
                "it may miss revoked keys: call `require_revocation_lists`, or \
                 `allow_missing_revocation_lists`",
            );
        }
        None
    }

    fn __endorsements(&self) -> Option<&Endorsements> {
        Some(&self.endorsements)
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
