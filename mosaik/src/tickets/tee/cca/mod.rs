//! ARM CCA: attestation tokens as tickets. Experimental: it was never tried on hardware.

#[cfg(test)]
mod tests;
mod token;

use std::{collections::BTreeMap, fmt, str::FromStr};

use jiff::Timestamp;

use self::token::{CcaEvidence, TokenClaims, verify};
pub(super) use self::token::{pack, unpack};
use super::{
    Evidence, EvidenceError, MeasurementError, Platform, hex, local_source,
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
    util::hex::from_hex,
};

/// States of a platform in which it protects its realms.
const SECURED: std::ops::RangeInclusive<u64> = 0x3000..=0x30ff;

/// A hash of what runs in a realm; the platform chooses its length: 32, 48 or 64 bytes.
#[derive(Clone, derive_more::Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[debug("RealmMeasurement({self})")]
pub struct RealmMeasurement(Vec<u8>);

impl RealmMeasurement {
    /// The measurement with these bytes.
    #[must_use]
    pub fn new(bytes: impl Into<Vec<u8>>) -> Self {
        Self(bytes.into())
    }

    /// Its bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl FromStr for RealmMeasurement {
    type Err = MeasurementError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bytes = from_hex(text.trim()).filter(|bytes| [32, 48, 64].contains(&bytes.len()));
        bytes.map(Self).ok_or(MeasurementError)
    }
}

/// Hexadecimal digits.
impl fmt::Display for RealmMeasurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

/// Passes peers that run a certain program in a realm of ARM CCA. Experimental.
///
/// There is no authority that vouches for all platforms: those that are accepted are named with their keys.
/// The realm's image must have one of the initial measurements that are required. A validator
/// that requires none admits no peer.
///
/// ```
/// use mosaik::{tee::cca::RealmMeasurement, tickets::Cca};
///
/// let (platform, key) = ([1; 33], [4; 97]); // from the operator of the machines
/// let cca = Cca::new()
///     .accept_platform(platform, key)
///     .require_initial(RealmMeasurement::new([0x44; 32]));
/// ```
#[derive(Clone, Debug, Default)]
pub struct Cca {
    initial: Vec<RealmMeasurement>,
    extended: BTreeMap<usize, RealmMeasurement>,
    personalization: Option<[u8; 64]>,
    firmware: Vec<RealmMeasurement>,
    platforms: BTreeMap<Vec<u8>, Vec<u8>>,
    policy: TicketPolicy<TokenClaims>,
}

impl Cca {
    /// The class of the tickets that it validates.
    pub const CLASS: TicketClass = Platform::Cca.ticket_class();

    /// Requires nothing yet, and so admits no peer.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Requires that peers run what this machine runs. It admits no peer before
    /// [`accept_platform`](Self::accept_platform).
    ///
    /// It blocks without a timeout. It measures the real machine, even if the node simulates its evidence.
    ///
    /// # Errors
    /// [`EvidenceError`] if this machine makes no token.
    pub fn from_local() -> Result<Self, EvidenceError> {
        let evidence = local_source().evidence(&[0; 64])?;
        let (initial, extended) = measurements(&evidence)?;
        let extended = extended.into_iter().enumerate().collect();
        Ok(Self { initial: vec![initial], extended, ..Self::default() })
    }

    /// Accepts a platform by its id (`instance-id`) and its key (CPAK), an uncompressed point on the curve
    /// P-256 or P-384.
    #[must_use]
    pub fn accept_platform(mut self, instance: [u8; 33], key: impl Into<Vec<u8>>) -> Self {
        self.platforms.insert(instance.to_vec(), key.into());
        self.policy.forget();
        self
    }

    /// Requires this measurement of what was loaded into the realm. Called again, it allows another one.
    #[must_use]
    pub fn require_initial(mut self, measurement: RealmMeasurement) -> Self {
        self.initial.push(measurement);
        self
    }

    /// Requires this value of one of the registers that the realm's programs add to, counted from 0.
    #[must_use]
    pub fn require_extended(mut self, register: usize, measurement: RealmMeasurement) -> Self {
        self.extended.insert(register, measurement);
        self
    }

