//! Channels that close when their subject ends, although handles still hold the subject's state.

use tokio::sync::{broadcast, watch};

use crate::util::sync::Mutex;

/// The sender of a broadcast channel. The channel is made for the first receiver, since its backlog
/// is allocated at once.
#[derive(Debug)]
pub(crate) struct EventSender<T>(Mutex<EventChannel<T>>);

#[derive(Debug)]
enum EventChannel<T> {
    Unused { backlog: usize },
    Open(broadcast::Sender<T>),
    Closed,
}

impl<T: Clone> EventSender<T> {
    pub(crate) const fn new(backlog: usize) -> Self {
        Self(Mutex::new(EventChannel::Unused { backlog }))
    }

    pub(crate) fn subscribe(&self) -> broadcast::Receiver<T> {
        let mut channel = self.0.lock();
        match &*channel {
            EventChannel::Unused { backlog } => {
                let (sender, receiver) = broadcast::channel(*backlog);
                *channel = EventChannel::Open(sender);
                receiver
            }
            EventChannel::Open(sender) => sender.subscribe(),
            EventChannel::Closed => broadcast::channel(1).1,
        }
    }

    pub(crate) fn send(&self, event: T) {
        if let EventChannel::Open(sender) = &*self.0.lock() {
            // It fails only if there is no receiver.
            let _ = sender.send(event);
        }
    }

    /// Receivers get the events that were sent, and then `Closed`.
    pub(crate) fn close(&self) {
        *self.0.lock() = EventChannel::Closed;
    }
}

/// The sender of a watch channel. The last value stays readable after [`StateSender::close`].
#[derive(Debug)]
pub(crate) struct StateSender<T> {
    sender: Mutex<Option<watch::Sender<T>>>,
    receiver: watch::Receiver<T>,
}

impl<T> StateSender<T> {
    pub(crate) fn new(state: T) -> Self {
        let (sender, receiver) = watch::channel(state);
        Self { sender: Mutex::new(Some(sender)), receiver }
    }

    pub(crate) fn borrow(&self) -> watch::Ref<'_, T> {
        self.receiver.borrow()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<T> {
        let mut receiver = self.receiver.clone();
        receiver.mark_unchanged();
        receiver
    }

    pub(crate) fn set(&self, state: T) {
        self.sender.lock().as_ref().map(|sender| sender.send_replace(state));
    }

    pub(crate) fn close(&self) {
        self.sender.lock().take();
    }
}
