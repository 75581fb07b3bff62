//! Channels that close when their subject ends, although handles still hold the subject's state.

use tokio::sync::{broadcast, watch};

use crate::util::sync::{Mutex, RwLock};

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

/// The sender of a watch channel. Its state can still be set and read after [`StateSender::close`].
#[derive(Debug)]
pub(crate) struct StateSender<T>(RwLock<StateChannel<T>>);

#[derive(Debug)]
enum StateChannel<T> {
    Open(watch::Sender<T>),
    Closed(T),
}

impl<T: Clone> StateSender<T> {
    pub(crate) fn new(state: T) -> Self {
        Self(RwLock::new(StateChannel::Open(watch::Sender::new(state))))
    }

    pub(crate) fn get(&self) -> T {
        match &*self.0.read() {
            StateChannel::Open(sender) => sender.borrow().clone(),
            StateChannel::Closed(state) => state.clone(),
        }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<T> {
        match &*self.0.read() {
            StateChannel::Open(sender) => sender.subscribe(),
            StateChannel::Closed(state) => watch::channel(state.clone()).1,
        }
    }

    pub(crate) fn set(&self, state: T) {
        // Only a read lock while a receiver's borrow may block the sender.
        if let StateChannel::Open(sender) = &*self.0.read() {
            sender.send_replace(state);
            return;
        }
        *self.0.write() = StateChannel::Closed(state);
    }

    pub(crate) fn close(&self) {
        let mut channel = self.0.write();
        if let StateChannel::Open(sender) = &*channel {
            let state = sender.borrow().clone();
            *channel = StateChannel::Closed(state);
        }
    }
}
