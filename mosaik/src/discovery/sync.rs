//! Catalog sync: two nodes compare summaries, then send only the differences.
//!
//! The sides alternate in rounds, so that neither blocks on the other's full buffers. The initiator
//! sends its summary. The acceptor sends the updates that the initiator lacks and requests those
//! that it lacks itself. The initiator sends these. The acceptor sends its last `End` only after
//! merging, so both then hold each other's records.
//!
//! Large catalogs are first compared by parts: the initiator sends a digest of each part, the
//! acceptor names the parts that differ, and only those are summarised. If none differs, the sync
//! ends.

use std::{collections::HashSet, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{
    catalog::{
        CatalogDigests, CatalogMergeOutcome, CatalogParts, Summary, SyncItem, Want, exchange,
    },
    entry::RawPeerId,
    refusal::Refusal,
    shared::DiscoveryState,
    worker::CatalogSyncLimiter,
};
use crate::{
    id::PeerId,
    schema,
    transport::{
        CloseReason, Link, MessageError, MessageReader, MessageWriter, OpenError, RecvStream,
        SendStream, StreamKind, decode_message,
    },
};

/// The size of a page, in bytes. Further updates go into the next page. A single record may be
/// larger.
const PAGE_BYTES: usize = 32 * 1024;
/// The largest message: a record of the largest size with its attachments. A larger one aborts the
/// sync and counts as a refusal.
const MAX_MESSAGE_BYTES: usize = 320 * 1024;
/// The most summaries or requests in one page.
const PAGE_ITEMS: usize = 256;
/// The most peers for which a catalog is summarised whole. A larger one is compared by parts.
const MAX_SMALL: usize = 32;
/// The most summaries, requests and updates in one round. More abort the sync and count as a
/// refusal.
const MAX_ITEMS: usize = 60_000;
/// The most new records from one sync that are gossiped. The rest spread by syncs.
pub(super) const MAX_LEARNED: usize = 64;
/// The timeout of a sync. After it, the sync is aborted and retried later.
const MAX_TIME: Duration = Duration::from_secs(60);
/// The time that an initiator may leave a response unread or stay silent; it may have thousands of
/// records to verify. A longer stall aborts the sync and counts as a refusal.
const MAX_STALL: Duration = Duration::from_secs(15);

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Page {
    Summary(Vec<Summary>),
    /// Updates, each encoded separately so that later versions can add fields and kinds.
    Items(Vec<Bytes>),
    Wants(Vec<Want>),
    /// The end of a round.
    End,
    /// The [`CatalogDigests`] of a catalog.
    Digests(Bytes),
    /// The parts whose digests differ. If there are none and no heartbeat is overdue, the sync
    /// ends.
    Differing(CatalogParts),
}

/// The reason why a sync failed. Updates received before the failure are merged.
#[derive(Debug, thiserror::Error)]
pub(super) enum SyncError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Message(#[from] MessageError),
    #[error("the peer sent a sync message out of order")]
    OutOfTurn,
    #[error("the peer sent more than a catalog holds, or asked for more than it was offered")]
    TooMuch,
    #[error("the peer sent two summaries of the same peer")]
    Repeated,
    #[error("the peer sent an update with an invalid signature")]
    Forged,
    #[error("the exchange took too long")]
    TimedOut,
}

impl SyncError {
    /// Returns the refusal to count, if the peer is at fault and it is not counted yet.
    pub(super) fn refusal(&self) -> Option<Refusal> {
        match self {
            Self::Open(_) | Self::Forged => None,
            Self::Message(error) => Refusal::of_message(error),
            Self::OutOfTurn | Self::Repeated => Some(Refusal::Malformed),
            Self::TooMuch => Some(Refusal::Flooded),
            Self::TimedOut => Some(Refusal::TimedOut),
        }
    }
}

/// The peers whose new records a sync delivered, to be gossiped. If the list reaches
/// [`MAX_LEARNED`], the node also syncs with its neighbours.
pub(super) type LearnedPeers = Vec<PeerId>;

/// Exchanges catalogs with a peer; when it returns, both sides have what both had.
pub(super) async fn initiate(
    shared: &DiscoveryState,
    link: &Link,
) -> Result<LearnedPeers, SyncError> {
    let exchange = async {
        let (send, recv) = link.open(StreamKind::Sync).await?;
        let mut exchange = CatalogSync::new(shared, link.peer(), send, recv, MAX_TIME, None);
        exchange.initiate().await?;
        Ok(exchange.end())
    };
    let outcome = timeout(MAX_TIME, exchange).await.unwrap_or(Err(SyncError::TimedOut));
    count(shared, &outcome);
    outcome
}

/// Answers a sync that a peer began.
pub(super) async fn accept(
    shared: &DiscoveryState,
    limiter: &CatalogSyncLimiter,
    link: &Link,
    send: SendStream,
    recv: RecvStream,
) -> Result<LearnedPeers, SyncError> {
    let mut exchange = CatalogSync::new(shared, link.peer(), send, recv, MAX_STALL, Some(limiter));
    let outcome = timeout(MAX_TIME, exchange.accept()).await.unwrap_or(Err(SyncError::TimedOut));
    count(shared, &outcome);
    if outcome.is_err() {
        exchange.writer.reset(CloseReason::ProtocolViolation);
    }
    outcome.map(|()| exchange.end())
}

fn count<T>(shared: &DiscoveryState, outcome: &Result<T, SyncError>) {
    if let Some(refusal) = outcome.as_ref().err().and_then(SyncError::refusal) {
        shared.refusals().count(refusal);
    }
}

struct CatalogSync<'a> {
    shared: &'a DiscoveryState,
    peer: PeerId,
    writer: MessageWriter,
    reader: MessageReader,
    /// The timeout for each step of the peer.
    patience: Duration,
    /// Throttles merging across incoming syncs. `None` if this node is the initiator.
    limiter: Option<&'a CatalogSyncLimiter>,
    learned: LearnedPeers,
}

