//! A topic's state and its commands.

use std::{fmt, sync::Arc};

use bytes::{BufMut, BytesMut};
use serde::de::Error as _;

use super::{TopicCommand, encoding::TOPIC};
use crate::{
    collections::{
        handles::changes::ChangeSource,
        store::{
            CollectionKind, Columns, CommandContext, CurrentState, FieldServices, KindEncoding,
            OF_SUBSCRIBER, RowChange, RowInput, RowSink, StateWriter, cell, element::Element,
            row_command,
        },
        types::{
            value::Value,
            wire::{Malformed, StateReader, number_len, put_bytes, put_number},
        },
    },
    groups::{
        MemberState, Offset, Outbox,
        member::{content::RowCommand, full::MAX_CURSOR_LAG},
        replica::outbox::command::OutboxAddress,
        services::outbox::{OutboxItem, OutboxSource},
    },
    schema::{self, DecodeError, Schema, checked_schema_of},
    util::blob::BlobSlice,
};

/// Opcodes: the first byte of a command. The other one is [`OF_SUBSCRIBER`].
pub(in crate::collections) mod op {
    /// Items follow. The response is the offset of the last.
    pub(in crate::collections) const PUSH: u8 = 0;
}

/// The contents of a topic at one version: a plain value that is cheap to clone.
#[derive(Clone)]
pub struct TopicState<T: Value> {
    outbox: Outbox<TopicItem<T>>,
    /// The total encoded length of the items, with their times.
    bytes: usize,
    /// Like `bytes`, with the trimmed items, since this copy was created or decoded.
    pushed_bytes: u64,
}

/// An element, and the state's `pushed_bytes` before it. Only differences of those are the same on all members.
#[derive(Clone, Debug)]
pub struct TopicItem<T>(Arc<Element<T>>, u64);

impl<T> TopicItem<T> {
    fn stored_len(&self, offset: Offset) -> usize {
        number_len(offset.time_us) + self.0.framed_len()
    }
}

impl<T> PartialEq for TopicItem<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<T: Value> OutboxItem for TopicItem<T> {
    type Value = T;

    fn value(&self) -> T {
        self.0.copy()
    }

    fn encoded_len(&self) -> usize {
        self.0.encoded().len()
    }
}

/// A change of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TopicChange<T> {
    /// An item was appended.
    Pushed {
        /// Its offset.
        offset: Offset,
        /// The item.
        item: T,
    },
    /// The oldest items were dropped.
    Trimmed {
        /// The offset of the last of them.
        until: Offset,
    },
}

#[doc(hidden)]
#[derive(Debug)]
pub struct TopicKind<T>(std::marker::PhantomData<fn() -> T>);

pub(super) fn address(field: u32) -> OutboxAddress {
    let mut prefix = BytesMut::new();
    put_number(&mut prefix, field.into());
    prefix.put_u8(OF_SUBSCRIBER);
    OutboxAddress(prefix.freeze())
}

pub(super) fn source<T: Value>(
    core: &Arc<MemberState>,
    name: &'static str,
    field: u32,
    current: CurrentState<TopicState<T>>,
) -> OutboxSource<TopicItem<T>> {
    OutboxSource::new(core, &[name], address(field), move || Ok(current().outbox))
}

impl<T: Value> CollectionKind for TopicKind<T> {
    type State = TopicState<T>;
    type Event = TopicChange<TopicItem<T>>;

    const METHODS: &[&str] = &["push"];
    const IS_STRICT: bool = true;

