//! The transport's decoders: message frames, the hello, lane signals, and the records of TCP lanes.

use bytes::{Bytes, BytesMut};

use super::{connection::SideLaneKind, hello, message, slots, tcp};
use crate::{
    schema::{self, fuzzing::encoded},
    test_hooks::decoder::Decoder,
};

/// A message limit chosen so that mutated lengths fall both below and above it.
const LIMIT: usize = 4096;

pub(crate) fn decoders() -> Vec<Decoder> {
    let mut hello = Decoder::new("transport/hello", |bytes| {
        schema::decode_prefix::<hello::HelloMessage>(bytes).is_ok()
    });
    hello.samples = hello::samples().iter().map(encoded).collect();

    let report = tcp::TcpReport { sent: 300, received: 7 };
    let signals = Decoder::new("transport/signal", |bytes| {
        schema::decode_prefix::<hello::LaneSignal>(bytes).is_ok()
    })
    .sample(encoded(&hello::LaneSignal::requesting(SideLaneKind::Bulk)))
    .sample(encoded(&hello::LaneSignal::token(SideLaneKind::Bulk, [7; 16])))
    .sample(encoded(&hello::LaneSignal::requesting(SideLaneKind::Log)))
    .sample(encoded(&hello::LaneSignal::token(SideLaneKind::Log, [7; 16])))
    .sample(encoded(&hello::LaneSignal::TcpReport { token: [7; 16], report }))
    .sample(encoded(&hello::LaneSignal::TcpOpened { side: SideLaneKind::Log, token: [7; 16] }))
    .sample(encoded(&hello::LaneSignal::TcpClosed { token: [7; 16] }))
    .sample(encoded(&hello::LaneSignal::TcpLost { token: [7; 16] }));

    let whole: Vec<u8> = hello.samples.iter().flat_map(|body| framed(body)).collect();
    let messages = Decoder::new("transport/message", |bytes| messages(bytes).is_some())
        .sample(whole)
        .sample(framed(&[]))
        .sample(framed(&[1; LIMIT]));

    let headers = Decoder::new("transport/slot-header", |bytes| {
        bytes.first_chunk().is_some_and(|header| slots::slot_of(*header).is_some())
    })
    .sample([1, 7, 0, 0, 0, 0, 0, 0, 0])
    .sample([1, 255, 255, 255, 255, 255, 255, 255, 255]);

    let records = Decoder::new("transport/record", |bytes| tcp::decode_all(bytes, 7).is_ok())
        .sample([4, 0x0a, 2, 1, 7])
        .sample([0x80, 0, 0, 6, 0x0e, 2, 9, 2, 7, 7, 0x40, 3, 0x11, 2, 63]);

    vec![messages, hello, signals, headers, records]
}

/// Prefixes a message with its length, as on a stream.
pub(crate) fn framed(body: &[u8]) -> Vec<u8> {
    let mut buffer = BytesMut::new();
    message::put_length(&mut buffer, u32::try_from(body.len()).expect("samples are small"));
    buffer.extend_from_slice(body);
    buffer.to_vec()
}

/// All messages on a stream, arriving in two pieces; `None` if it is not a stream of messages.
pub(crate) fn messages(bytes: &[u8]) -> Option<Vec<Bytes>> {
    let mut arrived = Bytes::new();
    let mut messages = Vec::new();
    let (first, second) = bytes.split_at(bytes.len() / 2);
    for part in [first, second] {
        arrived = [&arrived[..], part].concat().into();
        while let Some(message) = message::take_message(&mut arrived, LIMIT).ok()? {
            messages.push(message);
        }
    }
    arrived.is_empty().then_some(messages)
}
