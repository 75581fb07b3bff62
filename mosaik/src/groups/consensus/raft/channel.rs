//! Openraft's channels, with boxed messages.
//!
//! A tokio channel allocates 32 messages at a time, and openraft's messages take hundreds of bytes
//! each. Unboxed, the empty channels would be most of an idle group's memory.

use std::{future::poll_fn, task::Context};

use openraft::{
    OptionalSend,
    async_runtime::{Mpsc, MpscReceiver, MpscSender, MpscWeakSender, SendError, TryRecvError},
};
use tokio::sync::mpsc;

use super::runtime::Runtime;

pub(crate) struct BoxedChannel;

/// One end of a [`BoxedChannel`].
#[derive(Clone)]
pub(crate) struct ChannelEnd<E>(E);

impl Mpsc for BoxedChannel {
    type Sender<T: OptionalSend> = ChannelEnd<mpsc::Sender<Box<T>>>;
    type Receiver<T: OptionalSend> = ChannelEnd<mpsc::Receiver<Box<T>>>;
    type WeakSender<T: OptionalSend> = ChannelEnd<mpsc::WeakSender<Box<T>>>;

    fn channel<T: OptionalSend>(buffer: usize) -> (Self::Sender<T>, Self::Receiver<T>) {
        let (sender, receiver) = mpsc::channel(buffer);
        (ChannelEnd(sender), ChannelEnd(receiver))
    }
}

impl<T: OptionalSend> MpscSender<BoxedChannel, T> for ChannelEnd<mpsc::Sender<Box<T>>> {
    fn send(&self, message: T) -> impl Future<Output = Result<(), SendError<T>>> + OptionalSend {
        let message = Box::new(message);
        async move { self.0.send(message).await.map_err(|error| SendError(*error.0)) }
    }

    fn downgrade(&self) -> ChannelEnd<mpsc::WeakSender<Box<T>>> {
        ChannelEnd(self.0.downgrade())
    }
}

impl<T: OptionalSend> MpscWeakSender<BoxedChannel, T> for ChannelEnd<mpsc::WeakSender<Box<T>>> {
    fn upgrade(&self) -> Option<ChannelEnd<mpsc::Sender<Box<T>>>> {
        self.0.upgrade().map(ChannelEnd)
    }
}

impl<T: OptionalSend> MpscReceiver<T> for ChannelEnd<mpsc::Receiver<Box<T>>> {
    async fn recv(&mut self) -> Option<T> {
        let mut has_waited = false;
        let poll = |cx: &mut Context<'_>| {
            let polled = self.0.poll_recv(cx);
            has_waited |= polled.is_pending();
            polled
        };
        let message = poll_fn(poll).await;

        Runtime::record_receipt(has_waited);
        message.map(|message| *message)
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        let received = self.0.try_recv().inspect(|_| Runtime::record_receipt(false));
        received.map(|message| *message).map_err(|error| match error {
            mpsc::error::TryRecvError::Empty => TryRecvError::Empty,
            mpsc::error::TryRecvError::Disconnected => TryRecvError::Disconnected,
        })
    }
}
