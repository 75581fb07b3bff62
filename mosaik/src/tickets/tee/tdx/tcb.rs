//! The policy for a processor's firmware and settings.

use std::time::Duration;

use jiff::Timestamp;

use super::verify::VerifiedQuote;
use crate::{
    discovery::credential::Expiration,
    tickets::tee::{hex, refusal::TeeRefusal},
};

/// Intel's status of the firmware of a processor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum TcbStatus {
    /// No flaw is known that an update would mend.
    UpToDate,
    /// Programs need measures of their own against a known flaw.
    SwHardeningNeeded,
    /// The machine's settings have to be changed against a known flaw.
    ConfigurationNeeded,
    /// Both of them.
    ConfigurationAndSwHardeningNeeded,
    /// An update mends a known flaw.
    OutOfDate,
    /// The same, and the machine's settings have to be changed as well.
    OutOfDateConfigurationNeeded,
    /// The firmware was updated while the machine ran: it should be started again.
    RelaunchAdvised,
    /// The same, and the machine's settings have to be changed as well.
    RelaunchAdvisedConfigurationNeeded,
    /// Never accepted.
    Revoked,
}

impl From<dcap_qvl::TcbStatus> for TcbStatus {
    fn from(status: dcap_qvl::TcbStatus) -> Self {
        use dcap_qvl::TcbStatus as Other;
        match status {
            Other::UpToDate => Self::UpToDate,
            Other::SWHardeningNeeded => Self::SwHardeningNeeded,
            Other::ConfigurationNeeded => Self::ConfigurationNeeded,
            Other::ConfigurationAndSWHardeningNeeded => Self::ConfigurationAndSwHardeningNeeded,
            Other::OutOfDate => Self::OutOfDate,
            Other::OutOfDateConfigurationNeeded => Self::OutOfDateConfigurationNeeded,
            Other::TDRelaunchAdvised => Self::RelaunchAdvised,
            Other::TDRelaunchAdvisedConfigurationNeeded => Self::RelaunchAdvisedConfigurationNeeded,
            Other::Revoked => Self::Revoked,
        }
    }
}

/// A setting of a machine that some do not accept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum PlatformSetting {
    /// Two threads share a core: secrets may leak from one to the other.
    Smt,
    /// Processors can be added to the machine.
    DynamicPlatform,
    /// Intel keeps the machine's root keys.
    CachedKeys,
}

/// The firmware and the settings that a validator accepts.
#[derive(Clone, Debug)]
pub(super) struct TcbPolicy {
    pub(super) statuses: Vec<TcbStatus>,
    pub(super) out_of_date_for: Option<Duration>,
    /// Ids in upper case. Empty allows all that are not rejected.
    pub(super) allowed_advisories: Vec<String>,
    pub(super) rejected_advisories: Vec<String>,
    pub(super) rejected_settings: Vec<PlatformSetting>,
    pub(super) min_evaluation: u32,
    pub(super) min_svn: [u8; 16],
}

impl TcbPolicy {
    pub(super) const UP_TO_DATE: Self = Self {
        statuses: Vec::new(),
        out_of_date_for: None,
        allowed_advisories: Vec::new(),
        rejected_advisories: Vec::new(),
        rejected_settings: Vec::new(),
        min_evaluation: 0,
        min_svn: [0; 16],
    };

    /// Returns the date until which the firmware is accepted.
    pub(super) fn check(
        &self,
        quote: &VerifiedQuote,
        now: Timestamp,
    ) -> Result<Expiration, TeeRefusal> {
        let until = match (quote.status, self.out_of_date_for) {
            (TcbStatus::Revoked, _) => return Err(TeeRefusal::Revoked),
            (TcbStatus::UpToDate, _) => Expiration::Never,
            (status, _) if self.statuses.contains(&status) => Expiration::Never,
            (TcbStatus::OutOfDate, Some(grace)) => {
                let end = quote.tcb_date.checked_add(grace);
                end.map_or(Expiration::Never, Expiration::At)
            }
            _ => return Err(TeeRefusal::TcbStatus),
        };
        if until.is_expired_at(now) {
            return Err(TeeRefusal::TcbStatus);
        }

        if quote.evaluation < self.min_evaluation {
            return Err(TeeRefusal::RolledBack);
        }
        if quote.tcb_svn.iter().zip(&self.min_svn).any(|(svn, min)| svn < min) {
            return Err(TeeRefusal::Tcb);
        }
        if !quote.advisories.iter().all(|id| self.allows_advisory(id)) {
            return Err(TeeRefusal::Advisory);
        }
        if self.rejected_settings.iter().any(|setting| quote.settings.contains(setting)) {
            return Err(TeeRefusal::Configuration);
        }
        Ok(until)
    }

    fn allows_advisory(&self, id: &str) -> bool {
        let id = id.to_uppercase();
        (self.allowed_advisories.is_empty() || self.allowed_advisories.contains(&id))
            && !self.rejected_advisories.contains(&id)
    }

    pub(super) fn options(&self) -> Vec<(&'static str, String)> {
        let mut options = vec![
            ("min_evaluation", self.min_evaluation.to_string()),
            ("min_tcb", hex(&self.min_svn)),
        ];
        options.extend(self.statuses.iter().map(|status| ("status", format!("{status:?}"))));
        options.extend(self.allowed_advisories.iter().map(|id| ("allow_advisory", id.clone())));
        options.extend(self.rejected_advisories.iter().map(|id| ("reject_advisory", id.clone())));
        options.extend(
            self.rejected_settings.iter().map(|setting| ("setting", format!("{setting:?}"))),
        );
        options.extend(self.out_of_date_for.map(|span| ("grace", span.as_millis().to_string())));
        options
    }
}