/// The data received in one round, except updates, which are merged on arrival.
#[derive(Default)]
struct CatalogSyncRound {
    summary: Vec<Summary>,
    /// The peers in `summary`.
    seen: HashSet<RawPeerId>,
    wants: Vec<Want>,
    digests: Option<CatalogDigests>,
    differing: Option<CatalogParts>,
    items: usize,
}

impl CatalogSyncRound {
    fn check(&self) -> Result<(), SyncError> {
        let all = self.summary.len() + self.wants.len() + self.items;
        if all > MAX_ITEMS { Err(SyncError::TooMuch) } else { Ok(()) }
    }

    /// Adds a page of summaries. A repeated peer aborts the sync.
    fn take_summary(&mut self, page: Vec<Summary>) -> Result<(), SyncError> {
        if !page.iter().all(|summary| self.seen.insert(summary.peer)) {
            return Err(SyncError::Repeated);
        }
        self.summary.extend(page);
        Ok(())
    }
}

impl<'a> CatalogSync<'a> {
    fn new(
        shared: &'a DiscoveryState,
        peer: PeerId,
        send: SendStream,
        recv: RecvStream,
        patience: Duration,
        limiter: Option<&'a CatalogSyncLimiter>,
    ) -> Self {
        Self {
            shared,
            peer,
            writer: MessageWriter::new(send),
            reader: MessageReader::new(recv, MAX_MESSAGE_BYTES),
            patience,
            limiter,
            learned: Vec::new(),
        }
    }

    async fn initiate(&mut self) -> Result<(), SyncError> {
        // Refresh this node's heartbeat, which is part of the summary.
        self.shared.local();

        let summary = if self.shared.catalog().signed_peers_count() > MAX_SMALL {
            let digests = self.shared.read(exchange::digests);
            self.send_page(&Page::Digests(digests.to_bytes())).await?;
            self.end_round().await?;
            let parts = self.receive().await?.differing.ok_or(SyncError::OutOfTurn)?;

            let now = self.shared.now();
            let summary = self.shared.read(|state| exchange::summaries_of_parts(state, parts, now));
            if parts.is_empty() && summary.is_empty() {
                self.writer.finish();
                return Ok(());
            }
            summary
        } else {
            self.shared.read(exchange::summaries)
        };

        let offered = summary.len();
        for page in summary.chunks(PAGE_ITEMS) {
            self.send_page(&Page::Summary(page.to_vec())).await?;
        }
        drop(summary);
        self.end_round().await?;

        let round = self.receive().await?;
        let wants = Want::once_each(round.wants, offered).ok_or(SyncError::TooMuch)?;
        self.send_wanted(&wants).await?;
        self.end_round().await?;

        self.receive().await?;
        self.writer.finish();
        Ok(())
    }

    async fn accept(&mut self) -> Result<(), SyncError> {
        let mut round = self.receive().await?;
        self.shared.local();

        let mut parts = CatalogParts::ALL;
        if let Some(digests) = &round.digests {
            parts = self.shared.read(exchange::digests).differing(digests);
            self.send_page(&Page::Differing(parts)).await?;
            self.end_round().await?;
            match self.try_receive().await? {
                Some(more) => round = more,
                None if parts.is_empty() => {
                    self.writer.finish();
                    return Ok(());
                }
                None => return Err(SyncError::OutOfTurn),
            }
        }

        let peer = self.peer;
        let (lacking, wants) =
            self.shared.read(|state| exchange::compare(state, &peer, &round.summary, parts));
        // Free the summary now, since sending the response may take long.
        drop(round);

        self.send_wanted(&lacking).await?;
        drop(lacking);
        for page in wants.chunks(PAGE_ITEMS) {
            self.send_page(&Page::Wants(page.to_vec())).await?;
        }
        drop(wants);
        self.end_round().await?;

        self.receive().await?;
        self.end_round().await?;
        self.writer.finish();
        Ok(())
    }

