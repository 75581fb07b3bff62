//! Reads the data of all subscriptions of a consumer straight from the transport's chunks, in the
//! task that polls the consumer.
//!
//! There is no queue of items and no task in between. Unread data stay in the transport, whose
//! flow control holds the producers back.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::task::AtomicWaker;

use super::{
    budget::Budget,
    events::ConsumerEvents,
    inflow::{BufferingStatus, HeldBytes},
    source::{ItemSource, SourceEnd, TakenSignal},
};
use crate::{
    eligibility::Waiters,
    streams::{
        codec::CodecError,
        frames::{DataFrame, FrameError},
        meter::ConsumerMeter,
        protocol::{ConsumerMessage, StreamOffset},
        status::Stats,
    },
    util::sync::Mutex,
};

/// The most items of one producer that the application gets while another's wait. A chunk of the transport may
/// hold tens of thousands.
const ITEMS_PER_TURN: u32 = 256;

/// The queue of one producer's sources, called a lane in this module. The data of an earlier
/// subscription are read before those of its successor.
#[derive(Debug)]
struct SourceQueue {
    number: u64,
    sources: VecDeque<ItemSource>,
    /// The position at which the last source ended; `None` if it was complete.
    offset: Option<StreamOffset>,
    /// No more sources come.
    retired: bool,
    wakes: Arc<SourceQueueWaker>,
    waker: Waker,
    /// True if data were read since this lane became the current one.
    has_read: bool,
    /// The items that are left of its turn.
    items_left: u32,
}

#[derive(Debug)]
pub(super) struct Reader {
    lanes: BTreeMap<u64, SourceQueue>,
    /// The lane that is being read.
    current: Option<SourceQueue>,
    signal: Arc<ReadySources>,
    events: Arc<ConsumerEvents>,
    meter: Arc<ConsumerMeter>,
    budget: Budget,
    held: HeldBytes,
    closed: bool,
    next_key: u64,
}

impl Reader {
    pub(super) fn new(events: Arc<ConsumerEvents>, meter: Arc<ConsumerMeter>) -> Self {
        Self {
            events,
            meter,
            budget: Budget::new(),
            held: HeldBytes::default(),
            lanes: BTreeMap::new(),
            current: None,
            signal: Arc::new(ReadySources::default()),
            closed: false,
            next_key: 0,
        }
    }

    fn lane(&mut self, number: u64) -> Option<&mut SourceQueue> {
        match &mut self.current {
            Some(lane) if lane.number == number => Some(lane),
            _ => self.lanes.get_mut(&number),
        }
    }

    /// The lane with this number, which may be new.
    fn lane_or_new(&mut self, number: u64) -> &mut SourceQueue {
        match &mut self.current {
            Some(lane) if lane.number == number => lane,
            _ => self.lanes.entry(number).or_insert_with(|| SourceQueue::new(number, &self.signal)),
        }
    }

    /// Records the start position of a source before it is added. If that source never arrives,
    /// items from this position on count as missing.
    pub(super) fn expect(&mut self, number: u64, offset: StreamOffset) {
        let lane = self.lane_or_new(number);
        if lane.sources.is_empty() {
            lane.offset.get_or_insert(offset);
        }
    }

    /// Adds a source to a lane.
    pub(super) fn add(&mut self, number: u64, source: ItemSource) {
        let events = self.events.clone();
        let lane = self.lane_or_new(number);
        lane.add(source, &events);
        lane.waker.wake_by_ref();
    }

    /// Drops a lane with all that was not read.
    pub(super) fn cut(&mut self, number: u64) {
        self.lanes.remove(&number);
        self.current.take_if(|lane| lane.number == number);
    }

    /// Drops the source that uses the signal `taken`: other members of the share group will get its
    /// unread data. Those of a producer that ended before are kept.
    pub(super) fn abandon(&mut self, number: u64, taken: &Arc<TakenSignal>) {
        if let Some(lane) = self.lane(number) {
            lane.sources.retain(|source| !source.uses_signal(taken));
        }
    }

