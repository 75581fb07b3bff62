//! The handle that calls a function.

use std::{fmt, marker::PhantomData, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::time::Instant;

use super::{CallerState, resolution::ResponseDecoder, responses::Responses};
use crate::{
    functions::{
        CallError, Streamed,
        error::Failure,
        protocol::{self, CallResponseKind, MAX_BYTES},
        status::When,
    },
    id::{FunctionId, PeerId},
    schema::{DecodeError, Fingerprint, Sent, sealed},
    telemetry::Metered,
    transport::{MessageError, RequestError},
};

/// Calls a function at whichever peer serves it: the nearest, or one that is about as near. This
/// node's own handler responds if no other can. Clones share what they know.
///
/// It converts requests and responses for a handler with a compatible version of the types.
///
/// ```
/// #[mosaik::function("text.count_words")]
/// async fn count_words(text: String) -> usize;
///
/// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
/// let caller = count_words::caller(&network);
/// let words = caller.call("to be or not to be".into()).await?;
/// assert_eq!(words, 6);
/// # Ok(())
/// # }
/// ```
///
/// # Connections
/// Calls go to handlers to which the node has a connection, because a killed node stays in the
/// catalog for five minutes. The node dials the other handlers in the background, once for all its
/// callers. If no handler is connected, a call dials several at once, and takes the first that
/// connects.
///
/// If calls take over 100 ms, a node can start only about 5,000 per second to each peer.
pub struct Caller<Req, Res, E = ()> {
    pub(super) core: Arc<CallerState>,
    pub(super) when: When,
    pub(super) types: PhantomData<fn(Req) -> Result<Res, E>>,
}

impl<Req: Sent, Res: Sent, E: Sent> Caller<Req, Res, E> {
    /// Calls the function, and waits for its response up to the caller's timeout.
    ///
    /// A handler that refuses, or cannot be reached, gives way to the next one. While nobody serves
    /// the function, the call waits. A call that may have reached the function is not made again,
    /// unless it is [idempotent](super::Builder::idempotent). Dropping the future ends the work for it.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call(&self, request: Req) -> Result<Res, CallError<E>> {
        self.call_with_timeout(request, self.core.call_timeout).await
    }

    /// Like [`Caller::call`], with this timeout.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call_with_timeout(
        &self,
        request: Req,
        timeout: Duration,
    ) -> Result<Res, CallError<E>> {
        self.core.call_typed(request, None, timeout).await
    }
}

impl<Req: Sent, T: Sent, E: Sent> Caller<Req, Streamed<T>, E> {
    /// Calls a function that responds with a stream, and waits until that begins, as
    /// [`Caller::call`] does for a response.
    ///
    /// ```no_run
    /// #[mosaik::function("log.tail")]
    /// async fn tail(lines: usize) -> impl mosaik::futures::Stream<Item = String> + use<>;
    ///
    /// # async fn example(network: mosaik::Network) -> anyhow::Result<()> {
    /// use mosaik::futures::StreamExt;
    ///
    /// let mut lines = tail::caller(&network).stream(20).await?;
    /// while let Some(line) = lines.next().await {
    ///     println!("{}", line?);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn stream(&self, request: Req) -> Result<Responses<T, E>, CallError<E>> {
        let begun = Instant::now();
        let timeout = self.core.call_timeout;
        let (call, response) = self.core.call(self.core.encode(&request)?, None, timeout).await?;

        match CallResponseKind::split(&response) {
            Some((CallResponseKind::Streamed, _)) => {
                let left = timeout.saturating_sub(begun.elapsed());
                let beginning =
                    tokio::time::timeout(left, Responses::of(call, &self.core.functions.0.streams))
                        .await;
                Ok(beginning.unwrap_or(Err(Failure::Timeout))?)
            }
            other => {
                call.exchange.conclude();
                Err(call.decoder.error_of(other))
            }
        }
    }
}

impl CallerState {
    pub(in crate::functions) fn intent(&self) -> Option<&str> {
        self.meter.intent().map(|intent| &**intent)
    }