    /// Requires this personalization value, which the host sets when it creates the realm.
    #[must_use]
    pub const fn require_personalization(mut self, value: [u8; 64]) -> Self {
        self.personalization = Some(value);
        self
    }

    /// Allows a measurement of the platform's firmware, and refuses platforms with any software component that
    /// is not allowed in this way. It takes the place of a minimum TCB: CCA's versions are free text.
    #[must_use]
    pub fn allow_firmware(mut self, measurement: RealmMeasurement) -> Self {
        self.firmware.push(measurement);
        self
    }

    age_setters!();

    pub(super) fn without_images(self) -> Self {
        Self { initial: Vec::new(), ..self }
    }

    fn check(&self, ticket: &[u8], peer: &PeerEntry) -> Result<Expiration, TeeRefusal> {
        if self.initial.is_empty() {
            return Err(TeeRefusal::NothingRequired);
        }

        self.policy.check(
            (Platform::Cca, ticket, peer),
            0,
            |evidence, report_data, _| {
                let key_of = |instance: &[u8]| self.platforms.get(instance).map(Vec::as_slice);
                let token = verify(evidence, key_of)?;
                if token.challenge != report_data {
                    return Err(TeeRefusal::ReportData);
                }
                // Tokens have no end of their own.
                Ok((token, Timestamp::MAX))
            },
            |token, _| self.accept(token),
        )
    }

    fn accept(&self, token: &TokenClaims) -> Result<Expiration, TeeRefusal> {
        if !SECURED.contains(&token.lifecycle) {
            return Err(TeeRefusal::Lifecycle);
        }
        if !self.firmware.is_empty()
            && !token.firmware.iter().all(|component| self.firmware.contains(component))
        {
            return Err(TeeRefusal::Tcb);
        }

        let has =
            |(register, required): (&usize, _)| token.extended.get(*register) == Some(required);
        if !self.initial.contains(&token.initial) || !self.extended.iter().all(has) {
            return Err(TeeRefusal::Measurement);
        }
        if self.personalization.is_some_and(|value| token.personalization != value) {
            return Err(TeeRefusal::HostData);
        }
        Ok(Expiration::Never)
    }
}

impl TicketValidator for Cca {
    fn class(&self) -> TicketClass {
        Self::CLASS
    }

    /// Follows from all options.
    fn signature(&self) -> UniqueId {
        let mut options = self.policy.limits.options();
        options.extend(self.initial.iter().map(|initial| ("initial", initial.to_string())));
        let extended = self.extended.iter().map(|(register, value)| format!("{register}:{value}"));
        options.extend(extended.map(|text| ("extended", text)));
        let platforms = self.platforms.iter().map(|(id, key)| UniqueId::from_parts(&[id, key]));
        options.extend(platforms.map(|digest| ("platform", digest.to_string())));
        options.extend(self.personalization.map(|value| ("personalization", hex(&value))));
        options.extend(self.firmware.iter().map(|component| ("firmware", component.to_string())));
        signature(Platform::Cca, options)
    }

    fn validate(&self, ticket: &[u8], peer: &PeerEntry) -> Result<Expiration, InvalidTicket> {
        self.check(ticket, peer).map_err(|_| InvalidTicket)
    }

    fn reason(&self, ticket: &[u8], peer: &PeerEntry) -> &'static str {
        self.check(ticket, peer).err().map_or("expired", TeeRefusal::name)
    }

    fn fault(&self) -> Option<&'static str> {
        if self.initial.is_empty() {
            return Some("it requires no measurement: call `require_initial`");
        }
        let has_key = self.platforms.values().any(|key| [65, 97].contains(&key.len()));
        (!has_key).then_some("it has no platform key of 65 or 97 bytes: call `accept_platform`")
    }
}

/// Returns the initial and the register measurements in evidence, without verifying it.
pub(super) fn measurements(
    evidence: &Evidence,
) -> Result<(RealmMeasurement, Vec<RealmMeasurement>), EvidenceError> {
    let unusable = || EvidenceError::Unusable("it is no token of ARM CCA".to_owned());
    if evidence.platform != Platform::Cca {
        return Err(unusable());
    }

    let token = CcaEvidence::of(&evidence.report).and_then(|packed| packed.claims());
    let token = token.ok_or_else(unusable)?;
    Ok((token.initial, token.extended))
}
