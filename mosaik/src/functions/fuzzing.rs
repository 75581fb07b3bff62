//! Fuzz targets for the messages of callers and handlers.

use super::protocol::{CallHeader, CallResponseKind};
use crate::{
    decoder::Decoder, schema::fuzzing::encoded, trace::TraceContext, transport::decode_message,
};

const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

pub(crate) fn decoders() -> Vec<Decoder> {
    let head = CallHeader {
        function: 7 << 60,
        types: 1,
        wait_ms: 30_000,
        length: 7,
        trace: TraceContext::from_headers([(&"traceparent", &PARENT), (&"tracestate", &"a=b")]),
    };
    let calls = Decoder::new("functions/call", |bytes| {
        decode_message::<CallHeader>(bytes).is_ok_and(|head| {
            head.trace
                .and_then(TraceContext::checked)
                .is_none_or(|trace| TraceContext::from_headers(&trace.to_headers()).is_some())
        })
    });
    let responses = Decoder::new("functions/response", |bytes| {
        CallResponseKind::split(&bytes.to_vec().into()).is_some()
    });
    let message =
        |kind: CallResponseKind| kind.with(&"a response".to_owned()).expect("text can be encoded");
    vec![
        calls.sample(encoded(&head)),
        responses
            .sample(message(CallResponseKind::Done))
            .sample(message(CallResponseKind::Failed))
            .sample([2]),
    ]
}