    async fn send_wanted(&mut self, wants: &[Want]) -> Result<(), SyncError> {
        let mut page = Vec::new();
        let mut weight = 0;
        for want in wants {
            // Looked up one by one: records are not copied before they are sent.
            let Some(item) = self.shared.read(|state| exchange::wanted_item(state, want)) else {
                continue;
            };
            let item = schema::encode(&item).map_err(|_| MessageError::Encoding)?;
            if weight > 0 && weight + item.len() > PAGE_BYTES {
                self.send_page(&Page::Items(std::mem::take(&mut page))).await?;
                weight = 0;
            }
            weight += item.len();
            page.push(item);
        }

        if page.is_empty() { Ok(()) } else { self.send_page(&Page::Items(page)).await }
    }

    async fn end_round(&mut self) -> Result<(), SyncError> {
        self.send_page(&Page::End).await
    }

    async fn send_page(&mut self, page: &Page) -> Result<(), SyncError> {
        let sent = timeout(self.patience, self.writer.send(page)).await;
        Ok(sent.map_err(|_| SyncError::TimedOut)??)
    }

    /// Merges one update, and counts a refusal. Only a forgery aborts the sync, since an honest
    /// peer verifies the updates that it forwards.
    fn take(&mut self, item: &[u8]) -> Result<(), SyncError> {
        let item = match decode_message(item) {
            Ok(item) => item,
            // Skip updates of a later version, which has other ways to inform older nodes.
            Err(MessageError::Unknown) => return Ok(()),
            Err(_) => {
                self.shared.refusals().count(Refusal::Malformed);
                return Ok(());
            }
        };

        let entry_of = match &item {
            SyncItem::Entry(entry) => entry.peer(),
            SyncItem::Beat(_) | SyncItem::Departure(_) => None,
        };
        let merged = self.shared.take(item);
        if let (Some(peer), Ok(CatalogMergeOutcome::New)) = (entry_of, merged)
            && self.learned.len() < MAX_LEARNED
        {
            self.learned.extend(self.shared.read(|state| state.id_of(&peer)));
        }

        if merged == Err(Refusal::Forged) { Err(SyncError::Forged) } else { Ok(()) }
    }

    fn end(self) -> LearnedPeers {
        self.shared.counts.synced();
        self.learned
    }

    /// Receives one round from the peer.
    async fn receive(&mut self) -> Result<CatalogSyncRound, SyncError> {
        self.try_receive().await?.ok_or(SyncError::OutOfTurn)
    }

    /// Receives one round, or returns `None` if the peer ended the stream instead.
    async fn try_receive(&mut self) -> Result<Option<CatalogSyncRound>, SyncError> {
        let mut round = CatalogSyncRound::default();
        let mut is_begun = false;
        loop {
            let received = timeout(self.patience, self.reader.next()).await;
            let page = match received.map_err(|_| SyncError::TimedOut)? {
                // Skip pages of a later version, but count them towards the round's limit.
                Err(MessageError::Unknown) => {
                    round.items += 1;
                    round.check()?;
                    continue;
                }
                Ok(None) if !is_begun => return Ok(None),
                page => page?.ok_or(SyncError::OutOfTurn)?,
            };
            is_begun = true;

            match page {
                Page::Summary(page) => round.take_summary(page)?,
                Page::Wants(page) => round.wants.extend(page),
                Page::Items(page) => {
                    round.items += page.len();
                    let limiter = self.limiter;
                    let mut merge = || page.iter().try_for_each(|item| self.take(item));
                    match limiter {
                        Some(limiter) => limiter.merge(merge).await?,
                        None => merge()?,
                    }
                    // Verifying a page takes a millisecond or more.
                    tokio::task::yield_now().await;
                }
                Page::Digests(digests) => {
                    round.digests =
                        Some(CatalogDigests::from_bytes(&digests).ok_or(SyncError::OutOfTurn)?);
                }
                Page::Differing(parts) => round.differing = Some(parts),
                Page::End => return Ok(Some(round)),
            }
            round.check()?;
        }
    }
}

/// One page of each kind.
#[cfg(any(test, feature = "fuzzing"))]
pub(super) fn samples(items: Vec<SyncItem>) -> Vec<Page> {
    let (summaries, wants) = super::fuzzing::summaries([1, 2]);
    let items = items.iter().map(crate::schema::fuzzing::encoded).map(Bytes::from).collect();
    vec![
        Page::Summary(summaries),
        Page::Items(items),
        Page::Wants(wants),
        Page::End,
        Page::Digests(CatalogDigests::default().to_bytes()),
        Page::Differing(CatalogParts::ALL),
    ]
}
