//! Backs up and restores all shards of a service, and finds the shard of a call.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::TryFutureExt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::GroupCall;
use crate::{
    groups::{
        Consistency, GroupKey,
        commands::backup::{PART_MAGIC, check_magic},
    },
    id::{Digest, GroupId, PeerId},
    inspect::{FailureKind, InspectError, InspectRefusal, Inspector},
    shards::{
        CallKind, Error, HostCaller, Manifest, OperatorKey,
        backup::{self, ServiceOperator, ShardAddress},
    },
};

/// A request for a [backup of a service](Inspector::backup_service).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ServiceBackup {
    /// The service's name.
    pub name: String,
    /// Its key.
    pub key: OperatorKey,
    /// True to wait until no mail is under way, and then to [freeze](Inspector::set_frozen) all shards.
    pub is_final: bool,
    /// The time to wait for the hosts, for a leader of each shard, or for the mail.
    pub timeout: Duration,
}

impl ServiceBackup {
    /// Creates a request that is not final, with a timeout of 10 s.
    #[must_use]
    pub fn new(name: impl Into<String>, key: impl Into<OperatorKey>) -> Self {
        Self {
            name: name.into(),
            key: key.into(),
            is_final: false,
            timeout: Duration::from_secs(10),
        }
    }
}

impl Inspector {
    /// Saves all shards of a service, as `mosaik backup` does. `create` returns the writer for a shard, which
    /// is shut down at its end. Several shards are saved at once. For each further attempt at a shard,
    /// `create` is called again, and must discard what the earlier writer has got.
    ///
    /// Commands go on, and their mail waits. If the future is dropped, it waits for up to 20 s more.
    ///
    /// # Errors
    /// [`Error::Timeout`] if a shard is down, and [`Error::Interrupted`] if one cannot be saved, or mail was not
    /// held back throughout. The files are then of no use.
    pub async fn backup_service<W: AsyncWrite + Unpin, Created: Future<Output = io::Result<W>>>(
        &self,
        request: &ServiceBackup,
        create: impl Fn(u32) -> Created,
    ) -> Result<Manifest, Error> {
        let ServiceBackup { name, key, is_final, timeout } = request;
        let (caller, create) = (&self.0.parts.shards.operator(name, *key), &create);
        let service = ServiceOperator::find(caller, *timeout).await?;

        let save = |ShardAddress { shard, group, leader }| {
            let request = move |key| async move {
                let mut file = HashedWriter::new(create(shard).await.map_err(InspectError::of_io)?);
                file.write_all(PART_MAGIC).await.map_err(InspectError::of_io)?;
                self.backup(leader, group, &key, Consistency::Strong, &mut file, drop).await?;
                file.shutdown().await.map_err(InspectError::of_io)?;
                Ok(file.hash())
            };
            with_either_key(caller, request)
                .map_err(move |error| failure(name, shard, "saved", &error))
        };
        if !is_final {
            return service.backup(save).await;
        }

        let set_frozen = |ShardAddress { shard, group, leader }, is_frozen| {
            let request =
                move |key| async move { self.set_frozen(leader, group, &key, is_frozen).await };
            let verb = if is_frozen { "frozen" } else { "resumed" };
            with_either_key(caller, request)
                .map_err(move |error| failure(name, shard, verb, &error))
        };
        service.final_backup(set_frozen, save).await
    }

    /// Founds a service from a backup, as `mosaik restore` does. It waits up to `timeout` until `hosts` empty
    /// hosts run. `open` returns the reader of a file of the manifest. Each is read once to be checked, and
    /// once for each shard that gets it.
    ///
    /// If the program has a multiple of the shards, the files are [split](crate::shards::Split).
    ///
    /// # Errors
    /// [`Error::Refused`] if the files or the hosts do not fit. After [`Error::Interrupted`] or
    /// [`Error::Timeout`] it may be repeated, unless a host has restarted: then empty all data directories.
    pub async fn restore_service<R: AsyncRead + Unpin, Opened: Future<Output = io::Result<R>>>(
        &self,
        manifest: &Manifest,
        key: impl Into<OperatorKey>,
        hosts: usize,
        timeout: Duration,
        open: impl Fn(u32) -> Opened,
    ) -> Result<(), Error> {
        let name = &manifest.name;
        manifest.check()?;
        for (file, listed) in (0..).zip(&manifest.files) {
            let hash = async { hash_of(open(file).await?).await }.await;
            let fault = match hash {
                Ok(hash) if hash == *listed => continue,
                Ok(_) => "is damaged, or of another backup".into(),
                Err(error) => format!("cannot be read ({error})"),
            };
            return Err(Error::Refused(format!(
                "the file of {name}/{file} {fault}; nothing is restored"
            )));
        }

        let (caller, open) = (&self.0.parts.shards.operator(name, key.into()), &open);
        let load = |ShardAddress { shard, group, leader }, file| {
            let request = move |key| async move {
                let opened = async { split_start(open(file).await?).await };
                let (mut start, rest) = opened.await.map_err(InspectError::of_io)?;
                if start == PART_MAGIC {
                    start.clear();
                }
                self.restore(leader, group, &key, start.as_slice().chain(rest), drop).await
            };
            with_either_key(caller, request)
                .map_err(move |error| failure(name, shard, "restored", &error))
        };
        backup::restore(caller, hosts, manifest, timeout, load).await
    }

