//! Turns the rules of a policy document into the validator of each platform.

#[cfg(feature = "cca")]
use crate::tickets::{Cca, tee::cca::RealmMeasurement};
#[cfg(feature = "snp")]
use crate::tickets::{Snp, tee::snp::SnpTcb};
#[cfg(feature = "tdx")]
use crate::tickets::{
    Tdx,
    jwt::policy::{TDX_REGISTERS, ToleratedStatus},
    tee::tdx::{MeasurementsCriteria, TcbStatus},
};
use crate::tickets::{
    TicketValidator,
    jwt::policy::{HexBytes, PolicyRules},
    tee::{Endorsements, Measurement},
};

/// The validator of a platform that a document can govern.
pub(super) trait PlatformValidator: TicketValidator + Clone {
    /// Returns this validator with the document's images and firmware; `None` if that allows no image here.
    fn under(self, rules: &PolicyRules, endorsements: Endorsements) -> Option<Self>;
}

fn measurement(bytes: &HexBytes) -> Measurement {
    Measurement::new(bytes.0[..].try_into().expect("the document's parser has checked the length"))
}

#[cfg(feature = "tdx")]
impl PlatformValidator for Tdx {
    fn under(self, rules: &PolicyRules, endorsements: Endorsements) -> Option<Self> {
        let rules = rules.tdx.as_ref().filter(|rules| !rules.images.is_empty())?;
        let images = rules.images.iter().map(|image| {
            let [mrtd, rtmr @ ..] = TDX_REGISTERS.map(|name| image.get(name).map(measurement));
            MeasurementsCriteria { mrtd, rtmr }
        });

        let tdx = images.fold(self.without_images(), Self::allow_variant);
        let tdx = rules.statuses.iter().copied().map(status).fold(tdx, Self::allow_status);
        let tdx = rules.advisories.iter().fold(tdx, Self::allow_advisory);
        Some(tdx.min_evaluation(rules.min_evaluation).with_endorsements(endorsements))
    }
}

#[cfg(feature = "tdx")]
const fn status(tolerated: ToleratedStatus) -> TcbStatus {
    use ToleratedStatus as Named;
    match tolerated {
        Named::SwHardeningNeeded => TcbStatus::SwHardeningNeeded,
        Named::ConfigurationNeeded => TcbStatus::ConfigurationNeeded,
        Named::ConfigurationAndSwHardeningNeeded => TcbStatus::ConfigurationAndSwHardeningNeeded,
        Named::OutOfDate => TcbStatus::OutOfDate,
        Named::OutOfDateConfigurationNeeded => TcbStatus::OutOfDateConfigurationNeeded,
        Named::RelaunchAdvised => TcbStatus::RelaunchAdvised,
        Named::RelaunchAdvisedConfigurationNeeded => TcbStatus::RelaunchAdvisedConfigurationNeeded,
    }
}

#[cfg(feature = "snp")]
impl PlatformValidator for Snp {
    fn under(self, rules: &PolicyRules, endorsements: Endorsements) -> Option<Self> {
        let rules = rules.snp.as_ref().filter(|rules| !rules.images.is_empty())?;
        let images = rules.images.iter().map(measurement);
        let mut snp = images.fold(self.without_images(), Self::require_measurement);

        if let Some(min) = &rules.min_tcb {
            let tcb = SnpTcb::new(min.bootloader, min.tee, min.snp, min.microcode);
            snp = snp.min_tcb(tcb.with_fmc(min.fmc));
        }
        Some(snp.with_endorsements(endorsements))
    }
}

#[cfg(feature = "cca")]
impl PlatformValidator for Cca {
    fn under(self, rules: &PolicyRules, _: Endorsements) -> Option<Self> {
        let rules = rules.cca.as_ref().filter(|rules| !rules.images.is_empty())?;
        let images = rules.images.iter().map(|image| RealmMeasurement::new(image.0.clone()));
        Some(images.fold(self.without_images(), Self::require_initial))
    }
}
