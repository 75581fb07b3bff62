//! Prints the measurements of a machine as the code of a validator.

use std::{collections::BTreeMap, fmt};

use super::{Evidence, EvidenceError, Platform, statement::TicketBody};

/// The measurements of a machine. Displayed, they are the validator that requires them, as code.
///
/// They are read from the evidence, whose signature is not verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeasurementListing {
    platform: Platform,
    /// Methods of the validator, and what they are given.
    options: Vec<(&'static str, String)>,
}

impl MeasurementListing {
    /// Reads the measurements in evidence.
    ///
    /// # Errors
    /// [`EvidenceError::FeatureMissing`] if the program was built without the platform's feature;
    /// [`EvidenceError::Unusable`] if it is no evidence.
    pub fn of_evidence(evidence: &Evidence) -> Result<Self, EvidenceError> {
        let platform = evidence.platform;
        let options = match platform {
            #[cfg(feature = "tdx")]
            Platform::Tdx => of_tdx(&super::tdx::Quote::of_evidence(evidence)?.measurements()),
            #[cfg(feature = "snp")]
            Platform::Snp => {
                let measurement = super::snp::measurement(evidence)?;
                vec![("require_measurement", format!("\"{measurement}\""))]
            }
            #[cfg(feature = "cca")]
            Platform::Cca => of_cca(super::cca::measurements(evidence)?),
            #[allow(unreachable_patterns, reason = "not if all features are on")]
            _ => return Err(super::feature_missing(platform)),
        };
        Ok(Self { platform, options })
    }

    /// Reads the measurements in the data of an attested ticket.
    ///
    /// # Errors
    /// As [`of_evidence`](Self::of_evidence).
    pub fn of_ticket(ticket: &[u8]) -> Result<Self, EvidenceError> {
        let unusable = || EvidenceError::Unusable("this is no ticket with evidence".to_owned());
        let decode = |platform| Some((platform, TicketBody::decode(ticket, platform).ok()?));
        let (platform, body) = Platform::ALL.into_iter().find_map(decode).ok_or_else(unusable)?;

        let report: Option<Vec<u8>> = match platform {
            #[cfg(feature = "tdx")]
            Platform::Tdx => super::tdx::unpack(&body.evidence),
            #[cfg(feature = "snp")]
            Platform::Snp => super::snp::unpack(&body.evidence),
            #[cfg(feature = "cca")]
            Platform::Cca => super::cca::unpack(&body.evidence),
            #[allow(unreachable_patterns, reason = "not if all features are on")]
            _ => return Err(super::feature_missing(platform)),
        };

        let report = report.ok_or_else(unusable)?.into();
        Self::of_evidence(&Evidence { platform, report, certificates: bytes::Bytes::new() })
    }

    /// Returns the digits of those measurements that a policy document can name, by their names.
    pub(crate) fn digits(&self) -> BTreeMap<String, String> {
        let named = self.options.iter().filter_map(|(method, code)| {
            let (digits, _) = code.strip_prefix('"')?.split_once('"')?;
            Some((method.strip_prefix("require_")?.to_owned(), digits.to_owned()))
        });
        named.collect()
    }

    /// The machine's platform.
    #[must_use]
    pub fn platform(&self) -> Platform {
        self.platform
    }
}

#[cfg(feature = "tdx")]
fn of_tdx(measurements: &super::tdx::Measurements) -> Vec<(&'static str, String)> {
    let registers = ["require_rtmr0", "require_rtmr1", "require_rtmr2", "require_rtmr3"];
    let registers =
        registers.into_iter().zip([0, 1, 2, 3].map(|register| measurements.rtmr(register)));
    let all = [("require_mrtd", measurements.mrtd())].into_iter().chain(registers);
    all.map(|(name, value)| (name, format!("\"{value}\""))).collect()
}

#[cfg(feature = "cca")]
fn of_cca(
    (initial, extended): (super::cca::RealmMeasurement, Vec<super::cca::RealmMeasurement>),
) -> Vec<(&'static str, String)> {
    let extended = extended.iter().enumerate();
    let extended = extended
        .map(|(register, value)| ("require_extended", format!("{register}, \"{value}\".parse()?")));
    let initial = ("require_initial", format!("\"{initial}\".parse()?"));
    [initial].into_iter().chain(extended).collect()
}

impl fmt::Display for MeasurementListing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.platform {
            Platform::Tdx => "Tdx::new()",
            Platform::Snp => "Snp::new()",
            Platform::Cca => "Cca::new()",
        })?;
        self.options.iter().try_for_each(|(name, value)| write!(f, "\n    .{name}({value})"))
    }
}
