//! The source of a node's storage key, which decides whether the node is confidential.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use tokio::time::timeout;

use super::{Error, NetworkBuilder};
use crate::{discovery::Roles, groups::Encryption, system::encryption::StorageKey};

/// The longest time that a program may take to fetch its storage key. After it, the start fails with
/// `Error::StorageKey`.
const FETCH_TIMEOUT: Duration = Duration::from_secs(120);

/// The time after which the log says so, since the node shows nothing else before it has its key.
const FETCH_PATIENCE: Duration = Duration::from_secs(10);

pub(crate) type FetchError = Box<dyn std::error::Error + Send + Sync>;

/// Fetches a storage key. It gets the builder of a temporary node in the same network.
pub(crate) type FetchKey =
    dyn Fn(NetworkBuilder) -> BoxFuture<'static, Result<StorageKey, FetchError>> + Send + Sync;

#[derive(Clone, derive_more::Debug, Default)]
pub(crate) enum KeySource {
    #[default]
    None,
    Given(StorageKey),
    /// The node is confidential.
    Fetched(#[debug(skip)] Arc<FetchKey>),
}

impl NetworkBuilder {
    pub(crate) fn with_key_source(self, key_source: KeySource) -> Self {
        Self { key_source, ..self }
    }

    /// Returns the node's encryption. A confidential node fetches its key only if it has a disk.
    pub(super) async fn encryption(&self) -> Result<Encryption, Error> {
        let has_simulated_disk = self.sim.as_ref().is_some_and(|sim| sim.disk().is_some());
        let key = match &self.key_source {
            KeySource::Given(key) => Some(key.clone()),
            KeySource::Fetched(fetch) if self.config.data_dir.is_some() || has_simulated_disk => {
                Some(wait_for_key(fetch(self.temporary_node())).await.map_err(Error::StorageKey)?)
            }
            KeySource::Fetched(_) | KeySource::None => None,
        };

        let is_confidential = matches!(self.key_source, KeySource::Fetched(_));
        Ok(Encryption { key, is_confidential, ..Encryption::default() })
    }

    /// Returns a node that finds the same peers, and has nothing else of this one: no disk, key, role or port.
    fn temporary_node(&self) -> Self {
        let mut builder = Self { sim: None, is_unsampled: true, ..self.clone() };
        let config = &mut builder.config;
        config.data_dir = None;
        config.storage = None;
        config.awaited_restores.clear();
        config.secret_key = None;
        config.roles = Roles::default();
        config.shutdown_delay = Duration::ZERO;

        config.advertise.clear();
        config.addresses =
            config.addresses.iter().map(|address| (address.ip(), 0).into()).collect();
        #[cfg(feature = "prometheus")]
        {
            config.prometheus_addr = None;
        }
        builder
    }
}

async fn wait_for_key(
    mut fetch: BoxFuture<'static, Result<StorageKey, FetchError>>,
) -> Result<StorageKey, FetchError> {
    if let Ok(fetched) = timeout(FETCH_PATIENCE, &mut fetch).await {
        return fetched;
    }

    tracing::warn!(
        "the node waits for its storage key; check that the key service runs, and allows this image"
    );
    let fetched = timeout(FETCH_TIMEOUT - FETCH_PATIENCE, fetch).await;
    fetched.unwrap_or_else(|_| Err(format!("it has taken over {FETCH_TIMEOUT:?}").into()))
}
