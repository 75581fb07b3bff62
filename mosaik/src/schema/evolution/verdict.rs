//! The reasons for which one version of a type cannot read another, or only some of its values.

use std::fmt;

use crate::schema::DecodeError;

/// A difference for which the reader refuses all values of the writer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Incompatibility {
    /// The location, such as `` `Reading.position.x` ``.
    pub(crate) path: String,
    /// The reader's content at that location, such as `u32` or `no field`.
    pub(crate) reader: String,
    pub(crate) writer: String,
    /// The change that would work.
    pub(crate) advice: &'static str,
}

impl Incompatibility {
    /// Returns the difference of two things that are of different kinds.
    pub(crate) fn of_kinds(path: &str, reader: &str, writer: &str) -> Self {
        let reader = reader.into();
        let writer = writer.into();
        Self { path: path.into(), reader, writer, advice: "keep its kind" }
    }

    /// Describes it as the reader sees it. `location` says where the writer is.
    pub(crate) fn for_reader(&self, location: &str) -> String {
        let Self { path, reader, writer, advice } = self;
        format!("{path} is {reader} here and {writer} {location}; {advice}")
    }

    /// Describes it as the writer sees it. `location` says where the reader is.
    pub(crate) fn for_writer(&self, location: &str) -> String {
        let Self { path, reader, writer, advice } = self;
        format!("{path} is {writer} here and {reader} {location}; {advice}")
    }
}

/// A part of the writer's type that the reader cannot hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReadLimit {
    pub(crate) path: String,
    pub(crate) kind: ReadLimitKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadLimitKind {
    /// The reader ignores this field.
    Field,
    /// The reader fails on this variant, or takes its `#[serde(other)]`.
    Variant,
    /// The reader fails on a value that does not fit its narrower integer.
    Range,
    /// The reader fails if this parameter is set, since it would answer another request.
    Parameter,
    /// The reader fails on a value that needs JSON.
    Json,
    /// The reader fails on this method, whose types are incompatible.
    Changed,
}

impl fmt::Display for ReadLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.kind {
            ReadLimitKind::Field => "the field",
            ReadLimitKind::Variant => "the variant",
            ReadLimitKind::Range => "the range of",
            ReadLimitKind::Parameter => "the parameter",
            ReadLimitKind::Json => "JSON for",
            ReadLimitKind::Changed => "the other types of",
        };
        write!(f, "{what} {}", self.path)
    }
}

/// One value could not be converted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConvertError {
    /// The bytes are no value of the writer's type.
    #[error(transparent)]
    Malformed(#[from] DecodeError),
    #[error("the value needs {0}, which this version of the type lacks")]
    Exceeds(Box<ReadLimit>),
}

impl ConvertError {
    /// Names what the reader would need for the value.
    pub(crate) fn needs(&self) -> Box<str> {
        match self {
            Self::Exceeds(limit) => limit.to_string().into(),
            Self::Malformed(error) => format!("a value that is not converted ({error})").into(),
        }
    }
}

impl From<ConvertError> for DecodeError {
    fn from(error: ConvertError) -> Self {
        match error {
            ConvertError::Malformed(error) => error,
            exceeds => Self::Refused(exceeds.to_string().into()),
        }
    }
}
