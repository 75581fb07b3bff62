//! Taps streams and calls functions by their schemas.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream, stream::BoxStream};
use tokio::time::sleep;

use super::Result;
use crate::{
    functions::CallError,
    id::{FunctionId, PeerId, StreamId},
    inspect::{
        InspectError, InspectRefusal, Inspector,
        protocol::{InspectRequest, InspectResponse, MAX_TAP_ITEMS, SAMPLE_ITEMS, SAMPLE_PAUSE},
    },
    schema::{DynamicValue, Schema, ValueBudget},
    transport::CloseReason,
};

/// The part of a stream that a tap copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TapMode {
    /// Every item, as long as at most 4,096 of them, or 4 MiB, wait for the reader.
    All,
    /// At most ten items each half second.
    Sample,
}

/// Consecutive items of one producer.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct TappedDatums {
    /// The items, as by [`DynamicValue::shown`].
    pub values: Vec<DynamicValue>,
    /// The number of items that the tap has left out since the last batch.
    pub missed: u64,
}

impl Inspector {
    /// Copies what a producer sends from now on. The producer never waits for a tap and does not
    /// count it as a consumer, so one that is offline sends nothing. The tap ends with an error:
    /// [`InspectRefusal::NotFound`] when the producer does.
    ///
    /// # Errors
    /// [`InspectRefusal::NotAllowed`] if the producer would refuse this node as a consumer, and
    /// [`InspectRefusal::InTrustZone`].
    pub async fn tap(
        &self,
        producer: PeerId,
        stream: StreamId,
        mode: TapMode,
    ) -> Result<BoxStream<'static, Result<TappedDatums>>> {
        let request = InspectRequest::Tap { stream, is_sample: mode == TapMode::Sample };
        let (InspectResponse::Tapped(schema), later) =
            self.request(producer.into(), request).await?
        else {
            return Err(InspectError::malformed());
        };

        // The reader keeps to the pace of a sample even if the peer does not.
        let (most, pause) = match mode {
            TapMode::All => (MAX_TAP_ITEMS, Duration::ZERO),
            TapMode::Sample => (SAMPLE_ITEMS, SAMPLE_PAUSE / 2),
        };
        let later = later
            .zip(stream::repeat(()).then(move |()| sleep(pause)))
            .map(|(response, ())| response);

        Ok(later.map(move |response| tapped_items(response?, schema.as_deref(), most)).boxed())
    }

    /// Calls a function at any of its handlers that has the types of the peer `described_by`.
    /// Returns its response, or the items of its stream.
    ///
    /// The request of a `#[function]` is its argument, a list of its arguments if it has several, or
    /// `null` if it has none.
    ///
    /// # Errors
    /// [`InspectError::Shape`] if the request does not fit, [`InspectError::Application`] with the
    /// function's own error, [`InspectRefusal::NotAllowed`], [`InspectRefusal::InTrustZone`], and
    /// [`InspectError::Call`] for the rest.
    pub async fn call(
        &self,
        described_by: PeerId,
        function: FunctionId,
        request: &DynamicValue,
        timeout: Duration,
    ) -> Result<BoxStream<'static, Result<DynamicValue>>> {
        let mut handlers = self.describe_one(described_by, function).await?.handlers.into_iter();
        let handler = handlers.find(|handler| handler.declaration.id == function);
        let handler = handler.ok_or(InspectRefusal::NotFound)?;
        let declaration = &handler.declaration;
        if declaration.zone.is_some() {
            return Err(InspectRefusal::InTrustZone.into());
        }

        let request =
            declaration.schema("request").ok_or(InspectError::NoSchema)?.encode(request)?;
        let schema = declaration.schema("response").or(declaration.schema("item")).cloned();
        let error_schema = declaration.schema("error").cloned();

        let responses = self.0.parts.functions.call_encoded(&handler, request, timeout).await;
        let responses = responses.map_err(|error| failure(error, error_schema.as_ref()))?;
        let decode = move |response: std::result::Result<Bytes, _>| match response {
            Ok(response) => Ok(DynamicValue::shown(schema.as_ref(), &response)),
            Err(error) => Err(failure(error, error_schema.as_ref())),
        };
        Ok(responses.map(decode).boxed())
    }
}

/// Decodes a response of a tap, which may have up to `most` items.
fn tapped_items(
    response: InspectResponse,
    schema: Option<&Schema>,
    most: usize,
) -> Result<TappedDatums> {
    match response {
        InspectResponse::Datums { datums, missed } if datums.len() <= most => {
            let mut budget = ValueBudget::default();
            let values = datums.iter().map(|item| budget.show(schema, item));
            Ok(TappedDatums { values: values.collect(), missed })
        }
        _ => Err(InspectError::malformed()),
    }
}

fn failure(error: CallError<Bytes>, schema: Option<&Schema>) -> InspectError {
    use CloseReason::{CallNotAllowed, NotAllowed};
    match error {
        CallError::Application(own) => InspectError::Application(DynamicValue::shown(schema, &own)),
        CallError::Rejected(close)
            if matches!(close.clone().into(), CallNotAllowed | NotAllowed) =>
        {
            InspectRefusal::NotAllowed.into()
        }
        other => InspectError::Call(other.to_string()),
    }
}
