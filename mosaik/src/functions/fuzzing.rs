//! Fuzz targets for the messages of callers and handlers.

use super::{
    protocol::{CallHeader, CallResponseKind},
    report::FunctionProfile,
};
use crate::{
    id::FunctionId,
    schema::{declaration::TypeReport, fuzzing::encoded},
    test_hooks::decoder::Decoder,
    trace::TraceContext,
    transport::decode_message,
};

const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

fn types() -> Vec<TypeReport> {
    FunctionProfile::of::<(u8, String), Option<u64>, ()>(None, None).types(FunctionId::zero())
}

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
        match CallResponseKind::split(&bytes.to_vec().into()) {
            Some((CallResponseKind::OtherTypes, theirs)) => decode_message::<Vec<_>>(theirs)
                .map(|theirs| TypeReport::first_difference(&types(), &theirs, "there"))
                .is_ok(),
            other => other.is_some(),
        }
    });
    let message =
        |kind: CallResponseKind| kind.with(&"a response".to_owned()).expect("text can be encoded");
    vec![
        calls.sample(encoded(&head)),
        responses
            .sample(message(CallResponseKind::Done))
            .sample(message(CallResponseKind::Failed))
            .sample([2])
            .sample(CallResponseKind::OtherTypes.with(&types()).expect("types can be encoded")),
    ]
}
