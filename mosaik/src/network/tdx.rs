//! The published interface to Intel TDX, which blocks its thread.

use super::{
    Network,
    tee::{Tee, TeeError},
};
use crate::{
    discovery::credential::{Expiration, Ticket},
    tickets::tee::{
        Platform,
        tdx::{Measurement, Measurements, NetworkTdxError, Quote},
    },
};

mod sealed {
    pub trait OnlyNetwork {}
    impl OnlyNetwork for crate::network::Network {}
}

/// Adds [`tdx`](Self::tdx) to a [`Network`]. New programs use [`Network::tee`], which does not block and
/// knows all platforms.
pub trait NetworkTdxExt: sealed::OnlyNetwork {
    /// Quotes and tickets of this machine, if it is a trust domain.
    fn tdx(&self) -> NetworkTdxOps<'_>;
}

impl NetworkTdxExt for Network {
    fn tdx(&self) -> NetworkTdxOps<'_> {
        NetworkTdxOps(&self.tee)
    }
}

/// Issues quotes and tickets of a trust domain. All but [`available`](Self::available) block for as long as the
/// hardware takes, up to some seconds. They have no timeout, since a call into the kernel cannot be cancelled.
///
/// A node whose key was supplied or is stored issues tickets only as [`Tee::attest_stored_key`] says.
#[derive(Clone, Copy, derive_more::Debug)]
#[debug("NetworkTdxOps {{ .. }}")]
pub struct NetworkTdxOps<'n>(&'n Tee);

macro_rules! registers {
    ($($name:ident $what:literal)*) => {$(
        #[doc = concat!("The ", $what, " of this machine.")]
        ///
        /// # Errors
        /// [`NetworkTdxError`] if it makes no quote.
        pub fn $name(&self) -> Result<Measurement, NetworkTdxError> {
            Ok(self.measurements()?.$name())
        }
    )*};
}

impl NetworkTdxOps<'_> {
    /// Returns true if this machine is a trust domain whose kernel makes quotes.
    #[must_use]
    pub fn available(&self) -> bool {
        self.tee().is_ok()
    }

    fn tee(&self) -> Result<&Tee, NetworkTdxError> {
        match self.0.source().platform()? {
            Platform::Tdx => Ok(self.0),
            _ => Err(NetworkTdxError::TdxUnsupported),
        }
    }

    /// Makes a ticket for this node, which is good for 24 hours.
    ///
    /// # Errors
    /// [`NetworkTdxError`] if the machine makes no quote.
    pub fn ticket(&self) -> Result<Ticket, NetworkTdxError> {
        Ok(self.tee()?.issue()?.ticket)
    }

    /// Makes a ticket for this node.
    ///
    /// # Errors
    /// [`NetworkTdxError`] if the machine makes no quote, or the date has come already.
    pub fn ticket_with_expiration(&self, until: Expiration) -> Result<Ticket, NetworkTdxError> {
        Ok(self.tee()?.issue_until(until)?.ticket)
    }

    /// Makes a ticket and shows it to the others; it is renewed before it expires.
    ///
    /// # Errors
    /// [`NetworkTdxError`] if the machine makes no quote, or the node's tickets would be too large.
    pub fn install_own_ticket(&self) -> Result<(), NetworkTdxError> {
        Ok(self.0.install(self.tee()?.issue()?)?)
    }

    /// Returns the measurements of this machine.
    ///
    /// # Errors
    /// [`NetworkTdxError`] if it makes no quote.
    pub fn measurements(&self) -> Result<Measurements, NetworkTdxError> {
        let evidence = self.tee()?.source().evidence(&[0; 64])?;
        Ok(Quote::of_evidence(&evidence)?.measurements())
    }

    registers! {
        mrtd "hash of what the host loaded (`MRTD`)"
        rtmr0 "first register (`RTMR0`)"
        rtmr1 "second register (`RTMR1`)"
        rtmr2 "third register (`RTMR2`)"
        rtmr3 "fourth register (`RTMR3`)"
    }
}

impl From<TeeError> for NetworkTdxError {
    fn from(error: TeeError) -> Self {
        match error {
            TeeError::Evidence(error) => error.into(),
            TeeError::Expired => Self::ExpirationInThePast,
            TeeError::StoredKey | TeeError::Announcement(_) | TeeError::NetworkGone => {
                Self::TicketError(error.to_string())
            }
        }
    }
}
