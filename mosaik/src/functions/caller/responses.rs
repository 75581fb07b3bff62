//! The receiving end of a streamed response.

use std::{
    marker::PhantomData,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream, stream::BoxStream};

use super::search::OpenCall;
use crate::{
    functions::{CallError, error::Failure, protocol::MAX_BYTES},
    schema::{
        self, Sent,
        sealed::{self, ZoneLabel},
    },
    transport::RequestError,
};

/// The items of a streamed response. The handler waits while they are not read, and is cancelled
/// when this is dropped.
///
/// An error is the last item: what comes after it is lost. Without one, the function has yielded
/// all.
#[derive(derive_more::Debug)]
#[must_use = "the function ends when this is dropped"]
#[debug("Responses")]
pub struct Responses<T, E = ()> {
    messages: BoxStream<'static, Result<Bytes, RequestError>>,
    zone: Option<&'static ZoneLabel>,
    types: PhantomData<fn() -> Result<T, E>>,
}

impl<T, E> Responses<T, E> {
    /// Receives the items of this call from the bulk lane.
    pub(super) async fn of(
        mut call: OpenCall,
        zone: Option<&'static ZoneLabel>,
    ) -> Result<Self, Failure> {
        let reader = call.exchange.receive_stream(MAX_BYTES).await?;
        let messages = stream::unfold(Some((call, reader)), async |state| {
            let (mut call, mut reader) = state?;
            let next = tokio::select! {
                biased;
                error = call.access.ended() => Err(error),
                next = reader.next_bytes() => next,
            };
            match next {
                Ok(Some(message)) => Some((Ok(message), Some((call, reader)))),
                Ok(None) => {
                    call.exchange.conclude();
                    None
                }
                Err(error) => Some((Err(error), None)),
            }
        });
        Ok(Self { messages: messages.boxed(), zone, types: PhantomData })
    }

    pub(super) fn into_messages(self) -> BoxStream<'static, Result<Bytes, RequestError>> {
        self.messages
    }
}

impl<T: Sent, E> Stream for Responses<T, E> {
    type Item = Result<T, CallError<E>>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let message = ready!(self.messages.poll_next_unpin(cx));
        let zone = self.zone;
        Poll::Ready(message.map(|message| match message {
            Ok(message) => {
                sealed::within(zone, || schema::decode(&message)).map_err(CallError::Decode)
            }
            Err(error) => Err(Failure::from(error).into()),
        }))
    }
}
