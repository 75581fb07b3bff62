//! A stream of values derived from a changing state.

use std::{
    future::ready,
    pin::Pin,
    task::{Context, Poll},
};

use futures::{Stream, StreamExt, stream};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// A stream that yields a closure's result for the current state, and again whenever it changes.
///
/// The closure runs when the stream is polled, so a slow reader gets the newest value, never a
/// stale one, and delays no writer. The stream ends with the state's last handle on this node, or
/// with the network.
#[derive(derive_more::Debug)]
#[debug("Watching {{ .. }}")]
#[must_use = "streams do nothing unless polled"]
pub struct Watching<T>(Pin<Box<dyn Stream<Item = T> + Send>>);

impl<T: Clone + PartialEq + Send + 'static> Watching<T> {
    /// Creates the stream. `changes` must yield after each change of the state becomes visible.
    pub(crate) fn new(
        read: impl Fn() -> T + Send + 'static,
        changes: impl Stream<Item = ()> + Send + 'static,
        ended: CancellationToken,
    ) -> Self {
        let changes = changes.take_until(ended.cancelled_owned());
        let mut last = None;
        let values = stream::once(ready(())).chain(changes).filter_map(move |()| {
            let value = read();
            let is_new = last.as_ref() != Some(&value);
            if is_new {
                last = Some(value.clone());
            }
            ready(is_new.then_some(value))
        });
        Self(Box::pin(values))
    }

    /// Leaves out the first values, for as long as they meet a condition.
    pub(crate) fn without_first(self, is_skipped: fn(&T) -> bool) -> Self {
        Self(Box::pin(self.0.skip_while(move |value| ready(is_skipped(value)))))
    }
}

/// Returns a stream that yields after each future change. Several changes may be coalesced.
pub(crate) fn changes<V: Send + Sync + 'static>(
    watched: watch::Receiver<V>,
) -> impl Stream<Item = ()> + Send + 'static {
    stream::unfold(watched, |mut watched| async {
        watched.changed().await.ok().map(|()| ((), watched))
    })
}

impl<T> Stream for Watching<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.as_mut().poll_next(cx)
    }
}

/// Reads a channel without the right to write it. Unlike a receiver, it costs nothing to create.
pub(crate) struct WatchReader<'a, T>(&'a watch::Sender<T>);

impl<'a, T> WatchReader<'a, T> {
    pub(crate) fn new(channel: &'a watch::Sender<T>) -> Self {
        Self(channel)
    }

    pub(crate) fn borrow(self) -> watch::Ref<'a, T> {
        self.0.borrow()
    }

    pub(crate) fn subscribe(self) -> watch::Receiver<T> {
        self.0.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn slow_reader_gets_the_newest_value_once() {
        let (state, watched) = watch::channel(1);
        let read = watched.clone();
        let ended = CancellationToken::new();
        let mut parity = Watching::new(move || *read.borrow() % 2, changes(watched), ended.clone());
        let mut next = || parity.next().now_or_never();
        assert_eq!(next(), Some(Some(1)));
        assert_eq!(next(), None);
        for value in [2, 3, 5] {
            state.send_replace(value);
        }
        assert_eq!(next(), None, "it is odd as before");
        state.send_replace(8);
        assert_eq!(next(), Some(Some(0)));
        ended.cancel();
        assert_eq!(next(), Some(None));
    }
}
