//! Network-wide defaults for streams.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use backon::{Backoff, BackoffBuilder};

use crate::{
    system::random::Random,
    util::{self, config::config_error},
};

/// Makes the pauses between one consumer's attempts to reach one producer, anew after each success.
pub type BackoffFactory = Arc<dyn Fn() -> Box<dyn Backoff> + Send + Sync>;

/// The longest pause between two attempts. It caps every backoff, and applies after one has ended.
pub(super) const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// The first pause of the default backoff.
const FIRST_PAUSE: Duration = Duration::from_millis(100);

/// Defaults for streams, which their builders can override. Made by [`Config::builder`].
#[derive(Clone, Default, derive_more::Debug)]
#[non_exhaustive]
pub struct Config {
    /// The pauses between a consumer's attempts to reach a producer that is in the catalog.
    ///
    /// Default `None`: exponential from 100 ms to 30 s, each varied at random by up to a half. A
    /// consumer never gives up: a backoff that ends goes on with 30 s, which is also the longest.
    #[debug("{:?}", if backoff.is_some() { "set" } else { "default" })]
    pub backoff: Option<BackoffFactory>,
}

impl Config {
    /// Starts from the defaults.
    pub fn builder() -> ConfigBuilder {
        ConfigBuilder::default()
    }
}

/// Changes the defaults of a [`Config`].
///
/// ```
/// use mosaik::streams::{Config, backoff::ConstantBuilder};
///
/// let config = Config::builder().with_backoff(ConstantBuilder::default()).build().unwrap();
/// assert!(config.backoff.is_some());
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ConfigBuilder(Config);

config_error!(ConfigBuilderError);

impl ConfigBuilder {
    /// Sets the pauses between a consumer's attempts to reach a producer.
    pub fn with_backoff<B>(mut self, backoff: B) -> Self
    where
        B: BackoffBuilder + Clone + 'static,
    {
        self.0.backoff = Some(factory(backoff));
        self
    }

    /// Checks the configuration.
    ///
    /// # Errors
    /// None at present.
    pub fn build(self) -> Result<Config, ConfigBuilderError> {
        Ok(self.0)
    }
}

pub(super) fn factory<B: BackoffBuilder + Clone + 'static>(backoff: B) -> BackoffFactory {
    Arc::new(move || Box::new(backoff.clone().build()))
}

/// The pauses of one subscription.
#[derive(derive_more::Debug)]
pub(super) struct Pauses {
    #[debug(skip)]
    factory: Option<BackoffFactory>,
    #[debug(skip)]
    random: Random,
    #[debug(skip)]
    current: Option<Box<dyn Backoff>>,
    default: util::backoff::Backoff,
}

impl Pauses {
    pub(super) fn new(factory: Option<BackoffFactory>, random: Random) -> Self {
        let default = util::backoff::Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        Self { factory, random, current: None, default }
    }

    /// The pause before the next attempt.
    pub(super) fn next(&mut self) -> Duration {
        let pause = match &self.factory {
            Some(factory) => {
                let current = &mut self.current;
                let next = || current.get_or_insert_with(|| factory()).next();
                let next = catch_unwind(AssertUnwindSafe(next)).unwrap_or_else(|_| {
                    tracing::error!(
                        "a consumer's backoff panicked; pausing for 30 s; fix the backoff"
                    );
                    None
                });
                next.unwrap_or(LONGEST_PAUSE)
            }
            None => self.random.jittered(self.default.pause(), 0.5),
        };
        pause.min(LONGEST_PAUSE)
    }

    /// Restarts the backoff after a successful attempt.
    pub(super) fn reset(&mut self) {
        self.current = None;
        self.default.reset();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_half_a_minute_and_start_over_after_a_success() {
        let mut pauses = Pauses::new(None, Random::from_seed(1));
        let first = pauses.next();
        assert!(first >= FIRST_PAUSE / 2 && first <= FIRST_PAUSE * 3 / 2);
        let last = (0..20).map(|_| pauses.next()).last().unwrap();
        assert!(last >= LONGEST_PAUSE / 2 && last <= LONGEST_PAUSE);
        pauses.reset();
        assert!(pauses.next() <= FIRST_PAUSE * 3 / 2);
    }

    #[test]
    fn a_backoff_that_ends_goes_on_with_the_longest_pause() {
        let one = backon::ConstantBuilder::new().with_delay(FIRST_PAUSE).with_max_times(1);
        let mut pauses = Pauses::new(Some(factory(one)), Random::from_seed(1));
        assert_eq!(pauses.next(), FIRST_PAUSE);
        assert_eq!(pauses.next(), LONGEST_PAUSE);
        pauses.reset();
        assert_eq!(pauses.next(), FIRST_PAUSE);
    }

    #[test]
    fn panicking_backoff_stops_retries() {
        let panics: BackoffFactory = Arc::new(|| panic!("on purpose"));
        let mut pauses = Pauses::new(Some(panics), Random::from_seed(1));
        assert_eq!([pauses.next(), pauses.next()], [LONGEST_PAUSE; 2]);
    }
}
