//! Recovers, upgrades, backs up and restores a group through one of its members.

use std::future::pending;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use serde::{Serialize, de::IgnoredAny};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex};

use super::{LaterResponses, Result, bounded, receive, send};
use crate::{
    groups::{Consistency, GroupKey, Index, KeptResponses, MAX_TRANSFER_BYTES, ScrubReport},
    id::{GroupId, PeerId},
    inspect::{
        InspectError, Inspector,
        protocol::{CHUNK_BYTES, GroupOperation, InspectRequest, InspectResponse, operator_proof},
    },
    transport::MessageSender,
};

/// The progress of a backup or a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct BackupProgress {
    /// The stage that it is in.
    pub stage: BackupStage,
    /// The bytes that have passed this stage.
    pub bytes: u64,
    /// Their total, unless the backup is still being read.
    pub total: Option<u64>,
}

/// A stage of a backup or a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum BackupStage {
    /// The backup comes from the member.
    Receiving,
    /// The backup goes to the member.
    Sending,
    /// The member passes it to the group.
    Replicating,
}

impl Inspector {
    /// Has a member [`recover`](crate::Group::recover) its group, which takes up to 30 s.
    /// **Acknowledged commands can be lost.**
    ///
    /// # Errors
    /// As [`Inspector::step_down`], and [`InspectError::Unsupported`] from a node that is too old.
    pub async fn recover(&self, member: PeerId, group: GroupId, key: &GroupKey) -> Result<()> {
        self.operate(member, self.operation(member, group, key, GroupOperation::Recover)).await
    }

    /// Has a member [`upgrade`](crate::Group::upgrade) its group to that member's types.
    ///
    /// # Errors
    /// As [`Inspector::recover`].
    pub async fn upgrade(&self, member: PeerId, group: GroupId, key: &GroupKey) -> Result<()> {
        self.operate(member, self.operation(member, group, key, GroupOperation::Upgrade)).await
    }

    /// Has the leader of a closed group [accept its results](crate::Group::accept_results).
    /// **They replace the acknowledged ones.**
    ///
    /// # Errors
    /// As [`Inspector::recover`].
    pub async fn accept_results(
        &self,
        leader: PeerId,
        group: GroupId,
        key: &GroupKey,
    ) -> Result<()> {
        let request = self.operation(leader, group, key, GroupOperation::AcceptResults);
        self.operate(leader, request).await
    }

    /// Has a member [set the time of its group back](crate::Group::reset_time) to the clocks.
    ///
    /// # Errors
    /// As [`Inspector::recover`].
    pub async fn reset_time(&self, member: PeerId, group: GroupId, key: &GroupKey) -> Result<()> {
        self.operate(member, self.operation(member, group, key, GroupOperation::ResetTime)).await
    }

    /// Has a group [give out](crate::guide::groups#setting-the-time-back) only tokens of locks, and
    /// offsets, that are greater than `above`. **Leases, keys and items age by the difference.**
    ///
    /// # Errors
    /// As [`Inspector::recover`].
    pub async fn raise_tokens(
        &self,
        leader: PeerId,
        group: GroupId,
        key: &GroupKey,
        above: u64,
    ) -> Result<()> {
        let request = self.operation(leader, group, key, GroupOperation::RaiseTokens { above });
        self.operate(leader, request).await
    }

    /// Has a member [`scrub`](crate::Group::scrub) its group.
    ///
    /// # Errors
    /// As [`Inspector::recover`].
    pub async fn scrub(
        &self,
        member: PeerId,
        group: GroupId,
        key: &GroupKey,
        kept: KeptResponses,
    ) -> Result<ScrubReport> {
        let request = self.operation(member, group, key, GroupOperation::Scrub(kept));
        let (_, mut responses) = self.request(member.into(), request).await?;
        match result(&mut responses, |_| {}).await? {
            InspectResponse::Scrubbed(report) => Ok(report),
            _ => Err(InspectError::malformed()),
        }
    }

