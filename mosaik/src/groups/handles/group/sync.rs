//! Futures that may be shared between threads.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use futures::future::BoxFuture;

use crate::util::sync::Mutex;

/// Makes any `Send` future `Sync`. Polling needs a mutable reference, so the lock is never taken.
#[derive(derive_more::Debug)]
#[debug("SyncFuture {{ .. }}")]
pub(crate) struct SyncFuture<T>(Mutex<BoxFuture<'static, T>>);

impl<T> SyncFuture<T> {
    pub(crate) fn new(future: impl Future<Output = T> + Send + 'static) -> Self {
        Self(Mutex::new(Box::pin(future)))
    }
}

impl<T> Future for SyncFuture<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let future = self.get_mut().0.get_mut();
        future.as_mut().poll(cx)
    }
}