    fn encoding() -> &'static KindEncoding {
        &TOPIC
    }

    fn schemas() -> Vec<Arc<Schema>> {
        vec![checked_schema_of::<T>()]
    }

    fn columns() -> Columns {
        vec![("offset", checked_schema_of::<String>()), ("item", checked_schema_of::<T>())]
    }

    fn rows(state: &Self::State, row: RowSink<'_>) {
        state.outbox.iter().all(|(at, item)| row(&[&cell(&at.to_string()), item.0.encoded()]));
    }

    fn row_change(event: &Self::Event) -> RowChange {
        match event {
            TopicChange::Pushed { offset, item } => {
                RowChange::new("pushed", &[&cell(&offset.to_string()), item.0.encoded()])
            }
            TopicChange::Trimmed { until } => RowChange::new(format!("trimmed up to {until}"), &[]),
        }
    }

    fn command_of_row(row: &mut RowInput<'_>) -> Result<RowCommand, String> {
        match row.is_removal {
            true => Err("only `keep` removes the items of a topic".into()),
            false => row_command(&TopicCommand::<T>::Push(row.cell()?)),
        }
    }

    fn step(
        state: &mut Self::State,
        CommandContext { mut input, at, response, events }: CommandContext<'_, Self::Event>,
    ) -> Result<(), Malformed> {
        let encoded = match input.byte()? {
            op::PUSH => {
                for element in input.take_all(|input| Element::take(input.bytes()?))? {
                    let item = TopicItem(element.clone(), state.pushed_bytes);
                    let offset = state.push(at.time_us, element);
                    events(TopicChange::Pushed { offset, item });
                }
                schema::encode_into(&state.outbox.end(), response)
            }
            OF_SUBSCRIBER => {
                let operation = schema::decode(input.0).or(Err(Malformed))?;
                let before = state.outbox.clone();
                let outcome = state.outbox.apply(operation, at.time_us);

                let until = state.outbox.trimmed();
                if state.outbox.len() < before.len() {
                    let trimmed = before.iter().take(before.len() - state.outbox.len());
                    state.bytes -= trimmed.map(|(at, item)| item.stored_len(at)).sum::<usize>();
                    events(TopicChange::Trimmed { until });
                }

                schema::encode_into(&outcome, response)
            }
            _ => return Err(Malformed),
        };

        // Plain data cannot fail to be encoded.
        encoded.or(Ok(()))
    }

    fn len(state: &Self::State) -> usize {
        state.len()
    }

    fn size(state: &Self::State) -> usize {
        let head = cell(&state.outbox.without_items::<u8>()).len();
        number_len(head as u64) + head + state.bytes
    }

    fn stored_size(state: &Self::State) -> usize {
        state.bytes
    }

    /// The outbox without its items, and then each item after its time.
    fn encode(state: &Self::State, out: &mut dyn StateWriter) {
        put_bytes(out.buffer(), &cell(&state.outbox.without_items::<u8>()));
        for (offset, item) in state.outbox.iter() {
            put_number(out.buffer(), offset.time_us);
            item.0.put_framed(out);
            out.end_entry();
        }
    }

    fn decode(bytes: BlobSlice<'_>) -> Result<Self::State, DecodeError> {
        let refused = |Malformed| DecodeError::custom("no topic");
        let mut input = StateReader::new(bytes);
        let head = input.take(|input| input.bytes().map(schema::decode::<Outbox<u8>>));
        let head = head.map_err(refused)??;

        let mut state = TopicState { outbox: head.without_items(), ..TopicState::default() };
        while !input.is_empty() {
            let item = input.take(|input| Ok((input.number()?, Element::decode(input.bytes()?)?)));
            let (time_us, element) = item.map_err(refused)?;
            state.push(time_us, element);
        }
        Ok(state)
    }

    fn event_bytes(event: &Self::Event) -> usize {
        match event {
            TopicChange::Pushed { item, .. } => item.0.bytes(),
            TopicChange::Trimmed { .. } => 0,
        }
    }

    fn lagging_cursor(state: &Self::State) -> Option<&str> {
        if (state.bytes as u64) < MAX_CURSOR_LAG {
            return None;
        }

        let (done, name) = state.outbox.slowest()?;
        let (_, TopicItem(_, before)) =
            state.outbox.after(state.outbox.offset_after(done)).next()?;
        (state.pushed_bytes - before >= MAX_CURSOR_LAG).then_some(name)
    }

    fn start(field: FieldServices<'_>, current: CurrentState<Self::State>) {
        source(field.core, field.name, field.number, current).start(field.access, &field.keep);
    }
}

impl<T: Value> ChangeSource for TopicKind<T> {
    type Change = TopicChange<T>;

    fn to_change(event: Self::Event) -> TopicChange<T> {
        match event {
            TopicChange::Pushed { offset, item } => {
                TopicChange::Pushed { offset, item: item.value() }
            }
            TopicChange::Trimmed { until } => TopicChange::Trimmed { until },
        }
    }
}

impl<T: Value> TopicState<T> {
    fn push(&mut self, time_us: u64, element: Arc<Element<T>>) -> Offset {
        let framed_len = element.framed_len();
        let offset = self.outbox.push_at(time_us, TopicItem(element, self.pushed_bytes));

        let stored_len = number_len(offset.time_us) + framed_len;
        self.bytes += stored_len;
        self.pushed_bytes += stored_len as u64;
        offset
    }

    /// Returns the offset of the last item that was pushed; [`Offset::START`] before the first.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.outbox.end()
    }

    /// Returns the number of items that are kept.
    #[must_use]
    pub fn len(&self) -> usize {
        self.outbox.len()
    }

    /// Returns true if no item is kept.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.outbox.is_empty()
    }

    /// Iterates over the items that are kept, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (Offset, &T)> {
        self.outbox.iter().map(|(offset, item)| (offset, item.0.value()))
    }

    /// Returns each named subscriber with the number of items that it has not marked done.
    pub fn lags(&self) -> impl Iterator<Item = (&str, u64)> {
        self.outbox.lags()
    }

    /// See [`Outbox::has_room`].
    #[must_use]
    pub fn has_room(&self, subscriber: &str, capacity: usize) -> bool {
        self.outbox.has_room(subscriber, capacity)
    }

    /// Converts each item for a [migration](crate::guide::upgrading), and keeps the offsets and the
    /// subscribers' cursors.
    ///
    /// # Panics
    /// If a new item cannot be encoded. That fails the migration.
    #[must_use]
    pub fn map<U: Value>(&self, mut convert: impl FnMut(&T) -> U) -> TopicState<U> {
        let mut state = TopicState { outbox: self.outbox.without_items(), ..TopicState::default() };
        for (offset, item) in self.iter() {
            state.push(offset.time_us, Element::migrated(convert(item)));
        }
        state
    }
}

impl<T: Value> Default for TopicState<T> {
    fn default() -> Self {
        Self { outbox: Outbox::default(), bytes: 0, pushed_bytes: 0 }
    }
}

/// States are equal if they hold the same cursors, and items with the same offsets and encodings.
impl<T: Value> PartialEq for TopicState<T> {
    fn eq(&self, other: &Self) -> bool {
        self.outbox == other.outbox
    }
}

impl<T: Value> Eq for TopicState<T> {}

impl<T: Value + fmt::Debug> fmt::Debug for TopicState<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}
