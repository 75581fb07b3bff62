//! Network-wide defaults for calls.

use std::time::Duration;

use crate::util::config::config_error;

/// Defaults for calls, which a caller's builder can override. Made by [`Config::builder`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// The timeout of a call. Default 30 s. After it the call fails with
    /// [`CallError::Timeout`](super::CallError::Timeout), or with the reason why no handler was
    /// called.
    pub call_timeout: Duration,
}

impl Config {
    /// Starts from the defaults.
    pub fn builder() -> ConfigBuilder {
        ConfigBuilder::default()
    }
}

impl Default for Config {
    fn default() -> Self {
        Self { call_timeout: Duration::from_secs(30) }
    }
}

/// Changes the defaults of a [`Config`].
///
/// ```
/// use std::time::Duration;
///
/// use mosaik::functions::Config;
///
/// let config = Config::builder().with_call_timeout(Duration::from_secs(5)).build().unwrap();
/// assert_eq!(config.call_timeout.as_secs(), 5);
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ConfigBuilder(Config);

config_error!(ConfigBuilderError);

impl ConfigBuilder {
    /// Sets the default timeout of a call.
    pub const fn with_call_timeout(mut self, timeout: Duration) -> Self {
        self.0.call_timeout = timeout;
        self
    }

    /// Checks the configuration.
    ///
    /// # Errors
    /// [`ConfigBuilderError::ValidationError`] if calls have no time at all.
    pub fn build(self) -> Result<Config, ConfigBuilderError> {
        if self.0.call_timeout.is_zero() {
            let why = "call_timeout is zero: no call could be answered".to_owned();
            return Err(ConfigBuilderError::ValidationError(why));
        }
        Ok(self.0)
    }
}
