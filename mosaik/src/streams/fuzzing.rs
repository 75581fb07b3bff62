//! Fuzz targets for the control messages and data frames of streams.

use bytes::Bytes;

use super::{
    consumer::{conversion::ItemConverter, position::ConsumerPosition},
    frames::{self, DataFrame, FrameMark, Splitter},
    protocol::{
        self, ConsumerMessage, From, ProducerMessage, StreamOffset, StreamTypeMismatch, Subscribe,
        SubscribeRefusal, VERSION,
    },
};
use crate::{
    id::StreamId,
    schema::{self, checked_schema_of, fuzzing::encoded},
    test_hooks::decoder::Decoder,
};

pub(crate) fn decoders() -> Vec<Decoder> {
    let id = StreamId::from("a stream");
    let subscribe = |fingerprint, slot, from, group| Subscribe {
        version: VERSION,
        stream: id,
        fingerprint,
        slot,
        consumer: 7,
        from,
        group,
        layout: fingerprint,
        reads_requests: true,
    };
    let subscriptions = Decoder::new("streams/subscribe", |bytes| {
        schema::decode_prefix::<Subscribe>(bytes).is_ok()
    })
    .sample(encoded(&subscribe(Some(id), 1, From::Live, None)))
    .sample(encoded(&subscribe(None, u64::MAX, From::Retained, Some(id))))
    .sample(encoded(&subscribe(
        None,
        2,
        From::At(StreamOffset { epoch: u64::MAX, next: 9 }),
        None,
    )));

    let acknowledgements = Decoder::new("streams/word", |bytes| {
        schema::decode_prefix::<ConsumerMessage>(bytes).is_ok()
    })
    .sample(encoded(&ConsumerMessage::Taken(u64::MAX)))
    .sample(encoded(&ConsumerMessage::Held { complete: true }))
    .sample(encoded(&ConsumerMessage::CanRead(true)))
    .sample(encoded(&ConsumerMessage::Alive))
    .sample(encoded(&ConsumerMessage::Idle(7)))
    .sample(encoded(&ConsumerMessage::Returned(Some(u64::MAX))));

    let layout = encoded(&**checked_schema_of::<Vec<u16>>().layout().expect("it is checked"));
    let layouts = Decoder::new("streams/layout", |bytes| {
        ItemConverter::plan(Some(&checked_schema_of::<Vec<u64>>()), Some(bytes)).is_ok()
    })
    .sample(layout.clone());

    let mismatch = StreamTypeMismatch { producer: id, consumer: id, schema: Some(vec![1; 30]) };
    let responses = Decoder::new("streams/answer", |bytes| {
        schema::decode_prefix::<ProducerMessage>(bytes).is_ok()
    })
    .sample(encoded(&ProducerMessage::Accepted(StreamOffset { epoch: u64::MAX, next: 7 })))
    .sample(encoded(&ProducerMessage::Refused(SubscribeRefusal { code: 10_509, mismatch: None })))
    .sample(encoded(&ProducerMessage::Refused(SubscribeRefusal {
        code: 10_409,
        mismatch: Some(mismatch),
    })))
    .sample(encoded(&ProducerMessage::AskAgain))
    .sample(encoded(&ProducerMessage::Ended { code: 10_413 }))
    .sample(encoded(&ProducerMessage::Layout(Some(layout.into()))))
    .sample(encoded(&ProducerMessage::Layout(None)))
    .sample(encoded(&ProducerMessage::Closing))
    .sample(encoded(&ProducerMessage::Probe))
    .sample(encoded(&ProducerMessage::ReportIdle))
    .sample(encoded(&ProducerMessage::Recall(u64::MAX)));

    let mut requests =
        Decoder::new("streams/request", |bytes| protocol::read_request(bytes).is_ok());
    requests.samples = subscriptions.samples.clone();
    // Only the current version is accepted.
    requests.refused = vec![encoded(&(VERSION + 1, "whatever"))];

    let marked = marked(&[FrameMark::Skipped(3), FrameMark::Redelivered(1), FrameMark::Unknown]);
    let items = Decoder::new("streams/frames", split)
        .sample(framed(&[1, 20, 300, 0, 0, 7]))
        .sample(framed(&[5000, 1, 1]))
        .sample(marked.clone());

    let at = |next: u64| next.to_le_bytes().to_vec();
    let positions = Decoder::new("streams/position", stand)
        .sample([at(9), framed(&[1, 2, 3])].concat())
        .sample([at(2), marked.clone()].concat())
        .sample([at(0), marked].concat())
        .sample(
            [at(u64::MAX), framed(&[1]), self::marked(&[FrameMark::Skipped(u64::MAX)])].concat(),
        )
        .sample([at(1), self::marked(&[FrameMark::Redelivered(u64::MAX)])].concat());

    vec![subscriptions, requests, acknowledgements, responses, layouts, items, positions]
}

/// Marks, and an item after each.
fn marked(marks: &[FrameMark]) -> Vec<u8> {
    marks.iter().flat_map(|mark| [&mark.encode()[..], &framed(&[2])].concat()).collect()
}

/// Applies a producer's start position, items and marks to a consumer's position.
fn stand(bytes: &[u8]) -> bool {
    let Some((next, rest)) = bytes.split_first_chunk() else { return false };
    // The number 0 stands for a share group.
    let next = Some(u64::from_le_bytes(*next)).filter(|next| *next > 0);
    let mut position = ConsumerPosition::new(next.map(|next| StreamOffset { epoch: 1, next }));
    position.follow(StreamOffset { epoch: 1, next: 5 });

    split_with(rest, |item| match item {
        DataFrame::Item(_) if position.has_next() => position.skip_duplicate(),
        DataFrame::Item(_) => drop(position.take()),
        DataFrame::Mark(mark) => drop(position.apply_mark(mark)),
    })
}

fn framed(sizes: &[usize]) -> Vec<u8> {
    let mut out = Vec::new();
    for (size, byte) in sizes.iter().zip(1..) {
        let (prefix, length) = frames::prefix(*size);
        out.extend_from_slice(&prefix[..length]);
        out.extend(std::iter::repeat_n(byte, *size));
    }
    out
}

/// Splits a stream of frames that arrives in chunks, whose size the first byte gives.
fn split(bytes: &[u8]) -> bool {
    split_with(bytes, |_| {})
}

fn split_with(bytes: &[u8], mut take: impl FnMut(DataFrame<'_>)) -> bool {
    let size = bytes.first().map_or(1, |byte| usize::from(*byte) * 7 + 1);
    let mut splitter = Splitter::new();
    let mut chunks = bytes.chunks(size).map(Bytes::copy_from_slice).peekable();

    while chunks.peek().is_some() {
        let mut filled = 0;
        for (slot, chunk) in splitter.buffers().iter_mut().zip(&mut chunks) {
            *slot = chunk;
            filled += 1;
        }
        splitter.filled(filled, 100);

        loop {
            match splitter.next() {
                Ok(Some(item)) => take(item),
                Ok(None) => break,
                Err(_) => return false,
            }
        }
    }
    splitter.end().is_ok()
}
