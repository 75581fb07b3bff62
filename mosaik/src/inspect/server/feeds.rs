//! The responses to a tap of a stream or an outbox, and to a read or a watch of a collection.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use tokio::time::sleep;

use super::{Feed, InspectServer, access::OperatorAccess};
use crate::{
    groups::{
        ChangeCursor, CollectionContent, EncodedChange, Index, MemberState, Offset, RowFilter,
        commands::backup::ensure_restored, services::outbox::Outboxes,
    },
    id::{PeerId, StreamId},
    inspect::{
        FailureKind, InspectRefusal,
        protocol::{
            InspectResponse, MAX_ENTRY_BYTES, MAX_TAP_ITEMS, RESPONSE_BYTES, SAMPLE_ITEMS,
            SAMPLE_PAUSE,
        },
    },
};

/// The pause after a response of a full tap or a watch, in which the next batch gathers.
const PAUSE: Duration = Duration::from_millis(10);
/// The pause before the entries are sent again to a watch that has lost changes.
const RESEND_PAUSE: Duration = Duration::from_millis(500);

/// The last response of a feed whose stream or collection has ended.
fn gone() -> Feed {
    stream::iter([InspectResponse::Refused(InspectRefusal::NotFound)]).boxed()
}

pub(super) fn tap_outbox(
    member: &MemberState,
    name: &str,
    after: Option<Offset>,
) -> Result<(InspectResponse, Feed), InspectRefusal> {
    if member.config().zone.is_some() {
        return Err(InspectRefusal::InTrustZone);
    }
    ensure_restored(member).map_err(InspectRefusal::failed)?;

    let outbox =
        member.service::<Outboxes>().all().into_iter().find(|outbox| outbox.name() == name);
    let outbox = outbox.ok_or(InspectRefusal::NotFound)?;

    let first = InspectResponse::Tapped(Some(Box::new((*outbox.schema()).clone())));
    let batches = stream::unfold((outbox, after), |(outbox, after)| async move {
        sleep(PAUSE).await;
        let batch = outbox.read_encoded(after).await?;
        let after = batch.items.last().map_or(batch.after, |(offset, _)| *offset);
        Some((InspectResponse::OutboxItems(batch), (outbox, Some(after))))
    });
    let offline = InspectRefusal::Failed("the member is offline".into(), FailureKind::Offline);
    Ok((first, batches.chain(stream::iter([InspectResponse::Refused(offline)])).boxed()))
}

impl InspectServer {
    pub(super) fn tap(
        &self,
        operator: PeerId,
        stream: StreamId,
        is_sample: bool,
    ) -> Result<(InspectResponse, Feed), InspectRefusal> {
        let (capacity, pause) =
            if is_sample { (SAMPLE_ITEMS, SAMPLE_PAUSE) } else { (MAX_TAP_ITEMS, PAUSE) };
        let tap = self.parts.streams.tap(&stream, capacity).ok_or(InspectRefusal::NotFound)?;
        if tap.is_in_zone() {
            return Err(InspectRefusal::InTrustZone);
        }

        let tap = Arc::new(tap);
        let source = tap.clone();
        let access =
            self.admit(operator, Box::new(move |peer, held, of| source.admits(peer, held, of)))?;
        if !tap.start() {
            return Err(InspectRefusal::Busy);
        }

        let schema = tap.schema().filter(|schema| schema.to_send().is_some());
        let first = InspectResponse::Tapped(schema.cloned().map(Box::new));
        let batches = stream::unfold((tap, Duration::ZERO), move |(tap, wait)| async move {
            sleep(wait).await;
            let batch = tap.next().await?;
            let response = InspectResponse::Datums { datums: batch.items, missed: batch.missed };
            Some((response, (tap, pause)))
        });
        Ok((first, access.guard(batches.chain(gone()).boxed())))
    }

