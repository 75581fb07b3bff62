//! A decoder wrapped for fuzzing. Each subsystem lists its own.

/// A decoder and its seed inputs.
#[derive(derive_more::Debug)]
pub struct Decoder {
    /// The name, as `subsystem/format`.
    pub name: &'static str,
    /// Inputs that it accepts.
    #[debug(skip)]
    pub samples: Vec<Vec<u8>>,
    /// Well-formed inputs that exceed a size or depth limit. They are too large to mutate.
    #[debug(skip)]
    pub refused: Vec<Vec<u8>>,
    #[debug(skip)]
    decode: fn(&[u8]) -> bool,
}

impl Decoder {
    /// Creates a decoder without samples.
    pub fn new(name: &'static str, decode: fn(&[u8]) -> bool) -> Self {
        Self { name, samples: Vec::new(), refused: Vec::new(), decode }
    }

    /// Adds an input that it accepts.
    #[must_use]
    pub fn sample(mut self, bytes: impl Into<Vec<u8>>) -> Self {
        self.samples.push(bytes.into());
        self
    }

    /// Runs the decoder and returns true if it accepts the bytes.
    pub fn run(&self, bytes: &[u8]) -> bool {
        (self.decode)(bytes)
    }
}

/// Returns true if the bytes are UTF-8 and parse as `T`.
pub(crate) fn parses<T: std::str::FromStr>(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes).is_ok_and(|text| text.parse::<T>().is_ok())
}
