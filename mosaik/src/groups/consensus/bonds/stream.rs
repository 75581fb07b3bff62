//! Serves the stream of a bond, from the end of the handshake on.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{sync::mpsc, time::timeout};

use super::{
    append,
    bond::{BondEvent, BondHandle},
    group::{BondGroup, WorkerGone},
    protocol::BondMessage,
};
use crate::{
    groups::types::ids::MemberId,
    system::tasks::Tasks,
    transport::{CloseReason, LogSlot, MessageError, MessageReader, MessageWriter, decode_message},
};

/// The longest time to write the queued messages when this side leaves.
const GOODBYE: Duration = Duration::from_millis(200);

/// A new bond, and both directions of its stream.
pub(super) struct BondStream {
    pub(super) group: Arc<BondGroup>,
    pub(super) bond: BondHandle,
    pub(super) reader: MessageReader,
    pub(super) writer: MessageWriter,
    pub(super) frames: mpsc::Receiver<Bytes>,
    pub(super) log_slot: LogSlot,
}

impl BondStream {
    /// Serves the bond until it ends, then removes it from the group.
    pub(super) async fn run(self) -> CloseReason {
        let Self { group, bond, mut reader, mut writer, mut frames, log_slot } = self;
        let state = bond.state().clone();
        let from = bond.member();
        let tasks = group.tasks.for_peer(&bond.peer()).child();
        let _ending = (tasks.cancel_on_drop(), state.ended.clone().drop_guard());

        let reason = tokio::select! {
            reason = read(&group, bond, &mut reader) => Some(reason),
            Err(error) = write(&mut frames, &mut writer) => Some(reason_of(&error)),
            reason = take_appends(&group, from, log_slot, &tasks) => Some(reason),
            reason = state.ended() => Some(reason),
            () = group.tasks.token().cancelled() => None,
        };

        state.end(reason.unwrap_or(CloseReason::GracefulShutdown));
        frames.close();
        match reason {
            Some(reason) => {
                writer.reset(reason);
                reader.stop(reason);
            }
            None => match timeout(GOODBYE, write(&mut frames, &mut writer)).await {
                Ok(Ok(())) => writer.finish(),
                _ => writer.reset(CloseReason::GracefulShutdown),
            },
        }

        group.remove_ended(&state).await;
        state.reason()
    }
}

/// Writes queued messages until the queue is closed. Cancel safe.
async fn write(
    queue: &mut mpsc::Receiver<Bytes>,
    writer: &mut MessageWriter,
) -> Result<(), MessageError> {
    while let Some(message) = queue.recv().await {
        writer.send_bytes(message).await?;
    }
    writer.flush().await
}

/// Passes the peer's messages to the group's worker, until the stream or the worker ends.
async fn read(group: &BondGroup, mut bond: BondHandle, reader: &mut MessageReader) -> CloseReason {
    loop {
        let message = match reader.next_bytes().await {
            Ok(Some(message)) => message,
            Ok(None) => return CloseReason::GracefulShutdown,
            Err(error) => return reason_of(&error),
        };
        group.traffic.received.add(message.len());

        let from = bond.member();
        let is_taken = match decode_message(&message) {
            Ok(BondMessage::Identity { session, observer, status }) => {
                match group.renamed(&bond, session, observer, status).await {
                    Ok(renamed) => {
                        bond = renamed;
                        true
                    }
                    Err(WorkerGone) => false,
                }
            }
            Ok(BondMessage::Status(status)) => group.report_status(&bond, status).await.is_ok(),
            Ok(BondMessage::Notice(message)) => {
                group.events.send(Box::new(BondEvent::Message { from, message })).await.is_ok()
            }
            Ok(BondMessage::Welcome) | Err(MessageError::Unknown) => true,
            Err(_) => return CloseReason::ProtocolViolation,
        };
        if !is_taken {
            return CloseReason::GracefulShutdown;
        }
    }
}

/// Accepts the member's append streams. A new stream cancels the one before.
async fn take_appends(
    group: &BondGroup,
    from: MemberId,
    mut slot: LogSlot,
    tasks: &Tasks,
) -> CloseReason {
    let mut current = tasks.child();
    loop {
        let (send, recv) = match slot.accept().await {
            Ok(stream) => stream,
            Err(error) => {
                tracing::debug!(%error, "cannot accept append streams");
                return CloseReason::UnexpectedClose;
            }
        };

        current.cancel();
        current = tasks.child();
        current.spawn(
            "groups.append",
            append::serve(group.served(), from, group.traffic.clone(), send, recv),
        );
    }
}

/// Maps a read or write error to the reason why the stream has ended.
pub(super) fn reason_of(error: &MessageError) -> CloseReason {
    match error {
        error if error.is_violation() => CloseReason::ProtocolViolation,
        MessageError::Stream(error) => error.reason().unwrap_or(CloseReason::UnexpectedClose),
        _ => CloseReason::UnexpectedClose,
    }
}