    /// Makes a group refuse all commands, also after restarts, so that the next backup is
    /// [final](crate::guide::operating#moving-a-group); or makes it apply them again.
    ///
    /// # Errors
    /// As [`Inspector::recover`].
    pub async fn set_frozen(
        &self,
        member: PeerId,
        group: GroupId,
        key: &GroupKey,
        is_frozen: bool,
    ) -> Result<()> {
        self.operate(
            member,
            self.operation(member, group, key, GroupOperation::SetFrozen(is_frozen)),
        )
        .await
    }

    /// Returns a part of the state of a `#[group_state]` as JSON, without control characters. `path` has
    /// [fields, keys and indices](crate::guide::operating#repairing-a-record) between slashes.
    ///
    /// The member serializes the whole state for each request. It refuses a part of over 8 MiB, or
    /// of about a million values.
    ///
    /// # Errors
    /// As [`Inspector::recover`].
    pub async fn read_state(
        &self,
        member: PeerId,
        group: GroupId,
        key: &GroupKey,
        path: &str,
    ) -> Result<String> {
        let proof = operator_proof(key, &self.0.local(), &member);
        let request = InspectRequest::ReadState { group, proof, path: path.into() };
        let (_, mut responses) = self.request(member.into(), request).await?;

        let is_json = |text: &str| {
            !text.contains(char::is_control) && serde_json::from_str::<IgnoredAny>(text).is_ok()
        };
        match result(&mut responses, |_| {}).await? {
            InspectResponse::State(part) if is_json(&part) => Ok(part),
            _ => Err(InspectError::malformed()),
        }
    }

    /// Writes a member's [backup](crate::Group::backup), and returns the index of its last command.
    /// With [`Consistency::Weak`] it is a [local one](crate::Group::backup_local). The writer is
    /// flushed, and gets nothing if the request is refused. The member gives up if it stalls for an hour.
    ///
    /// # Errors
    /// As [`Inspector::recover`], and [`InspectError::Io`] if the writer fails.
    pub async fn backup(
        &self,
        member: PeerId,
        group: GroupId,
        key: &GroupKey,
        consistency: Consistency,
        mut writer: impl AsyncWrite + Unpin,
        progress: impl Fn(BackupProgress),
    ) -> Result<Index> {
        let operation = GroupOperation::Backup { is_local: consistency == Consistency::Weak };
        let request = self.operation(member, group, key, operation);
        let (_, mut responses) = self.request(member.into(), request).await?;
        let InspectResponse::Backup { index, bytes: total @ ..=MAX_TRANSFER_BYTES } =
            result(&mut responses, |_| {}).await?
        else {
            return Err(InspectError::malformed());
        };

        let mut bytes = 0;
        while bytes < total {
            let chunk = match result(&mut responses, |_| {}).await? {
                InspectResponse::Chunk(chunk)
                    if (1..=total - bytes).contains(&(chunk.len() as u64)) =>
                {
                    chunk
                }
                _ => return Err(InspectError::malformed()),
            };
            writer.write_all(&chunk).await.map_err(InspectError::of_io)?;
            bytes += chunk.len() as u64;
            progress(BackupProgress { stage: BackupStage::Receiving, bytes, total: Some(total) });
        }

        writer.flush().await.map_err(InspectError::of_io)?;
        Ok(Index(index))
    }

    /// Has a member [`restore`](crate::Group::restore) a backup into its new group. Nothing is read
    /// if the request is refused. The member gives up if the reader stalls for an hour.
    ///
    /// # Errors
    /// As [`Inspector::recover`], and [`InspectError::Io`] if the reader fails.
    pub async fn restore(
        &self,
        member: PeerId,
        group: GroupId,
        key: &GroupKey,
        reader: impl AsyncRead + Unpin,
        progress: impl Fn(BackupProgress),
    ) -> Result<()> {
        let request = self.operation(member, group, key, GroupOperation::Restore);
        done(self.upload_to(member, request, reader, progress).await?)
    }

