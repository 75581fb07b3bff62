//! Changes of a collection as a stream.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures::Stream;
use tokio::sync::watch;
use tokio_util::sync::ReusableBoxFuture;

use crate::{
    collections::{
        store::{CollectionKind, Listener, Port, Store},
        types::version::Version,
    },
    groups::Index,
};

/// A change and the version it belongs to. One write can make several changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change<T> {
    /// The version of the write. Local reads at this version or later include the change.
    pub version: Version,
    /// The change itself.
    pub change: T,
}

/// The listener has missed changes. Either it fell too far behind (4,096 changes or 4 MiB are
/// buffered), or this node's whole state was replaced, by a snapshot from another member, by the
/// state of a rival group that won, or by a rebuild after a panic.
///
/// The stream continues with the changes after this version; reads
/// already include the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("changes before version {version} were missed")]
#[non_exhaustive]
pub struct Lagged {
    /// The version after which the stream resumes.
    pub version: Version,
}

/// Converts the internal events of a collection kind into the changes that listeners receive.
pub trait ChangeSource: CollectionKind {
    /// The change type that listeners receive.
    type Change: Send + 'static;

    /// Converts an event into a change.
    fn to_change(event: Self::Event) -> Self::Change;
}

/// A stream of a collection's changes, in commit order. A slow listener blocks nothing: it misses
/// changes and receives [`Lagged`].
///
/// To read the current contents and then every later change, take a snapshot with `iter()` and call
/// `changes_since(iter.version())`.
///
/// ```no_run
/// use mosaik::futures::StreamExt;
///
/// # async fn example(scores: mosaik::collections::Map<String, u64>) -> anyhow::Result<()> {
/// let mut changes = scores.changes();
/// while let Some(next) = changes.next().await {
///     match next {
///         Ok(change) => println!("{}: {:?}", change.version, change.change),
///         Err(_lagged) => println!("missed some; there are {} scores", scores.len()),
///     }
/// }
/// # Ok(()) }
/// ```
#[derive(derive_more::Debug)]
#[must_use = "streams do nothing unless polled"]
pub struct Changes<K: ChangeSource> {
    #[debug("{:?}", listener.port())]
    listener: Listener<K>,
    #[debug(skip)]
    waiting: VersionWait,
}

impl<K: ChangeSource> Changes<K> {
    pub(crate) fn new(port: Port<K>, version: Version) -> Self {
        let waiting = VersionWait::new(port.store());
        Self { listener: Listener::after(port, version), waiting }
    }
}

/// Waits for the next version of a store.
struct VersionWait(ReusableBoxFuture<'static, (bool, watch::Receiver<Index>)>);

impl VersionWait {
    fn new(store: &Store) -> Self {
        let ended = store.core().tasks().token().clone();
        let watched = store.published().watch();
        Self(ReusableBoxFuture::new(next_version(watched, ended)))
    }

    /// Yields false once no more versions can come.
    fn poll_changed(&mut self, store: &Store, cx: &mut Context<'_>) -> Poll<bool> {
        let (changed, watched) = ready!(self.0.poll(cx));
        let ended = store.core().tasks().token().clone();
        self.0.set(next_version(watched, ended));
        Poll::Ready(changed)
    }
}

async fn next_version(
    mut watched: watch::Receiver<Index>,
    ended: tokio_util::sync::CancellationToken,
) -> (bool, watch::Receiver<Index>) {
    let changed = tokio::select! {
        changed = watched.changed() => changed.is_ok(),
        () = ended.cancelled() => false,
    };
    (changed, watched)
}

impl<K: ChangeSource> Stream for Changes<K> {
    type Item = Result<Change<K::Change>, Lagged>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            match self.listener.next() {
                Some(Ok((version, event))) => {
                    let change = K::to_change(event);
                    return Poll::Ready(Some(Ok(Change { version: Version(version), change })));
                }
                Some(Err(version)) => return Poll::Ready(Some(Err(Lagged { version }))),
                None => {}
            }

            let Self { listener, waiting } = &mut *self;
            if !ready!(waiting.poll_changed(listener.port().store(), cx)) {
                return Poll::Ready(None);
            }
        }
    }
}