    /// Returns the shard for a [call](Self::call_group) of a service; `None` for a query without a key.
    /// `host` is a member of the shard `group`, and has the types.
    ///
    /// # Errors
    /// [`InspectError::Call`] for a command without a key, and those of [`Self::call_group`].
    pub async fn shard_of_call(
        &self,
        service: &str,
        (host, group): (PeerId, GroupId),
        key: impl Into<OperatorKey>,
        call: &GroupCall,
    ) -> Result<Option<u32>, InspectError> {
        let caller = self.0.parts.shards.operator(service, key.into());
        let request = |key| async move { self.call_types(host, group, &key).await };
        let (kind, encoded) = call.encode_for(&with_either_key(&caller, request).await?)?;

        match caller.route(host, kind, encoded).await {
            Ok(None) if kind == CallKind::Command => Err(InspectError::Call(format!(
                "`{}` has no key; name a shard, such as {service}/0",
                call.method
            ))),
            routed => routed.map_err(|error| InspectError::Call(format!("the host {error}"))),
        }
    }
}

impl Manifest {
    /// Returns the manifest by which the [backup](crate::Group::backup) of a group without shards is
    /// [restored](Inspector::restore_service) as the service `name`.
    ///
    /// # Errors
    /// If the reader fails, or does not begin as the backup of a whole group does.
    pub async fn of_group(name: &str, backup: impl AsyncRead + Unpin) -> io::Result<Self> {
        let (start, rest) = split_start(backup).await?;
        check_magic(&start).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;

        // A group has no mail, so any backup of it counts as final.
        Ok(Self::new(name, vec![hash_of(start.as_slice().chain(rest)).await?], true))
    }
}

/// Returns the bytes that tell the kind of a file, and the rest.
async fn split_start<R: AsyncRead + Unpin>(mut reader: R) -> io::Result<(Vec<u8>, R)> {
    let mut start = Vec::new();
    (&mut reader).take(PART_MAGIC.len() as u64).read_to_end(&mut start).await?;
    Ok((start, reader))
}

fn failure(name: &str, shard: u32, verb: &str, error: &InspectError) -> Error {
    let text = format!("{name}/{shard} is not {verb}: {error}");
    if may_pass(error) { Error::Timeout(text) } else { Error::Interrupted(text) }
}

/// Returns true if a request has met a change of leader, a move or another attempt, or has lost its connection.
fn may_pass(error: &InspectError) -> bool {
    match error {
        InspectError::Refused(InspectRefusal::Failed(_, kind)) => *kind != FailureKind::Other,
        InspectError::Refused(InspectRefusal::Busy | InspectRefusal::NotFound) => true,
        error => error.is_silence(),
    }
}

/// During a rotation, a host has one of two keys.
async fn with_either_key<T, Response: Future<Output = Result<T, InspectError>>>(
    caller: &HostCaller,
    request: impl Fn(GroupKey) -> Response,
) -> Result<T, InspectError> {
    let (oldest, newer) = caller.keys();
    match (request(newer.unwrap_or(oldest)).await, newer) {
        (Err(InspectError::Refused(InspectRefusal::WrongKey)), Some(_)) => request(oldest).await,
        (outcome, _) => outcome,
    }
}

async fn hash_of(mut reader: impl AsyncRead + Unpin) -> io::Result<Digest> {
    let mut hashed = HashedWriter::new(tokio::io::sink());
    tokio::io::copy(&mut reader, &mut hashed).await?;
    Ok(hashed.hash())
}

struct HashedWriter<W> {
    writer: W,
    hasher: Box<blake3::Hasher>,
}

impl<W> HashedWriter<W> {
    fn new(writer: W) -> Self {
        Self { writer, hasher: Box::default() }
    }

    fn hash(&self) -> Digest {
        Digest::from_bytes(self.hasher.finalize().into())
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for HashedWriter<W> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.writer).poll_write(cx, bytes))?;
        self.hasher.update(&bytes[..written]);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_shutdown(cx)
    }
}
