//! Calls a function whose types this program does not have.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};

use super::{Builder, responses::Responses};
use crate::{
    functions::{
        CallError, Functions, HandlerReport,
        error::Failure,
        protocol::{CallResponseKind, MAX_BYTES},
    },
    transport::{MessageError, RequestError},
};

/// The encoded values that a function returns: one, or the items of a stream. The function's own
/// error is encoded too.
type EncodedResponses = BoxStream<'static, Result<Bytes, CallError<Bytes>>>;

impl Functions {
    /// Calls the function that a handler has reported, at any handler with the same types.
    pub(crate) async fn call_encoded(
        &self,
        function: &HandlerReport,
        request: Bytes,
        timeout: Duration,
    ) -> Result<EncodedResponses, CallError<Bytes>> {
        if request.len() > MAX_BYTES {
            return Err(CallError::TooLarge { size: request.len(), limit: MAX_BYTES });
        }

        let builder = Builder::<(), (), ()>::new(self, Some(function.declaration.id));
        let caller = builder.build_with(function.fingerprint, None);
        let (call, response) = caller.core.call(request, None, timeout).await?;

        let value = match CallResponseKind::split(&response) {
            Some((CallResponseKind::Streamed, _)) => {
                let beginning = Responses::<(), ()>::of(call, &self.0.streams);
                let responses = tokio::time::timeout(timeout, beginning).await;
                let messages = responses.unwrap_or(Err(Failure::Timeout))?.into_messages();
                let messages =
                    messages.map(|message| message.map_err(|error| Failure::from(error).into()));
                return Ok(messages.boxed());
            }
            Some((CallResponseKind::Done, value)) => Ok(response.slice_ref(value)),
            Some((CallResponseKind::Failed, error)) => {
                Err(CallError::Application(response.slice_ref(error)))
            }
            _ => Err(Failure::from(RequestError::Message(MessageError::Malformed)).into()),
        };

        call.exchange.conclude();
        Ok(futures::stream::iter([Ok(value?)]).boxed())
    }
}
