//! The events that the streams of one feed share. One task follows the outbox, and each stream has only a
//! position, so a slow stream delays no other.

use std::{collections::VecDeque, convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{
    sync::{Mutex, oneshot, watch},
    time::{sleep, timeout},
};

use crate::{
    groups::{
        Offset, OutboxError, OutboxHandle, StateMachineMessage, services::outbox::OutboxItem,
    },
    system::panics::{WITHHELD, guarded},
};

/// The size of the latest events that a feed keeps. A stream that is further behind reads from the group.
const RECENT_BYTES: usize = 8 * 1024 * 1024;
/// The size of the older events that it keeps, because many browsers resume from about one position.
const OLDER_BYTES: usize = 32 * 1024 * 1024;
/// The size from which a page of older events is cut short, so that many positions fit.
const PAGE_BYTES: usize = 256 * 1024;
/// The most reads of older events that are under way at once.
const OLDER_READS: usize = 8;
/// The most that a stream takes at once, and so holds while its browser is slow. A larger event goes alone.
const CHUNK_BYTES: usize = 16 * 1024;
/// The size that an event counts beside its text and its item.
const EVENT_OVERHEAD: usize = 128;
/// The time after which a read counts as failed, so that browsers try another node.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause after a failed read.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Returns the text of an item's event.
pub(super) type Render<T> = dyn Fn(Offset, &T) -> Result<Bytes, String> + Send + Sync;

pub(super) type NextEvents<T> = Result<Vec<Arc<CachedEvent<T>>>, Interruption>;

pub(super) struct CachedEvent<T> {
    pub(super) offset: Offset,
    /// `None` if it cannot be decoded.
    pub(super) item: Option<T>,
    /// `None` if the item cannot be decoded or rendered.
    pub(super) text: Option<Bytes>,
    size: usize,
}

/// The reason why a stream cannot go on from its position.
pub(super) enum Interruption {
    /// The next item is trimmed, or a restore has undone the position.
    Gap,
    Failed(OutboxError),
}

impl From<OutboxError> for Interruption {
    fn from(error: OutboxError) -> Self {
        Self::Failed(error)
    }
}

/// All events in a range of offsets.
struct EventPage<T> {
    after: Offset,
    events: VecDeque<Arc<CachedEvent<T>>>,
    size: usize,
}

impl<T> EventPage<T> {
    const fn new(after: Offset) -> Self {
        Self { after, events: VecDeque::new(), size: 0 }
    }

    fn end(&self) -> Offset {
        self.events.back().map_or(self.after, |event| event.offset)
    }

    fn push(&mut self, event: Arc<CachedEvent<T>>) {
        self.size += event.size;
        self.events.push_back(event);
    }

    fn shrink(&mut self) {
        while self.size > RECENT_BYTES
            && let Some(oldest) = self.events.pop_front()
        {
            self.size -= oldest.size;
            self.after = oldest.offset;
        }
    }

    /// Returns the next events, or `None` if the page lacks them.
    fn chunk(&self, position: Offset) -> Option<Vec<Arc<CachedEvent<T>>>> {
        if !(self.after..self.end()).contains(&position) {
            return None;
        }

        let first = self.events.partition_point(|event| event.offset <= position);
        let mut size = 0;
        let fits = |event: &&Arc<CachedEvent<T>>| {
            size += event.size;
            size <= CHUNK_BYTES.max(event.size)
        };
        Some(self.events.range(first..).take_while(fits).cloned().collect())
    }
}

struct CachedPages<T> {
    /// `None` until the group has responded.
    recent: Option<Result<EventPage<T>, OutboxError>>,
    older: VecDeque<EventPage<T>>,
    /// The outbox is known to lack the items up to this one.
    trimmed: Offset,
}

impl<T> CachedPages<T> {
    const fn new(recent: Option<Result<EventPage<T>, OutboxError>>) -> Self {
        Self { recent, older: VecDeque::new(), trimmed: Offset::START }
    }

    fn add_older(&mut self, page: EventPage<T>) {
        let mut size = 0;
        self.older.retain(|kept| {
            size += kept.size.max(PAGE_BYTES);
            size < OLDER_BYTES
        });
        self.older.push_front(page);
    }

    fn chunk(&self, position: Offset) -> Option<Vec<Arc<CachedEvent<T>>>> {
        self.recent.iter().flatten().chain(&self.older).find_map(|page| page.chunk(position))
    }
}

pub(super) struct EventCache<T> {
    pub(super) outbox: OutboxHandle<T>,
    render: Box<Render<T>>,
    pages: watch::Sender<CachedPages<T>>,
    /// Streams at one position take the same lock, and so share one read of older events.
    reading: [Mutex<()>; OLDER_READS],
}

impl<T: StateMachineMessage> EventCache<T> {
    pub(super) fn new(outbox: OutboxHandle<T>, render: Box<Render<T>>) -> Self {
        let pages = watch::Sender::new(CachedPages::new(None));
        Self { outbox, render, pages, reading: Default::default() }
    }

    /// Keeps the recent events current, for ever.
    pub(super) async fn run(self: Arc<Self>) {
        loop {
            if let Err(Interruption::Failed(error)) = self.follow().await {
                self.restart(Err(error));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    fn restart(&self, recent: Result<EventPage<T>, OutboxError>) {
        self.pages.send_replace(CachedPages::new(Some(recent)));
    }

    async fn follow(&self) -> Result<Infallible, Interruption> {
        let mut position = self.outbox.end().await?;
        self.restart(Ok(EventPage::new(position)));

        loop {
            let page = self.read(position, usize::MAX).await?;
            position = page.end();
            self.pages.send_if_modified(|pages| {
                let Some(Ok(recent)) = &mut pages.recent else { return false };
                for event in &page.events {
                    recent.push(event.clone());
                }
                recent.shrink();
                !page.events.is_empty()
            });
        }
    }

    /// Waits for the events after a position.
    pub(super) async fn next(self: Arc<Self>, position: Offset) -> NextEvents<T> {
        let mut changes = self.pages.subscribe();
        let mut last_end = None;
        loop {
            let (chunk, end) = {
                let pages = changes.borrow_and_update();
                let end = match &pages.recent {
                    Some(Ok(recent)) => Some(recent.end()),
                    Some(Err(error)) => return Err(Interruption::Failed(error.clone())),
                    None => None,
                };
                (pages.chunk(position), end)
            };

            match (chunk, end) {
                (Some(chunk), _) => {
                    return check_sequence(position, chunk[0].offset).map(|()| chunk);
                }
                (None, Some(end)) if position < end => {
                    self.clone().read_older_in_task(position).await?;
                    continue;
                }
                // While the cache advances, the first check holds.
                (None, Some(end)) if position > end && last_end.is_none_or(|last| end <= last) => {
                    self.check_exists(position).await?
                }
                (None, _) => {}
            }

            last_end = end;
            // This value holds the sender.
            let _ = changes.changed().await;
        }
    }

    /// A stream whose socket is full is not polled, and would keep the lock from the others.
    async fn read_older_in_task(self: Arc<Self>, position: Offset) -> Result<(), Interruption> {
        let (mut sender, outcome) = oneshot::channel();
        let tasks = self.outbox.core().tasks().clone();
        tasks.spawn("web.catch_up", async move {
            tokio::select! {
                read = self.read_older(position) => drop(sender.send(read)),
                () = sender.closed() => {}
            }
        });
        outcome.await.or(Err(OutboxError::GroupTerminated))?
    }

    async fn read_older(&self, position: Offset) -> Result<(), Interruption> {
        let _reading =
            self.reading[(position.sequence() % OLDER_READS as u64) as usize].lock().await;
        if position < self.pages.borrow().trimmed {
            return Err(Interruption::Gap);
        }

        if self.pages.borrow().chunk(position).is_none() {
            let page = self.read(position, PAGE_BYTES).await?;
            self.update_quietly(|pages| pages.add_older(page));
        }
        Ok(())
    }

    /// Changes the pages without waking the streams that wait for new events.
    fn update_quietly(&self, update: impl FnOnce(&mut CachedPages<T>)) {
        self.pages.send_if_modified(|pages| {
            update(pages);
            false
        });
    }

    /// Waits a while for items, and returns an empty page if none comes.
    async fn read(&self, position: Offset, max_bytes: usize) -> Result<EventPage<T>, Interruption> {
        let batch = timeout(READ_TIMEOUT, self.outbox.read_after(position));
        let batch = batch.await.map_err(|_| self.outbox.read_timeout())??;
        match batch.items.first() {
            _ if batch.lost > 0 => {
                self.update_quietly(|pages| pages.trimmed = batch.after);
                return Err(Interruption::Gap);
            }
            Some((first, _)) => check_sequence(position, *first)?,
            // If the group is only slow, the next read checks again.
            None => {
                if let Err(Interruption::Gap) = self.check_exists(position).await {
                    return Err(Interruption::Gap);
                }
            }
        }

        let mut page = EventPage::new(position);
        let mut failure = None;
        for (offset, item) in batch.items {
            let text = item
                .as_ref()
                .map_err(String::clone)
                .and_then(|item| guarded(|| (self.render)(offset, item))?);
            let text = match text {
                Ok(text) => Some(text),
                Err(reason) => {
                    failure = Some((offset, reason));
                    None
                }
            };

            let size =
                item.as_ref().map_or(0, T::encoded_len) + text.as_ref().map_or(0, Bytes::len);
            page.push(Arc::new(CachedEvent {
                offset,
                item: item.ok(),
                text,
                size: size + EVENT_OVERHEAD,
            }));
            if page.size >= max_bytes {
                break;
            }
        }

        if let Some((offset, reason)) = failure {
            let config = self.outbox.core().config();
            let name = &config.title.name;
            let reason = if config.zone.is_some() { WITHHELD } else { &reason };
            tracing::warn!(%offset, reason, "an item of {name} cannot be sent as an event; browsers get a `reset`. \
                Upgrade this program if it cannot decode the item, or else fix the closure of \
                `with_view`");
        }
        Ok(page)
    }

    /// Fails if the position is beyond the outbox's end, as it is after a restore.
    async fn check_exists(&self, position: Offset) -> Result<(), Interruption> {
        if position <= self.outbox.end().await? { Ok(()) } else { Err(Interruption::Gap) }
    }
}

/// Fails unless `next` directly follows `position`. After a restore, a later offset has a lower number.
fn check_sequence(position: Offset, next: Offset) -> Result<(), Interruption> {
    let is_next = position.sequence().checked_add(1) == Some(next.sequence());
    if is_next { Ok(()) } else { Err(Interruption::Gap) }
}
