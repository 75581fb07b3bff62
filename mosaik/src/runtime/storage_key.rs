//! The valid functions for `storage_key` in `#[mosaik::main]`.

use futures::{FutureExt, future::BoxFuture};

use crate::{
    Network,
    network::{FetchError, NetworkBuilder, StorageKey},
};

/// The function that fetches a storage key. `Parameters` keeps the implementations apart.
#[diagnostic::on_unimplemented(
    message = "this cannot be the `storage_key` of a `#[mosaik::main]`",
    label = "expected an `async fn` that returns a `Result` with the key",
    note = "write `async fn fetch_key() -> anyhow::Result<StorageKey>`; it may take a `Network`"
)]
pub trait KeyFunction<Parameters>: Copy + Send + Sync + 'static {
    /// Calls the function. If it takes a node, that runs meanwhile.
    fn fetch(self, node: NetworkBuilder) -> BoxFuture<'static, Result<StorageKey, FetchError>>;
}

#[diagnostic::do_not_recommend]
impl<F, Fut, K, E> KeyFunction<()> for F
where
    F: Fn() -> Fut + Copy + Send + Sync + 'static,
    Fut: Future<Output = Result<K, E>> + Send + 'static,
    K: Into<StorageKey>,
    E: Into<FetchError>,
{
    fn fetch(self, _: NetworkBuilder) -> BoxFuture<'static, Result<StorageKey, FetchError>> {
        self().map(|key| key.map(Into::into).map_err(Into::into)).boxed()
    }
}

#[diagnostic::do_not_recommend]
impl<F, Fut, K, E> KeyFunction<(Network,)> for F
where
    F: Fn(Network) -> Fut + Copy + Send + Sync + 'static,
    Fut: Future<Output = Result<K, E>> + Send + 'static,
    K: Into<StorageKey>,
    E: Into<FetchError>,
{
    fn fetch(self, node: NetworkBuilder) -> BoxFuture<'static, Result<StorageKey, FetchError>> {
        Box::pin(async move {
            let node = node.build().await?;
            let key = self(node.clone()).await.map(Into::into).map_err(Into::into);
            node.shutdown().await;
            key
        })
    }
}
