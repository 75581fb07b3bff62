//! Fuzz targets for the messages of callers and handlers.

use super::{
    caller::resolution::CallConversions,
    credit::StreamPosition,
    protocol::{CallHeader, CallResponseKind, HandlerTypes},
    report::FunctionProfile,
};
use crate::{
    schema::{evolution::Fidelity, fuzzing::encoded},
    test_hooks::decoder::Decoder,
    trace::TraceContext,
    transport::decode_message,
};

const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

fn profile() -> FunctionProfile {
    FunctionProfile::of::<(u8, String), Option<u64>, ()>(None, None)
}

pub(crate) fn decoders() -> Vec<Decoder> {
    let head = CallHeader {
        function: 7 << 60,
        types: 1,
        wait_ms: 30_000,
        length: 7,
        trace: TraceContext::from_headers([(&"traceparent", &PARENT), (&"tracestate", &"a=b")]),
        unusable: None,
        item: None,
    };
    let item = super::ItemAttempt {
        id: super::ItemId { source: 3, sequence: 4 },
        attempt: 2,
        is_suspect: true,
    };
    let of_item = CallHeader { item: Some(item), trace: None, ..head }.to_bytes();
    let calls = Decoder::new("functions/call", |bytes| {
        decode_message::<CallHeader>(bytes).is_ok_and(|head| {
            head.trace
                .and_then(TraceContext::checked)
                .is_none_or(|trace| TraceContext::from_headers(&trace.to_headers()).is_some())
        })
    });

    let responses = Decoder::new("functions/response", |bytes| {
        match CallResponseKind::split(&bytes.to_vec().into()) {
            Some((CallResponseKind::OtherTypes, theirs)) => {
                let Some(theirs) = HandlerTypes::decode(theirs) else { return false };
                // An incompatibility is a valid outcome.
                let _ = CallConversions::plan(&profile(), theirs, Fidelity::Lossless);
                true
            }
            other => other.is_some(),
        }
    });

    let grants =
        Decoder::new("functions/grant", |bytes| decode_message::<StreamPosition>(bytes).is_ok());

    let message =
        |kind: CallResponseKind| kind.with(&"a response".to_owned()).expect("text can be encoded");
    let other = || FunctionProfile::of::<u16, Option<u32>, ()>(None, None).handler_types(1);
    vec![
        grants.sample(encoded(&StreamPosition::default())),
        calls
            .sample(of_item)
            .sample(encoded(&head))
            .sample(encoded(&CallHeader { unusable: Some(9), ..head })),
        responses
            .sample(message(CallResponseKind::Done))
            .sample(message(CallResponseKind::Failed))
            .sample([2])
            .sample(other().into_response())
            .sample(HandlerTypes { layouts: None, ..other() }.into_response()),
    ]
}
