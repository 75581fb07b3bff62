//! The error and the validation that configuration builders share.

/// Defines the error type of a configuration builder.
///
/// Each subsystem needs a type of its own: `network::Error` has a `From` impl for each, which
/// selects the variant, and the error types of applications may have several too.
macro_rules! config_error {
    ($name:ident) => {
        /// An invalid configuration. Nothing was started.
        #[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
        #[non_exhaustive]
        pub enum $name {
            /// A field without a default was not set. At present every field has a default.
            #[error("{0} is not set")]
            UninitializedField(&'static str),
            /// A value is outside its range; the text says which, and what is allowed.
            #[error("{0}")]
            ValidationError(String),
        }
    };
}

pub(crate) use config_error;

/// Returns the text of the first rule that does not hold, as an error.
pub(crate) fn validate(rules: &[(bool, &str)]) -> Result<(), String> {
    match rules.iter().find(|(holds, _)| !holds) {
        Some((_, text)) => Err((*text).into()),
        None => Ok(()),
    }
}