    fn operation(
        &self,
        member: PeerId,
        group: GroupId,
        key: &GroupKey,
        operation: GroupOperation,
    ) -> InspectRequest {
        let proof = operator_proof(key, &self.0.local(), &member);
        InspectRequest::Operate { group, proof, operation }
    }

    /// Sends a request, and waits until it is done.
    async fn operate(&self, member: PeerId, request: InspectRequest) -> Result<()> {
        let (_, mut responses) = self.request(member.into(), request).await?;
        done(result(&mut responses, |_| {}).await?)
    }

    /// Sends a request and then all of `reader`, and returns the result.
    pub(super) async fn upload_to(
        &self,
        member: PeerId,
        request: InspectRequest,
        mut reader: impl AsyncRead + Unpin,
        progress: impl Fn(BackupProgress),
    ) -> Result<InspectResponse> {
        let (mut sink, mut responses) = self.begin_upload(member, request).await?;
        let sending = async {
            let mut bytes = 0;
            loop {
                let mut chunk = Vec::with_capacity(CHUNK_BYTES);
                let mut limited = (&mut reader).take(CHUNK_BYTES as u64);
                let length = limited.read_buf(&mut chunk).await.map_err(InspectError::of_io)?;
                bytes += length as u64;
                let total = (length == 0).then_some(bytes);

                // If the member takes no more, its response gives the reason.
                if length > 0 && !sink.send(chunk.into()).await {
                    return pending().await;
                }
                progress(BackupProgress { stage: BackupStage::Sending, bytes, total });
                if length == 0 {
                    sink.finish();
                    return pending().await;
                }
            }
        };

        tokio::select! {
            failed = sending => failed,
            result = result(&mut responses, &progress) => result,
        }
    }

    async fn begin_upload(
        &self,
        member: PeerId,
        request: InspectRequest,
    ) -> Result<(UploadSink, LaterResponses)> {
        if member == self.0.local() {
            let (pipe, upload) = duplex(CHUNK_BYTES);
            let (_, responses) = self.request_local(request, Some(upload)).await?;
            return Ok((UploadSink::Local(pipe), responses));
        }

        let sent = &request;
        let (_, mut exchange) = self
            .retry_while_pending(member.into(), |link| async move { send(&link, sent).await })
            .await?;

        let opening = async { exchange.send_stream().await.map_err(InspectError::of_request) };
        let sink = UploadSink::Remote(bounded(opening).await?);
        let responses = stream::try_unfold((exchange, request), |(mut exchange, request)| async {
            Ok(Some((receive(&mut exchange, &request).await?, (exchange, request))))
        });
        Ok((sink, responses.boxed()))
    }
}

/// The way of an upload to its member.
enum UploadSink {
    Local(DuplexStream),
    Remote(MessageSender),
}

impl UploadSink {
    /// Returns false if the member takes no more.
    async fn send(&mut self, chunk: Bytes) -> bool {
        match self {
            Self::Local(pipe) => pipe.write_all(&chunk).await.is_ok(),
            Self::Remote(sender) => {
                sender.push(chunk).await.is_ok() && sender.flush().await.is_ok()
            }
        }
    }

    fn finish(self) {
        if let Self::Remote(sender) = self {
            sender.finish();
        }
    }
}

async fn next(responses: &mut LaterResponses) -> Result<InspectResponse> {
    bounded(responses.try_next()).await?.ok_or_else(InspectError::malformed)
}

/// Returns the first response that is no sign of life.
async fn result(
    responses: &mut LaterResponses,
    progress: impl Fn(BackupProgress),
) -> Result<InspectResponse> {
    loop {
        match next(responses).await? {
            InspectResponse::Working(None) => {}
            InspectResponse::Working(Some((bytes, total))) => {
                progress(BackupProgress {
                    stage: BackupStage::Replicating,
                    bytes,
                    total: Some(total),
                });
            }
            result => return Ok(result),
        }
    }
}

fn done(result: InspectResponse) -> Result<()> {
    if result == InspectResponse::Done { Ok(()) } else { Err(InspectError::malformed()) }
}