    pub(in crate::functions) fn handlers(&self) -> Vec<PeerId> {
        let candidates = self.candidates.borrow();
        let listed = candidates.iter().filter(|handler| handler.is_listed);
        listed.map(|handler| *handler.entry.id()).collect()
    }

    pub(in crate::functions) async fn call_typed<Req: Sent, Res: Sent, E: Sent>(
        &self,
        request: Req,
        only: Option<PeerId>,
        timeout: Duration,
    ) -> Result<Res, CallError<E>> {
        let decode =
            |decoder: &ResponseDecoder, value: &[u8]| decoder.decode(CallResponseKind::Done, value);
        self.call_with(self.encode(&request)?, only, timeout, decode).await
    }

    /// Like [`Self::call_typed`], without the types.
    pub(in crate::functions) async fn call_untyped(
        &self,
        request: Bytes,
        peer: PeerId,
        timeout: Duration,
    ) -> Result<Bytes, CallError<()>> {
        self.call_with(request, Some(peer), timeout, |_, value| Ok(Bytes::copy_from_slice(value)))
            .await
    }

    /// Calls a function that returns one value, which `decode` reads.
    async fn call_with<Res, E: Sent>(
        &self,
        request: Bytes,
        only: Option<PeerId>,
        timeout: Duration,
        decode: fn(&ResponseDecoder, &[u8]) -> Result<Res, DecodeError>,
    ) -> Result<Res, CallError<E>> {
        let (call, response) = self.call(request, only, timeout).await?;
        call.exchange.conclude();
        match CallResponseKind::split(&response) {
            Some((CallResponseKind::Done, value)) => {
                decode(&call.decoder, value).map_err(CallError::Decode)
            }
            other => Err(call.decoder.error_of(other)),
        }
    }

    /// Makes it call handlers with these types, without converting.
    pub(in crate::functions) fn with_fingerprint(self, types: Fingerprint) -> Self {
        Self { types, layout_id: protocol::prefix(&types), schema: None, ..self }
    }

    pub(super) fn encode<Req: Sent, E>(&self, request: &Req) -> Result<Bytes, CallError<E>> {
        let request = sealed::within(self.zone, || protocol::request(request));
        let request = request.map_err(CallError::Encode)?;
        match request.len() {
            size if size > MAX_BYTES => Err(CallError::TooLarge { size, limit: MAX_BYTES }),
            _ => Ok(request),
        }
    }
}

impl ResponseDecoder {
    /// Decodes a response without a value: the function's own error, or a malformed one.
    pub(super) fn error_of<E: Sent>(
        &self,
        response: Option<(CallResponseKind, &[u8])>,
    ) -> CallError<E> {
        match response {
            Some((kind @ CallResponseKind::Failed, error)) => {
                self.decode(kind, error).map_or_else(CallError::Decode, CallError::Application)
            }
            _ => CallError::Transport(RequestError::Message(MessageError::Malformed).into()),
        }
    }
}

impl<Req, Res, E> Caller<Req, Res, E> {
    /// The id by which callers find handlers, derived from the given id and the required tickets.
    #[must_use]
    pub fn function_id(&self) -> &FunctionId {
        &self.core.id
    }

    /// Awaitable conditions on the availability of handlers.
    #[must_use]
    pub fn when(&self) -> &When {
        &self.when
    }

    /// The peers that serve the function and satisfy the caller's conditions. This node is among them
    /// only if no other is, or if it is [preferred](crate::functions::Preference::Local).
    #[must_use]
    pub fn candidates(&self) -> Vec<PeerId> {
        self.core.handlers()
    }
}

impl<Req, Res, E> Clone for Caller<Req, Res, E> {
    fn clone(&self) -> Self {
        Self { core: self.core.clone(), when: self.when.clone(), types: PhantomData }
    }
}

impl<Req, Res, E> fmt::Debug for Caller<Req, Res, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Caller")
            .field("function_id", &self.core.id)
            .field("candidates", &self.core.candidates.borrow().len())
            .finish_non_exhaustive()
    }
}