    pub(super) async fn read(
        self: &Arc<Self>,
        member: Arc<MemberState>,
        access: OperatorAccess,
        filter: RowFilter,
        follows: bool,
    ) -> Result<(InspectResponse, Option<Feed>), InspectRefusal> {
        if member.config().zone.is_some() {
            return Err(InspectRefusal::InTrustZone);
        }
        if member.formats().claim().migrates {
            let reason = "its copy waits for a migration; ask a member of the previous version";
            return Err(InspectRefusal::failed(reason));
        }
        ensure_restored(&member).map_err(InspectRefusal::failed)?;

        let content = member.collection().ok_or(InspectRefusal::NotFound)?.clone();
        let (version, entries) = self.scan(&content, &filter).await?;
        if !follows {
            return Ok((entries, None));
        }

        let cursor = content.changes_after(version);
        let watch = CollectionWatch { server: self.clone(), content, filter, cursor };
        let responses = stream::unfold(watch, |mut watch| async move {
            Some((stream::iter(watch.next().await?), watch))
        });
        let ended = member.tasks().token().clone().cancelled_owned();
        let feed = responses.flatten().take_until(ended).chain(gone());
        Ok((entries, Some(access.guard(feed.boxed()))))
    }

    async fn scan(
        &self,
        content: &Arc<dyn CollectionContent>,
        filter: &RowFilter,
    ) -> Result<(Index, InspectResponse), InspectRefusal> {
        // The thread holds the lock, since it goes on when the request is cancelled.
        let alone = self.scan.clone().lock_owned().await;
        let content = content.clone();
        let filter = filter.clone();

        let read = move || {
            let _alone = alone;
            // An entry that is requested by its key is sent, or refused as too large.
            let bytes = if filter.key.is_some() { 2 * RESPONSE_BYTES } else { MAX_ENTRY_BYTES };
            content.read(&filter, bytes)
        };
        let read = self.parts.tasks.blocking("inspect.scan", read).await;
        let (version, fields) = read.ok_or(InspectRefusal::NotFound)?;
        Ok((version, InspectResponse::Entries { version: version.0, fields }))
    }
}

struct CollectionWatch {
    server: Arc<InspectServer>,
    content: Arc<dyn CollectionContent>,
    filter: RowFilter,
    cursor: ChangeCursor,
}

impl CollectionWatch {
    /// Waits for the next selected changes, or for new entries if changes were lost.
    async fn next(&mut self) -> Option<Vec<InspectResponse>> {
        loop {
            sleep(PAUSE).await;
            let mut versions = self.content.versions();
            let until = *versions.borrow_and_update();
            let Some(mut changes) = (self.cursor)(until) else {
                sleep(RESEND_PAUSE).await;
                let (version, entries) =
                    self.server.scan(&self.content, &self.filter).await.ok()?;
                self.cursor = self.content.changes_after(version);
                return Some(vec![entries]);
            };

            changes.retain(|change| self.selects(change));
            if !changes.is_empty() {
                return Some(in_responses(changes));
            }

            versions.changed().await.ok()?;
        }
    }

    fn selects(&self, change: &EncodedChange) -> bool {
        if !self.filter.selects_field(change.field) {
            return false;
        }

        match change.cells.first() {
            Some((_, key)) if !self.filter.is_key_a_position => self.filter.selects_key(key),
            _ => true,
        }
    }
}

/// Splits changes into responses of about a megabyte.
fn in_responses(changes: Vec<EncodedChange>) -> Vec<InspectResponse> {
    let mut batches = Vec::<Vec<EncodedChange>>::new();
    let mut bytes = usize::MAX;
    for change in changes {
        let size = 64 + change.cells.iter().map(|(_, cell)| cell.len()).sum::<usize>();
        match batches.last_mut() {
            Some(batch) if bytes.saturating_add(size) <= MAX_ENTRY_BYTES / 4 => {
                bytes += size;
                batch.push(change);
            }
            _ => {
                bytes = size;
                batches.push(vec![change]);
            }
        }
    }
    batches.into_iter().map(InspectResponse::Changes).collect()
}