    /// Responds to a recall for the source that uses the signal `taken`.
    pub(super) fn return_unread(
        &mut self,
        number: u64,
        taken: &Arc<TakenSignal>,
        sent: u64,
    ) -> Option<u64> {
        let lane = self.lane(number)?;
        let source = lane.sources.iter_mut().find(|source| source.uses_signal(taken))?;
        let count = source.return_unread(sent, lane.wakes.queued.load(Ordering::Acquire))?;
        // The application's next attempt to read must reach this source, which then reports it.
        lane.waker.wake_by_ref();
        Some(count)
    }

    /// Takes back a lane's report that the application is idle.
    pub(super) fn set_busy(&mut self, number: u64) {
        if let Some(lane) = self.lane(number)
            && lane.sources.front_mut().is_some_and(ItemSource::set_busy)
        {
            // The application's next attempt to read must reach this lane, which then reports it.
            lane.waker.wake_by_ref();
        }
    }

    /// Discards the unread items that ended producers have handed over. Returns their number.
    pub(super) fn discard_handed_over(&mut self) -> u64 {
        let lanes = self.lanes.values_mut().chain(&mut self.current);
        lanes.flat_map(|lane| &mut lane.sources).map(ItemSource::discard_handed_over).sum()
    }

    /// Drops a lane's unread data, but keeps the application's position.
    pub(super) fn drop_unread(&mut self, number: u64) {
        if let Some(lane) = self.lane(number) {
            lane.offset = lane.current_offset();
            lane.sources.clear();
        }
    }

    /// Marks a lane for removal once all of it has been read.
    pub(super) fn retire(&mut self, number: u64) {
        let Some(lane) = self.lane(number) else { return };
        lane.retired = true;
        if lane.sources.is_empty() {
            self.cut(number);
        }
    }

    /// The position of the next item that the application gets from a lane.
    pub(super) fn offset(&mut self, number: u64) -> Option<StreamOffset> {
        self.lane(number)?.current_offset()
    }

    /// Returns the acknowledgement to send, if the lane's current source uses the signal `taken`.
    pub(super) fn acknowledge(
        &mut self,
        number: u64,
        taken: &Arc<TakenSignal>,
    ) -> Option<ConsumerMessage> {
        let source = self.lane(number)?.sources.front_mut()?;
        source.uses_signal(taken).then(|| source.acknowledge())
    }

    /// Buffers data of the source that uses the signal `taken`. Only one task per lane may poll it.
    pub(super) fn poll_hold(
        &mut self,
        number: u64,
        taken: &Arc<TakenSignal>,
        cx: &mut Context<'_>,
    ) -> Poll<BufferingStatus> {
        let total = self.held.clone();
        let Some(lane) = self.lane(number) else { return Poll::Ready(BufferingStatus::Refused) };
        let Some(source) = lane.sources.iter_mut().find(|source| source.uses_signal(taken)) else {
            return Poll::Ready(BufferingStatus::Refused);
        };

        // The transport wakes one waker for each stream: the lane's, which wakes this one as well.
        lane.wakes.holder.register(cx.waker());
        let held = source.poll_hold(&mut Context::from_waker(&lane.waker), &total);
        if held.is_ready() {
            lane.waker.wake_by_ref();
        }
        held
    }

    /// Drops a lane's ended and empty sources, so that their end is noticed even if the consumer is
    /// not polled.
    pub(super) fn poll_ended(&mut self, number: u64) {
        let lane = match &mut self.current {
            Some(lane) if lane.number == number => lane,
            _ => match self.lanes.get_mut(&number) {
                Some(lane) => lane,
                None => return,
            },
        };

        let waker = lane.waker.clone();
        let mut cx = Context::from_waker(&waker);
        while let Some(source) = lane.sources.front_mut()
            && source.splitter.is_empty()
            && source.reserve_frame(&self.budget, &waker)
            && let Poll::Ready(Some(end)) = source.poll_fill(&mut cx)
        {
            self.meter.count_end(&end);
            lane.end_source(end, &self.events);
        }

        if lane.sources.is_empty() && lane.retired {
            self.cut(number);
        } else {
            // Queue the lane, since data may have been read above.
            waker.wake_by_ref();
        }
    }

