//! The measurements of a trust domain, and criteria for them.

use super::Quote;
use crate::{
    id::UniqueId,
    tickets::tee::{EvidenceError, IntoMeasurement, Measurement, local_source},
};

/// The measurements of a trust domain.
///
/// `MRTD` is the hash of what the host loaded, the firmware above all. The firmware and what it starts add
/// to the registers `RTMR0` to `RTMR3`: by convention the machine's configuration, the kernel, its command
/// line with the initial file system, and what programs add.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Measurements {
    mrtd: Measurement,
    rtmr: [Measurement; 4],
}

impl Measurements {
    /// Those of the machine that this program runs on. Blocks for as long as the hardware takes.
    ///
    /// # Errors
    /// [`EvidenceError`] if this is no trust domain, or makes no quote.
    pub fn local() -> Result<Self, EvidenceError> {
        let evidence = local_source().evidence(&[0; 64])?;
        Ok(Quote::of_evidence(&evidence)?.measurements())
    }

    pub(super) const fn new(mrtd: [u8; 48], rtmr: [[u8; 48]; 4]) -> Self {
        let new = Measurement::new;
        Self { mrtd: new(mrtd), rtmr: [new(rtmr[0]), new(rtmr[1]), new(rtmr[2]), new(rtmr[3])] }
    }

    /// The hash of what the host loaded.
    #[must_use]
    pub const fn mrtd(&self) -> Measurement {
        self.mrtd
    }

    /// One of the four registers.
    ///
    /// # Panics
    /// If the number is above 3.
    #[must_use]
    pub const fn rtmr(&self, register: usize) -> Measurement {
        self.rtmr[register]
    }

    /// The machine's configuration.
    #[must_use]
    pub const fn rtmr0(&self) -> Measurement {
        self.rtmr[0]
    }

    /// The kernel.
    #[must_use]
    pub const fn rtmr1(&self) -> Measurement {
        self.rtmr[1]
    }

    /// The kernel's command line, and the initial file system.
    #[must_use]
    pub const fn rtmr2(&self) -> Measurement {
        self.rtmr[2]
    }

    /// The register that programs extend.
    #[must_use]
    pub const fn rtmr3(&self) -> Measurement {
        self.rtmr[3]
    }
}

/// Required measurements; those that are `None` may be anything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct MeasurementsCriteria {
    /// The hash of what the host loaded.
    pub mrtd: Option<Measurement>,
    /// The four registers.
    pub rtmr: [Option<Measurement>; 4],
}

macro_rules! require {
    ($($name:ident $register:literal $what:literal)*) => {$(
        #[doc = concat!("Requires a value of ", $what, ".")]
        #[must_use]
        pub const fn $name(mut self, measurement: Measurement) -> Self {
            self.rtmr[$register] = Some(measurement);
            self
        }
    )*};
}

impl MeasurementsCriteria {
    /// Nothing is required.
    #[must_use]
    pub const fn new() -> Self {
        Self { mrtd: None, rtmr: [None; 4] }
    }

    /// Requires a hash of what the host loaded.
    #[must_use]
    pub const fn require_mrtd(mut self, measurement: Measurement) -> Self {
        self.mrtd = Some(measurement);
        self
    }

    require! {
        require_rtmr0 0 "the first register"
        require_rtmr1 1 "the second register"
        require_rtmr2 2 "the third register"
        require_rtmr3 3 "the fourth register"
    }

    /// Returns true if the measurements are all that is required.
    #[must_use]
    pub fn matches(&self, measurements: &Measurements) -> bool {
        let required = [self.mrtd].into_iter().chain(self.rtmr);
        let actual = [measurements.mrtd].into_iter().chain(measurements.rtmr);
        required.zip(actual).all(|(required, actual)| required.is_none_or(|value| value == actual))
    }

    /// Names the criteria: equal ones have the same.
    #[must_use]
    pub fn signature(&self) -> UniqueId {
        UniqueId::hash(self.text().as_bytes())
    }

    pub(super) fn text(&self) -> String {
        let all = [self.mrtd].into_iter().chain(self.rtmr);
        let texts = all
            .map(|required| required.map_or_else(|| "any".to_owned(), |value| value.to_string()));
        texts.collect::<Vec<_>>().join(",")
    }

    pub(super) fn set_rtmr(&mut self, register: usize, measurement: impl IntoMeasurement) {
        self.rtmr[register] = Some(measurement.into_measurement());
    }
}

/// Requires all of them.
impl From<Measurements> for MeasurementsCriteria {
    fn from(measurements: Measurements) -> Self {
        Self { mrtd: Some(measurements.mrtd), rtmr: measurements.rtmr.map(Some) }
    }
}

impl From<&Measurements> for MeasurementsCriteria {
    fn from(measurements: &Measurements) -> Self {
        (*measurements).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unrequired_measurements_match_any_value() {
        let machine =
            |kernel| Measurements::new([1; 48], [[2; 48], [kernel; 48], [4; 48], [5; 48]]);
        let criteria = MeasurementsCriteria::new()
            .require_mrtd(Measurement::new([1; 48]))
            .require_rtmr1(Measurement::new([3; 48]));
        assert!(criteria.matches(&machine(3)) && !criteria.matches(&machine(4)));
        assert!(MeasurementsCriteria::new().matches(&machine(4)));
        let all = MeasurementsCriteria::from(machine(3));
        assert!(all.matches(&machine(3)) && !all.matches(&machine(4)));
        assert_ne!(all.signature(), criteria.signature());
    }
}
