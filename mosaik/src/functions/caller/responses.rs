//! The receiving end of a streamed response.

use std::{
    marker::PhantomData,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt, stream, stream::BoxStream};

use super::{resolution::ResponseDecoder, search::OpenCall};
use crate::{
    functions::{
        CallError,
        credit::{CreditGranter, OpenStreams},
        error::Failure,
        protocol::{CallResponseKind, MAX_BYTES},
    },
    schema::Sent,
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
    decoder: ResponseDecoder,
    types: PhantomData<fn() -> Result<T, E>>,
}

impl<T, E> Responses<T, E> {
    /// Receives the items of this call from the bulk lane.
    pub(super) async fn of(mut call: OpenCall, streams: &OpenStreams) -> Result<Self, Failure> {
        let decoder = call.decoder.clone();
        let credit = CreditGranter::begin(streams, &mut call.exchange).await?;
        let reader = call.exchange.receive_stream(MAX_BYTES).await?;

        let messages = stream::unfold(Some((call, reader, credit)), async |state| {
            let (mut call, mut reader, mut credit) = state?;
            let receive = async {
                if credit.is_limited() {
                    if let Some(next) = reader.next_bytes().now_or_never() {
                        return next;
                    }
                    Box::pin(credit.grant(&mut call.exchange)).await;
                }
                reader.next_bytes().await
            };
            let next = tokio::select! {
                biased;
                error = call.access.ended() => Err(error),
                next = receive => next,
            };

            match next {
                Ok(Some(message)) => {
                    credit.on_item(&message);
                    Some((Ok(message), Some((call, reader, credit))))
                }
                Ok(None) => {
                    call.exchange.conclude();
                    None
                }
                Err(error) => Some((Err(error), None)),
            }
        });

        Ok(Self { messages: messages.boxed(), decoder, types: PhantomData })
    }

    pub(super) fn into_messages(self) -> BoxStream<'static, Result<Bytes, RequestError>> {
        self.messages
    }
}

impl<T: Sent, E> Stream for Responses<T, E> {
    type Item = Result<T, CallError<E>>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let message = ready!(self.messages.poll_next_unpin(cx));
        Poll::Ready(message.map(|message| match message {
            Ok(message) => {
                self.decoder.decode(CallResponseKind::Streamed, &message).map_err(CallError::Decode)
            }
            Err(error) => Err(Failure::from(error).into()),
        }))
    }
}
