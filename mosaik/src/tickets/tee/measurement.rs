//! Measurements: hashes of the programs that a machine runs.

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
        match Self::parse(text.as_bytes()) {
            Some(measurement) => measurement,
            None => panic!("a measurement is 96 hexadecimal digits"),
        }
    }

    /// Its bytes.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; 48] {
        &self.0
    }

    const fn parse(digits: &[u8]) -> Option<Self> {
        if digits.len() != 96 {
            return None;
        }
        let mut bytes = [0; 48];
        let mut index = 0;
        while index < 48 {
            match (digit(digits[2 * index]), digit(digits[2 * index + 1])) {
                (Some(high), Some(low)) => bytes[index] = high << 4 | low,
                _ => return None,
            }
            index += 1;
        }
        Some(Self(bytes))
    }
}

const fn digit(letter: u8) -> Option<u8> {
    match letter {
        b'0'..=b'9' => Some(letter - b'0'),
        b'a'..=b'f' => Some(letter - b'a' + 10),
        b'A'..=b'F' => Some(letter - b'A' + 10),
        _ => None,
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
        Self::parse(text.trim().as_bytes()).ok_or(MeasurementError)
    }
}

/// 96 hexadecimal digits.
impl fmt::Display for Measurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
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