    /// The memory budget for partial frames.
    pub(super) fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Ends the sources that have an overdue partial frame and no more data ready to read.
    pub(super) fn end_overdue(&mut self) {
        for lane in self.lanes.values_mut().chain(&mut self.current) {
            let waker = lane.waker.clone();
            let Some(source) = lane.sources.front_mut() else { continue };
            if !source.is_overdue() || !source.splitter.is_empty() {
                continue;
            }

            let end = match source.poll_fill(&mut Context::from_waker(&waker)) {
                Poll::Pending => Some(SourceEnd::Malformed(FrameError::Overdue)),
                Poll::Ready(end) => end,
            };
            if let Some(end) = end {
                self.meter.count_end(&end);
                lane.end_source(end, &self.events);
            }
            waker.wake_by_ref();
        }
    }

    /// Removes the waker of the handle with this key.
    pub(super) fn forget(&mut self, key: u64) {
        self.signal.0.lock().waiting.forget(key);
    }

    /// A key for one handle.
    pub(super) fn new_key(&mut self) -> u64 {
        self.next_key += 1;
        self.next_key
    }

    /// Nothing more will be added: the stream of items ends when nothing is left.
    pub(super) fn close(&mut self) {
        self.closed = true;
        self.signal.wake_all();
    }

    pub(super) fn poll_closed(&self, waiter: Option<(u64, &Waker)>) -> Poll<()> {
        if self.closed {
            return Poll::Ready(());
        }
        if let Some((key, waker)) = waiter {
            self.signal.0.lock().waiting.register(key, waker);
        }
        Poll::Pending
    }

    /// Polls for the next item, and passes it to `wrap` with its source and redelivery flag. If
    /// there is none, registers `waiter` (a handle's key and waker), if given.
    #[inline]
    pub(super) fn poll_next<D, T>(
        &mut self,
        waiter: Option<(u64, &Waker)>,
        decode: impl Fn(&[u8]) -> Result<D, CodecError>,
        total: &Stats,
        wrap: impl FnOnce(D, &ItemSource, bool) -> T,
    ) -> Poll<Option<T>> {
        loop {
            let Some(lane) = &mut self.current else {
                match self.signal.next_ready(waiter) {
                    Some(number) => {
                        self.current = self.lanes.remove(&number).map(SourceQueue::woken)
                    }
                    None if self.closed => return Poll::Ready(None),
                    None => return Poll::Pending,
                }
                continue;
            };
            if lane.items_left == 0 {
                self.end_turn();
                continue;
            }
            let Some(source) = lane.sources.front_mut() else {
                self.park_current();
                continue;
            };

            let end = match source.splitter.next() {
                Ok(Some(DataFrame::Item(_))) if source.position.has_next() => {
                    source.skip_duplicate();
                    continue;
                }
                Ok(Some(DataFrame::Item(frame))) => {
                    let bytes = frame.len();
                    let decoded = match &mut source.converter {
                        None => decode(frame),
                        Some(converter) => converter.decode(frame, &decode),
                    };
                    match decoded {
                        Ok(item) => {
                            let redelivered = source.count(bytes);
                            total.count(1, bytes);
                            lane.items_left -= 1;
                            return Poll::Ready(Some(wrap(item, source, redelivered)));
                        }
                        Err(error) => {
                            self.meter.count_undecodable();
                            if source.skip_undecodable(bytes, &error, &self.events) {
                                continue;
                            }
                            SourceEnd::Undecodable(error)
                        }
                    }
                }
                Ok(Some(DataFrame::Mark(mark))) => {
                    source.apply_mark(mark, &self.events);
                    continue;
                }
                Ok(None) => match self.read_more() {
                    Some(end) => end,
                    None => continue,
                },
                Err(error) => SourceEnd::Malformed(error),
            };

            if let Some(lane) = &mut self.current {
                self.meter.count_end(&end);
                lane.end_source(end, &self.events);
            }
        }
    }

    /// Queues the current lane behind the others that are ready. Without those, its next turn begins.
    fn end_turn(&mut self) {
        let Some(mut lane) = self.current.take() else { return };
        if self.signal.has_ready() {
            lane.waker.wake_by_ref();
            self.lanes.insert(lane.number, lane);
        } else {
            lane.items_left = ITEMS_PER_TURN;
            self.current = Some(lane);
        }
    }

    /// Parks the current lane, which is empty, or drops it if it is retired.
    fn park_current(&mut self) {
        if let Some(lane) = self.current.take()
            && !lane.retired
        {
            self.lanes.insert(lane.number, lane);
        }
    }

