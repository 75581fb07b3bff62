//! Raft's transport, implemented over bonds.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;

use super::{append, bond::BondState, group::BondGroup, protocol::RequestKind, requests};
use crate::{
    groups::{
        consensus::{
            pacing::Pacer,
            raft::{MessageSink, MessageSource, Wire, WireError},
        },
        types::ids::MemberId,
    },
    util::blob::Blob,
};

/// Sends Raft's messages to the other members of one group. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct GroupWire(Weak<BondGroup>);

impl GroupWire {
    /// Keeps a weak reference, since the group owns the Raft node that owns this.
    pub(super) fn new(group: &Arc<BondGroup>) -> Self {
        Self(Arc::downgrade(group))
    }

    fn find(&self, to: &MemberId) -> Result<Arc<BondState>, WireError> {
        let found = self.0.upgrade().and_then(|group| group.state_of(to));
        found.ok_or_else(|| WireError::Unreachable(format!("no bond with {to}")))
    }
}

impl Wire for GroupWire {
    fn view_changed(&self) {
        if let Some(group) = self.0.upgrade() {
            group.shared.count_change();
        }
    }

    fn pacer(&self, to: MemberId) -> Option<Arc<Pacer>> {
        if !self.0.upgrade()?.shared.is_paced() {
            return None;
        }
        Some(self.find(&to).ok()?.shared.pre_votes.clone())
    }

    fn request(
        &self,
        to: MemberId,
        request: Bytes,
        limit: Duration,
    ) -> BoxFuture<'static, Result<Bytes, WireError>> {
        let found = self.find(&to);
        Box::pin(async move { requests::send(&*found?, RequestKind::Raft, request, limit).await })
    }

    fn open_append(
        &self,
        to: MemberId,
        limit: Duration,
    ) -> BoxFuture<'static, Result<(MessageSink, MessageSource), WireError>> {
        let found = self.find(&to);
        Box::pin(async move {
            let (sink, source) = append::open(found?, limit).await?;
            Ok((Box::pin(sink) as MessageSink, Box::pin(source) as MessageSource))
        })
    }

    fn snapshot(
        &self,
        to: MemberId,
        head: Bytes,
        body: Blob,
        progress_limit: Duration,
        on_sent: Box<dyn Fn(usize) + Send>,
    ) -> BoxFuture<'static, Result<Bytes, WireError>> {
        let found = self.find(&to);
        Box::pin(async move {
            requests::send_snapshot(&*found?, head, body, progress_limit, on_sent).await
        })
    }
}
