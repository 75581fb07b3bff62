//! The sink for items that no consumer received.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc::UnboundedSender;

use crate::streams::codec::Codec;

/// Decodes undelivered items, and hands them back to the application.
#[derive(Clone, derive_more::Debug)]
#[debug("Undelivered")]
pub(in crate::streams) struct UndeliveredSink(Arc<UndeliveredFn>);

type UndeliveredFn = dyn Fn(&[u8]) + Send + Sync;

impl UndeliveredSink {
    pub(super) fn new<D: Send + 'static>(sink: UnboundedSender<D>, codec: Codec<D>) -> Self {
        Self(Arc::new(move |body| match codec.decode(body) {
            // The application may have dropped the receiver.
            Ok(item) => drop(sink.send(item)),
            Err(error) => tracing::warn!(
                %error,
                "an undelivered item cannot be decoded; make its type read what it writes"
            ),
        }))
    }

    /// To be called without locks: decoding is the user's code.
    pub(super) fn give(&self, bodies: Vec<Bytes>) {
        bodies.iter().for_each(|body| self.0(body));
    }
}