    /// Reads more from the current lane, or parks it if it has no data or other lanes are ready.
    fn read_more(&mut self) -> Option<SourceEnd> {
        let mut lane = self.current.take()?;
        if self.signal.has_ready() && lane.has_read {
            lane.waker.wake_by_ref();
            self.lanes.insert(lane.number, lane);
            return None;
        }

        let source = lane.sources.front_mut()?;
        let mut cx = Context::from_waker(&lane.waker);
        let may_read = source.reserve_frame(&self.budget, &lane.waker);
        let polled = if may_read { source.poll_fill(&mut cx) } else { Poll::Pending };
        let Poll::Ready(end) = polled else {
            source.set_idle();
            self.lanes.insert(lane.number, lane);
            return None;
        };

        lane.has_read = true;
        self.current = Some(lane);
        end
    }
}

impl SourceQueue {
    fn new(number: u64, signal: &Arc<ReadySources>) -> Self {
        let queued = AtomicBool::new(false);
        let holder = AtomicWaker::new();
        let wakes = Arc::new(SourceQueueWaker { number, queued, holder, signal: signal.clone() });
        let waker = Waker::from(wakes.clone());

        Self {
            number,
            sources: VecDeque::new(),
            offset: None,
            retired: false,
            wakes,
            waker,
            has_read: false,
            items_left: ITEMS_PER_TURN,
        }
    }

    /// The position of the next item for the application.
    fn current_offset(&self) -> Option<StreamOffset> {
        self.sources.front().map_or(self.offset, ItemSource::offset)
    }

    fn add(&mut self, source: ItemSource, events: &ConsumerEvents) {
        let resumes = match (self.current_offset(), source.offset()) {
            (Some(now), Some(from)) => now.epoch == from.epoch && from.next <= now.next,
            _ => false,
        };
        if resumes {
            // The new source repeats the unread data of the broken one.
            self.offset = self.current_offset();
            self.sources.clear();
        }

        self.sources.push_back(source);
        if self.sources.len() == 1 {
            self.follow(events);
        }
    }

    /// The first source has ended: goes on with the next one, if there is one.
    fn end_source(&mut self, end: SourceEnd, events: &ConsumerEvents) {
        let Some(source) = self.sources.pop_front() else { return };
        self.offset = if end == SourceEnd::Complete { None } else { source.offset() };
        source.end(end);
        self.follow(events);
    }

    /// Aligns the new front source with the application's position.
    fn follow(&mut self, events: &ConsumerEvents) {
        let offset = self.offset;
        if let Some(source) = self.sources.front_mut() {
            source.follow(offset, events);
        }
    }

    /// Prepares the lane to become the current one; from now on it can be queued again.
    fn woken(mut self) -> Self {
        self.wakes.queued.store(false, Ordering::Release);
        self.has_read = false;
        self.items_left = ITEMS_PER_TURN;
        self
    }
}

/// The queue of lanes that may have data, and the handles that wait for one.
#[derive(Debug, Default)]
struct ReadySources(Mutex<ReadySourcesState>);

#[derive(Debug, Default)]
struct ReadySourcesState {
    ready: VecDeque<u64>,
    waiting: Waiters,
}

impl ReadySources {
    fn next_ready(&self, waiter: Option<(u64, &Waker)>) -> Option<u64> {
        let mut pending = self.0.lock();
        let ready = pending.ready.pop_front();
        if let (None, Some((key, waker))) = (ready, waiter) {
            pending.waiting.register(key, waker);
        }
        ready
    }

    fn has_ready(&self) -> bool {
        !self.0.lock().ready.is_empty()
    }

    /// Wakes all waiting clones of the consumer, since any of them may have stopped polling.
    fn wake_all(&self) {
        let woken = self.0.lock().waiting.take();
        woken.wake();
    }
}

/// Puts its lane into the queue when the transport has something for it.
#[derive(Debug)]
struct SourceQueueWaker {
    number: u64,
    queued: AtomicBool,
    /// The task that takes data into memory, if one does.
    holder: AtomicWaker,
    signal: Arc<ReadySources>,
}

impl Wake for SourceQueueWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.holder.wake();
        if !self.queued.swap(true, Ordering::AcqRel) {
            self.signal.0.lock().ready.push_back(self.number);
            self.signal.wake_all();
        }
    }
}
