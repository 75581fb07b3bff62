//! Collects the batches of a rebuilt state at the leader, which commits none before it has all.
//!
//! A half that is cut off in between goes on, and later rebuilds another state. That would repeat the
//! elements of the batches that were committed.

use std::time::Duration;

use tokio::{sync::mpsc, time::timeout};

use crate::{
    groups::{RequestRefusal, replica::replay::ReplayBatch, types::ids::MemberId},
    util::sync::Mutex,
};

/// Admits one rebuild at a time, since all members of a half send the same.
#[derive(Default)]
pub(super) struct RebuildStage(Mutex<Option<RebuildUpload>>);

struct RebuildUpload {
    from: MemberId,
    next_position: u32,
    is_complete: bool,
    /// The bytes that may still follow.
    capacity: u64,
    batches: mpsc::UnboundedSender<ReplayBatch>,
}

/// Occupies the stage until it is dropped.
pub(super) struct StagedRebuild(mpsc::UnboundedReceiver<ReplayBatch>);

impl RebuildStage {
    /// Returns `None` while the stage is occupied. A member may replace its own unfinished upload.
    pub(super) fn begin(&self, from: MemberId, capacity: u64) -> Option<StagedRebuild> {
        let mut upload = self.0.lock();
        if let Some(upload) = &*upload
            && !upload.batches.is_closed()
            && (upload.from != from || upload.is_complete)
        {
            return None;
        }

        let (batches, receiver) = mpsc::unbounded_channel();
        *upload =
            Some(RebuildUpload { from, next_position: 0, is_complete: false, capacity, batches });
        Some(StagedRebuild(receiver))
    }

    /// Returns false unless this is the next batch of the present rebuild.
    pub(super) fn push(
        &self,
        from: MemberId,
        position: u32,
        batch: ReplayBatch,
    ) -> Result<bool, RequestRefusal> {
        // Its maps take memory even if they are nearly empty.
        let bytes = batch.encode().len() as u64 + 4096;

        let mut stage = self.0.lock();
        let Some(upload) = stage.as_mut() else { return Ok(false) };
        if upload.from != from || upload.next_position != position {
            return Ok(false);
        }
        if bytes > upload.capacity {
            // This ends the collecting task, which frees the batches.
            *stage = None;
            return Err(RequestRefusal::TooLarge);
        }

        upload.capacity -= bytes;
        upload.next_position += 1;
        upload.is_complete |= batch.ends_rebuild();
        Ok(upload.batches.send(batch).is_ok())
    }
}

impl StagedRebuild {
    /// Returns all batches, or `None` if the sender pauses for longer than `max_pause`.
    pub(super) async fn collect(&mut self, max_pause: Duration) -> Option<Vec<ReplayBatch>> {
        let mut batches = Vec::new();
        while let Ok(Some(batch)) = timeout(max_pause, self.0.recv()).await {
            let is_last = batch.ends_rebuild();
            batches.push(batch);
            if is_last {
                return Some(batches);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stage_takes_one_members_batches_in_order_and_up_to_its_capacity() {
        let stage = RebuildStage::default();
        let [first, second] = [1, 2].map(MemberId::from);
        let mut staged = stage.begin(first, 10_000).unwrap();
        assert!(stage.begin(second, 10_000).is_none());

        let pushes = [(second, 0), (first, 1), (first, 0), (first, 0), (first, 1)];
        let taken =
            pushes.map(|(from, position)| stage.push(from, position, ReplayBatch::default()));
        assert_eq!(taken, [false, false, true, false, true].map(Ok));
        assert_eq!(stage.push(first, 2, ReplayBatch::default()), Err(RequestRefusal::TooLarge));

        assert!(stage.begin(second, 10_000).is_some());
        assert_eq!(staged.collect(Duration::from_secs(1)).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn stage_is_freed_after_its_sender_has_paused() {
        let stage = RebuildStage::default();
        let mut staged = stage.begin(MemberId::from(1), 10_000).unwrap();

        assert_eq!(staged.collect(Duration::from_secs(1)).await, None);
        drop(staged);
        assert!(stage.begin(MemberId::from(2), 10_000).is_some());
    }
}
