//! Intel Trust Domain Extensions: quotes as tickets.

mod collateral;
#[cfg(feature = "tdx-attest")]
mod library;
mod measurements;
mod quote;
mod tcb;
#[cfg(test)]
mod tests;
mod verify;

use std::{io, time::Duration};

use jiff::Timestamp;

#[cfg(feature = "tdx-attest")]
pub use self::library::TdxAttest;
pub(super) use self::{
    collateral::{Collateral, CollateralVersion},
    quote::Quote,
    verify::{pack, unpack},
};
pub use self::{
    measurements::{Measurements, MeasurementsCriteria},
    tcb::{PlatformSetting, TcbStatus},
};
use self::{tcb::TcbPolicy, verify::VerifiedQuote};
use super::{
    Endorsements, EvidenceError, IntoMeasurement, Platform, files,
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

/// Passes peers that run a certain program in a trust domain of Intel TDX.
///
/// Intel must vouch for the peer's processor, its firmware must be up to date, the host must not be able to
/// look into the machine, and what the host has loaded (`MRTD`) must be what is required. Registers can be
/// required besides; without `MRTD` they prove nothing, since it is the firmware that fills them. A validator
/// that requires no `MRTD` admits no peer.
///
/// ```
/// use mosaik::{tee::{Measurement, tdx::MeasurementsCriteria}, tickets::Tdx};
///
/// const FIRMWARE: Measurement = Measurement::new([0x11; 48]);
/// const KERNELS: [Measurement; 2] = [Measurement::new([0x21; 48]), Measurement::new([0x22; 48])];
///
/// // One firmware, and one of two kernels.
/// let tdx = Tdx::new()
///     .require_mrtd(FIRMWARE)
///     .allow_variant(MeasurementsCriteria::new().require_rtmr1(KERNELS[0]))
///     .allow_variant(MeasurementsCriteria::new().require_rtmr1(KERNELS[1]));
/// ```
#[derive(Clone, Debug)]
pub struct Tdx {
    baseline: MeasurementsCriteria,
    variants: Vec<MeasurementsCriteria>,
    tcb: TcbPolicy,
    /// Those that stand in for Intel's.
    roots: Vec<Vec<u8>>,
    endorsements: Option<Endorsements>,
    policy: TicketPolicy<VerifiedQuote>,
}

macro_rules! require {
    ($($name:ident $own:ident $register:literal $what:literal)*) => {$(
        #[doc = concat!("Requires a value of ", $what, ".")]
        #[must_use]
        pub fn $name(mut self, measurement: impl IntoMeasurement) -> Self {
            self.baseline.set_rtmr($register, measurement);
            self
        }

        #[doc = concat!("Requires that ", $what, " is as on this machine.")]
        ///
        /// # Errors
        /// [`EvidenceError`] if this machine makes no quote.
        pub fn $own(self) -> Result<Self, EvidenceError> {
            let own = Measurements::local()?;
            Ok(self.$name(own.rtmr($register)))
        }
    )*};
}

impl Tdx {
    /// The class of the tickets that it validates.
    pub const CLASS: TicketClass = Platform::Tdx.ticket_class();

    /// Requires nothing yet, and so admits no peer.
    #[must_use]
    pub const fn new() -> Self {
        Self::baseline(MeasurementsCriteria::new())
    }

    /// Requires these measurements.
    #[must_use]
    pub const fn baseline(criteria: MeasurementsCriteria) -> Self {
        Self {
            baseline: criteria,
            variants: Vec::new(),
            tcb: TcbPolicy::UP_TO_DATE,
            roots: Vec::new(),
            endorsements: None,
            policy: TicketPolicy::new(),
        }
    }

    /// Requires all measurements of this machine. In a cloud, they also depend on its firmware and on the
    /// machine's shape; see the [platforms](crate::guide::attested#platforms).
    ///
    /// It blocks without a timeout. It measures the real machine, even if the node simulates its evidence.
    ///
    /// # Errors
    /// [`EvidenceError`] if this machine makes no quote.
    pub fn from_local() -> Result<Self, EvidenceError> {
        Ok(Self::baseline(Measurements::local()?.into()))
    }

    /// Requires a hash of what the host loaded.
    #[must_use]
    pub fn require_mrtd(mut self, measurement: impl IntoMeasurement) -> Self {
        self.baseline.mrtd = Some(measurement.into_measurement());
        self
    }

    /// Requires that the host loaded what it loaded on this machine.
    ///
    /// # Errors
    /// [`EvidenceError`] if this machine makes no quote.
    pub fn require_own_mrtd(self) -> Result<Self, EvidenceError> {
        let own = Measurements::local()?;
        Ok(self.require_mrtd(own.mrtd()))
    }

    require! {
        require_rtmr0 require_own_rtmr0 0 "the first register"
        require_rtmr1 require_own_rtmr1 1 "the second register"
        require_rtmr2 require_own_rtmr2 2 "the third register"
        require_rtmr3 require_own_rtmr3 3 "the fourth register"
    }

    /// Requires that one of the variants that are allowed holds, beside what is required of all.
    #[must_use]
    pub fn allow_variant(mut self, criteria: MeasurementsCriteria) -> Self {
        self.variants.push(criteria);
        self
    }

    age_setters!();

    /// Accepts processors whose firmware has this status, too. Default: only [`TcbStatus::UpToDate`].
    #[must_use]
    pub fn allow_status(mut self, status: TcbStatus) -> Self {
        self.tcb.statuses.push(status);
        self
    }

    /// Accepts processors whose firmware is [out of date](TcbStatus::OutOfDate) for so long after the date
    /// of the first update that they lack: time to update machines. Intel's standard collateral reports an
    /// update about a year after that date, so a shorter span needs its early collateral (`update=early`).
    #[must_use]
    pub fn allow_out_of_date_for(mut self, span: Duration) -> Self {
        self.tcb.out_of_date_for = Some(span);
        self
    }

    /// Allows a security advisory, such as `INTEL-SA-00615`, and refuses firmware that has any which is not
    /// allowed in this way. Without a call, the status alone decides.
    #[must_use]
    pub fn allow_advisory(mut self, id: impl Into<String>) -> Self {
        self.tcb.allowed_advisories.push(id.into().trim().to_uppercase());
        self
    }

    /// Refuses machines whose `TEE_TCB_SVN`, the versions of the TDX module, is lower than this in any byte.
    #[must_use]
    pub const fn min_tcb(mut self, svn: [u8; 16]) -> Self {
        self.tcb.min_svn = svn;
        self
    }

    /// Refuses processors that have a flaw which Intel describes under this id, such as `INTEL-SA-00615`.
    #[must_use]
    pub fn reject_advisory(mut self, id: impl Into<String>) -> Self {
        self.tcb.rejected_advisories.push(id.into().trim().to_uppercase());
        self
    }

    /// Refuses processors with this setting. Machines of public clouds have most of them.
    #[must_use]
    pub fn reject_setting(mut self, setting: PlatformSetting) -> Self {
        self.tcb.rejected_settings.push(setting);
        self
    }

    /// Refuses collateral with a lower number than this (`tcbEvaluationDataNumber`).
    #[must_use]
    pub fn min_evaluation(mut self, number: u32) -> Self {
        self.tcb.min_evaluation = number;
        self
    }

    /// Accepts processors for which this authority vouches, in place of Intel: a certificate as PEM or DER.
    /// May be called several times. For tests, and for clouds with an authority of their own.
    ///
    /// # Errors
    /// An [`io::Error`] if it is no certificate.
    pub fn accept_root(mut self, certificate: impl AsRef<[u8]>) -> io::Result<Self> {
        self.roots.push(files::root(certificate.as_ref())?);
        self.policy.forget();
        Ok(self)
    }

    /// Takes collateral from here while it is valid, in place of that which tickets carry.
    #[must_use]
    pub fn with_endorsements(mut self, endorsements: Endorsements) -> Self {
        self.endorsements = Some(endorsements);
        self.policy.forget();
        self
    }

    pub(super) fn without_images(self) -> Self {
        Self { baseline: MeasurementsCriteria::new(), variants: Vec::new(), ..self }
    }

    /// Returns true if every way to pass requires an `MRTD`.
    fn is_bounded(&self) -> bool {
        let mut variants = self.variants.iter();
        self.baseline.mrtd.is_some()
            || !self.variants.is_empty() && variants.all(|variant| variant.mrtd.is_some())
    }

    fn check(&self, ticket: &[u8], peer: &PeerEntry) -> Result<Expiration, TeeRefusal> {
        if !self.is_bounded() {
            return Err(TeeRefusal::NothingRequired);
        }

        let given = (&self.roots[..], self.endorsements.as_ref());
        self.policy.check(
            (Platform::Tdx, ticket, peer),
            self.endorsements.as_ref().map_or(0, Endorsements::changes),
            |evidence, report_data, now| verify::verify(evidence, report_data, given, now),
            |verified, now| self.accept(verified, now),
        )
    }

    fn accept(&self, verified: &VerifiedQuote, now: Timestamp) -> Result<Expiration, TeeRefusal> {
        let runs = |criteria: &MeasurementsCriteria| criteria.matches(&verified.measurements);
        let is_variant = self.variants.is_empty() || self.variants.iter().any(runs);
        if !runs(&self.baseline) || !is_variant {
            return Err(TeeRefusal::Measurement);
        }
        self.tcb.check(verified, now)
    }
}

impl Default for Tdx {
    fn default() -> Self {
        Self::new()
    }
}

impl TicketValidator for Tdx {
    fn class(&self) -> TicketClass {
        Self::CLASS
    }

    /// Follows from all options but the endorsements, which change with time.
    fn signature(&self) -> UniqueId {
        let mut options = self.policy.limits.options();
        options.push(("baseline", self.baseline.text()));
        options.extend(self.variants.iter().map(|variant| ("variant", variant.text())));
        options.extend(self.roots.iter().map(|root| ("root", UniqueId::hash(root).to_string())));
        options.extend(self.tcb.options());
        signature(Platform::Tdx, options)
    }

    fn validate(&self, ticket: &[u8], peer: &PeerEntry) -> Result<Expiration, InvalidTicket> {
        self.check(ticket, peer).map_err(|_| InvalidTicket)
    }

    fn reason(&self, ticket: &[u8], peer: &PeerEntry) -> &'static str {
        self.check(ticket, peer).err().map_or("expired", TeeRefusal::name)
    }

    fn fault(&self) -> Option<&'static str> {
        (!self.is_bounded()).then_some("it requires no MRTD: call `require_mrtd`")
    }

    fn __endorsements(&self) -> Option<&Endorsements> {
        self.endorsements.as_ref()
    }
}

/// A certificate as text.
fn pem(der: &[u8]) -> String {
    pem::encode(&pem::Pem::new("CERTIFICATE", der))
}
