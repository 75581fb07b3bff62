//! Accepts incoming subscription requests.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::time::timeout;

use super::{
    producer::{ProducerState, Subscriber},
    protocol::{MESSAGE_LIMIT, Subscribe, SubscribeRefusal, read_request},
    registry::ProducerRegistry,
};
use crate::{
    discovery::PeerInfo,
    transport::{CloseReason, Link, MessageReader, MessageWriter, RecvStream, SendStream},
};

/// The time for a consumer to send its request. After it the stream is reset with `Timeout`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Answers one subscription, and serves it until it ends.
pub(super) async fn handle_request(
    registry: Weak<ProducerRegistry>,
    link: Link,
    send: SendStream,
    recv: RecvStream,
) {
    let mut reader = MessageReader::new(recv, MESSAGE_LIMIT);
    let mut writer = MessageWriter::new(send);
    let request = match timeout(REQUEST_TIMEOUT, reader.next_bytes()).await {
        Ok(Ok(Some(request))) => request,
        Ok(Err(error)) if error.is_violation() => {
            tracing::debug!(peer = %link.peer().fmt_short(), %error, "not a subscription");
            if let Some(registry) = registry.upgrade() {
                registry.unserved.rejected(CloseReason::ProtocolViolation);
            }
            writer.reset(CloseReason::ProtocolViolation);
            return reader.stop(CloseReason::ProtocolViolation);
        }
        Ok(_) => return,
        Err(_) => {
            if let Some(registry) = registry.upgrade() {
                registry.unserved.rejected(CloseReason::Timeout);
            }
            writer.reset(CloseReason::Timeout);
            return reader.stop(CloseReason::Timeout);
        }
    };

    let admitted = read_request(&request).and_then(|request| {
        admit(&registry, &link, &request).map(|(core, peer)| (core, peer, request))
    });
    if let (Err(reason), Some(registry)) = (&admitted, registry.upgrade()) {
        registry.unserved.rejected(*reason);
    }

    let mut subscriber = Subscriber { link, writer, reader };
    let (core, peer, request) = match admitted {
        Ok(admitted) => admitted,
        Err(reason) => return subscriber.refuse(SubscribeRefusal::new(reason)).await,
    };
    if let Err(refusal) = subscriber.check_type(&core, &request).await {
        return subscriber.refuse(refusal).await;
    }

    // That may have taken a round trip, in which the peer's record may have changed.
    let newest =
        registry.upgrade().and_then(|registry| registry.peer(peer.id(), subscriber.link.rtt()));
    // Nothing here may keep the streams of a node alive that is shutting down.
    drop(registry);
    subscriber.serve(core, newest.unwrap_or(peer), request).await;
}

/// Looks up the producer and the requesting peer; fails if either is unknown.
fn admit(
    registry: &Weak<ProducerRegistry>,
    link: &Link,
    request: &Subscribe,
) -> Result<(Arc<ProducerState>, PeerInfo), CloseReason> {
    let registry = registry.upgrade().ok_or(CloseReason::StreamNotFound)?;
    let core = registry.get(&request.stream).ok_or(CloseReason::StreamNotFound)?;
    let peer = registry.peer(&link.peer(), link.rtt()).ok_or(CloseReason::UnknownPeer)?;
    Ok((core, peer))
}
