//! Measurements: hashes of the programs that a machine runs.

use crate::util::hex;
use std::{fmt, str::FromStr};

/// A SHA-384 hash of what was loaded into a confidential machine.
#[derive(Clone, Copy, derive_more::Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[debug("Measurement({self})")]
pub struct Measurement([u8; 48]);

/// The text is no measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a measurement is 96 hexadecimal digits; that of a CCA realm may also be 64 or 128")]
pub struct MeasurementError;

impl Measurement {
    /// The measurement with these bytes.
    #[must_use]
    pub const fn new(bytes: [u8; 48]) -> Self {
        Self(bytes)
    }

    /// The measurement that is written as 96 hexadecimal digits.
    ///
    /// # Panics
    /// If the text is anything else; in a constant, the program does not compile then.
    #[must_use]
    pub const fn hex(text: &str) -> Self {
        match hex::array_from_hex(text.as_bytes()) {
            Some(bytes) => Self(bytes),
            None => panic!("a measurement is 96 hexadecimal digits"),
        }
    }

    /// Its bytes.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; 48] {
        &self.0
    }
}

impl From<[u8; 48]> for Measurement {
    fn from(bytes: [u8; 48]) -> Self {
        Self(bytes)
    }
}

impl FromStr for Measurement {
    type Err = MeasurementError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        hex::array_from_hex(text.trim().as_bytes()).map(Self).ok_or(MeasurementError)
    }
}

/// 96 hexadecimal digits.
impl fmt::Display for Measurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        hex::write(f, &self.0)
    }
}

/// A value that names a measurement: its bytes, or 96 hexadecimal digits.
pub trait IntoMeasurement {
    /// The measurement.
    ///
    /// # Panics
    /// If a text is no measurement, see [`Measurement::hex`].
    fn into_measurement(self) -> Measurement;
}

impl IntoMeasurement for Measurement {
    fn into_measurement(self) -> Measurement {
        self
    }
}

impl IntoMeasurement for [u8; 48] {
    fn into_measurement(self) -> Measurement {
        Measurement(self)
    }
}

impl IntoMeasurement for &str {
    fn into_measurement(self) -> Measurement {
        Measurement::hex(self.trim())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measurement_parses_from_common_notations() {
        const LOW: Measurement = Measurement::hex(
            "000102030405060708090a0b0c0d0e0f000102030405060708090a0b0c0d0e0f000102030405060708090a0b0c0d0e0f",
        );
        let text = LOW.to_string();
        assert_eq!(format!(" {}\r\n", text.to_uppercase()).parse(), Ok(LOW));
        assert_eq!(text.as_str().into_measurement(), (*LOW.as_bytes()).into_measurement());
        for wrong in ["", &text[1..], &text.replace('a', "g"), &format!("{text}0")] {
            assert_eq!(wrong.parse::<Measurement>(), Err(MeasurementError));
        }
    }
}
