//! An operator's side of saving all shards of a service, and of founding it from such a backup.
//!
//! It has no async closures, with which the compiler cannot prove that a caller's future is `Send`.

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt, future::try_join_all, stream, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{
    Error,
    mail_sender::HOLD_LEASE,
    operate::{Founding, OPENING, Patience, broken_off},
    protocol::{
        BackupSource, HostCaller, HostPhase, HostRequest, HostResponse, MailRequest, MailStatus,
    },
    service::find_founding,
    state::MAX_SHARDS,
};
use crate::{
    id::{Digest, GroupId, PeerId, UniqueId},
    util::sync::Mutex,
};

/// The latest format version of a manifest and its files.
const VERSION: u32 = 2;
/// The most hosts that send or take a file at once.
const MAX_TRANSFERS: usize = 16;

/// Lists the files of a [backup of a service](crate::guide::shards#backups). Files that it does not list do not
/// fit together. Store it with serde.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Manifest {
    version: u32,
    /// The service's name.
    pub name: String,
    /// True if the service was frozen, and no mail was under way. Only such a backup is split or migrated.
    pub is_final: bool,
    /// The BLAKE3 hash of each shard's file.
    pub files: Vec<Digest>,
}

impl Manifest {
    pub(crate) fn new(name: &str, files: Vec<Digest>, is_final: bool) -> Self {
        Self { version: VERSION, name: name.into(), is_final, files }
    }

    /// Fails unless this release can restore it.
    pub(crate) fn check(&self) -> Result<(), Error> {
        Err(Error::Refused(if !(1..=VERSION).contains(&self.version) {
            format!(
                "the manifest has format version {}, and this release of mosaik reads up to {VERSION}; \
                run the release that made it",
                self.version
            )
        } else if !(1..=MAX_SHARDS as usize).contains(&self.files.len()) {
            format!("the manifest lists {} files; use another copy", self.files.len())
        } else {
            return Ok(());
        }))
    }

    fn source(&self) -> BackupSource {
        let files = self.files.iter().fold(Digest::zero(), |all, file| all.derive(*file));
        BackupSource { files, shards: self.files.len() as u32, is_final: self.is_final }
    }
}

/// One shard, and the host that serves an operator's requests for it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShardAddress {
    pub(crate) shard: u32,
    pub(crate) group: GroupId,
    pub(crate) leader: PeerId,
}

/// A step of a backup or a restore.
pub(crate) trait ShardWork<T>: Future<Output = Result<T, Error>> {}

impl<T, F: Future<Output = Result<T, Error>>> ShardWork<T> for F {}

/// A founded service, as an operator sees it.
pub(crate) struct ServiceOperator<'a> {
    caller: &'a HostCaller,
    founding: UniqueId,
    shards: u32,
    /// The time for each step that waits for all shards.
    limit: Duration,
}

impl<'a> ServiceOperator<'a> {
    pub(crate) async fn find(caller: &'a HostCaller, limit: Duration) -> Result<Self, Error> {
        let patience = Patience::new(limit);
        loop {
            match find_founding(caller).await {
                Ok((founding, size)) => {
                    return Ok(Self {
                        caller,
                        founding,
                        shards: size.shards.min(MAX_SHARDS),
                        limit,
                    });
                }
                Err(reason) => patience.pause(|| format!("{} {reason}", caller.name)).await?,
            }
        }
    }

    /// Saves all shards while they hold their mail back. `save` returns the hash of a shard's file, and is
    /// repeated after [`Error::Timeout`].
    pub(crate) async fn backup<Saved: ShardWork<Digest>>(
        &self,
        save: impl Fn(ShardAddress) -> Saved,
    ) -> Result<Manifest, Error> {
        let saved = async {
            // A shard that is down is found before any mail waits.
            self.ask_all(MailRequest::Status).await?;
            let before = self.ask_all(MailRequest::Hold).await?;
            let renewals = async {
                loop {
                    sleep(HOLD_LEASE / 5).await;
                    self.ask_once(MailRequest::Hold, &mut BTreeMap::new()).await;
                }
            };
            let files = tokio::select! {
                files = self.at_each_leader(&save) => files?,
                never = renewals => never,
            };

            let after = self.ask_all(MailRequest::Hold).await?;
            self.ensure_unchanged(&before, &after, |mail| mail.held_since)?;
            Ok(Manifest::new(&self.caller.name, files, false))
        };

        let saved = saved.await;
        self.release().await;
        saved
    }

    /// Freezes all shards at a moment at which no mail is under way, and saves them.
    pub(crate) async fn final_backup<Changed: ShardWork<()>, Saved: ShardWork<Digest>>(
        &self,
        set_frozen: impl Fn(ShardAddress, bool) -> Changed,
        save: impl Fn(ShardAddress) -> Saved,
    ) -> Result<Manifest, Error> {
        let name = &self.caller.name;
        let patience = Patience::new(self.limit);
        let freeze = |shard| set_frozen(shard, true);
        let resume = |shard| set_frozen(shard, false);
        let sender = |shards: &[(ShardAddress, MailStatus)]| {
            shards.iter().find(|(_, mail)| mail.waiting > 0).map(|(shard, _)| shard.shard)
        };

        // An earlier attempt may have been interrupted.
        let mut may_be_frozen = true;
        loop {
            let mut shards = self.ask_all(MailRequest::Status).await?;
            if sender(&shards).is_none() {
                may_be_frozen = true;
                self.at_each_leader(&freeze).await?;
                shards = self.ask_all(MailRequest::Status).await?;
            }
            let Some(sender) = sender(&shards) else {
                let files = self.at_each_leader(&save).await?;
                // Another operator may have resumed the service meanwhile.
                let after = self.ask_all(MailRequest::Status).await?;
                self.ensure_unchanged(&shards, &after, |mail| mail.last_sent)?;
                return Ok(Manifest::new(name, files, true));
            };

            // A frozen shard takes no mail.
            if std::mem::take(&mut may_be_frozen) {
                self.at_each_leader(&resume).await?;
            }
            let waits_for = || {
                format!(
                    "{name}/{sender} still has mail under way, and nothing is frozen; stop the callers, \
                    and see `mosaik status`"
                )
            };
            patience.pause(waits_for).await?;
        }
    }

    /// Runs `work` for each shard at its current leader, and returns the results in the order of the shards.
    async fn at_each_leader<T, Done: ShardWork<T>>(
        &self,
        work: &impl Fn(ShardAddress) -> Done,
    ) -> Result<Vec<T>, Error> {
        let results = &Mutex::new(BTreeMap::new());
        let left = || async move {
            let shards = self.ask_all(MailRequest::Status).await?;
            let results = results.lock();
            let shards = shards.into_iter().map(|(shard, _)| shard);
            Ok(shards.filter(|shard| !results.contains_key(&shard.shard)).collect())
        };
        let work = |shard: ShardAddress| async move {
            let result = work(shard).await?;
            results.lock().insert(shard.shard, result);
            Ok(())
        };

        until_none_is_left(self.limit, left, work).await?;
        Ok(std::mem::take(&mut *results.lock()).into_values().collect())
    }

    /// Fails if this part of a shard's status has changed while the shards were saved.
    fn ensure_unchanged<T: PartialEq>(
        &self,
        before: &[(ShardAddress, MailStatus)],
        after: &[(ShardAddress, MailStatus)],
        part: fn(&MailStatus) -> T,
    ) -> Result<(), Error> {
        #[cfg(any(test, feature = "faults"))]
        if crate::test_hooks::faults::is_present(crate::test_hooks::faults::Fault::MissesLapse) {
            return Ok(());
        }

        let changed = before.iter().zip(after).find(|(old, new)| part(&old.1) != part(&new.1));
        let Some(((ShardAddress { shard, .. }, _), _)) = changed else { return Ok(()) };
        Err(Error::Interrupted(format!(
            "{}/{shard} has sent mail during the backup, so its files do not fit together. Repeat it, \
            with no other backup or `resume` at the same time",
            self.caller.name
        )))
    }

    /// It does not wait for a shard that is down. That ends its hold by itself, after the lease.
    async fn release(&self) {
        let mut released = BTreeMap::new();
        self.ask_once(MailRequest::Release, &mut released).await;

        if let Some(shard) = self.first_missing(&released) {
            let (name, lease) = (&self.caller.name, HOLD_LEASE.as_secs());
            tracing::warn!(
                "{name}/{shard} does not respond, and may hold its mail back for {lease} s once it does"
            );
        }
    }

    fn first_missing<T>(&self, responses: &BTreeMap<u32, T>) -> Option<u32> {
        (0..self.shards).find(|shard| !responses.contains_key(shard))
    }

    /// Returns once each shard has served a request, with the responses in the order of the shards.
    async fn ask_all(
        &self,
        request: MailRequest,
    ) -> Result<Vec<(ShardAddress, MailStatus)>, Error> {
        let patience = Patience::new(self.limit);
        let mut responses = BTreeMap::new();
        loop {
            self.ask_once(request, &mut responses).await;
            let Some(shard) = self.first_missing(&responses) else {
                return Ok(responses.into_values().collect());
            };

            let name = &self.caller.name;
            let waits_for =
                || format!("{name}/{shard} has no leader, or is frozen; see `mosaik status`");
            patience.pause(waits_for).await?;
        }
    }

    /// Sends a request to all hosts. It does not wait for dead ones once all shards have responded.
    async fn ask_once(
        &self,
        request: MailRequest,
        responses: &mut BTreeMap<u32, (ShardAddress, MailStatus)>,
    ) {
        let Self { caller, founding, shards, .. } = *self;
        let request = &HostRequest::Mail { founding, request };
        let call = |host| async move { (host, caller.call(host, request).await) };
        let mut calls = FuturesUnordered::from_iter(caller.pool.peers().into_iter().map(call));

        while responses.len() < shards as usize
            && let Some((leader, response)) = calls.next().await
        {
            let Ok(HostResponse::Mail(led)) = response else { continue };
            for (shard, mail) in led.into_iter().filter(|(shard, _)| *shard < shards) {
                let group = caller.group_id(founding, shard);
                responses.insert(shard, (ShardAddress { shard, group, leader }, mail));
            }
        }
    }
}

/// Runs `work` for one shard of each host at a time. [`Error::Timeout`] at one host does not cancel the others' work.
async fn for_each_shard<Done: ShardWork<()>>(
    shards: Vec<ShardAddress>,
    work: impl Fn(ShardAddress) -> Done,
) -> Result<(), Error> {
    let mut of_hosts = BTreeMap::<PeerId, Vec<ShardAddress>>::new();
    shards.into_iter().for_each(|shard| of_hosts.entry(shard.leader).or_default().push(shard));

    let work = &work;
    let in_turn = |shards: Vec<ShardAddress>| async move {
        for shard in shards {
            work(shard).await?;
        }
        Ok(())
    };
    let mut hosts =
        stream::iter(of_hosts.into_values()).map(in_turn).buffer_unordered(MAX_TRANSFERS);

    let mut outcome = Ok(());
    while let Some(of_host) = hosts.next().await {
        match of_host {
            Err(Error::Timeout(_)) => outcome = of_host,
            other => other?,
        }
    }
    outcome
}

/// Runs `work` for the shards that are `left`, until none is. It gives up once nothing but [`Error::Timeout`]
/// has come of that for the time `limit`.
async fn until_none_is_left<Found: ShardWork<Vec<ShardAddress>>, Done: ShardWork<()>>(
    limit: Duration,
    left: impl Fn() -> Found,
    work: impl Fn(ShardAddress) -> Done,
) -> Result<(), Error> {
    let patience = Mutex::new(None);
    let (work, renewed) = (&work, &patience);
    let work = |shard| async move { work(shard).await.inspect(|()| *renewed.lock() = None) };

    loop {
        let attempt = match left().await {
            Ok(shards) if shards.is_empty() => return Ok(()),
            Ok(shards) => for_each_shard(shards, &work).await,
            Err(error) => Err(error),
        };
        match attempt {
            Err(Error::Timeout(cause)) => {
                let patience = *patience.lock().get_or_insert(Patience::new(limit));
                patience.pause(|| cause).await?;
            }
            outcome => outcome?,
        }
    }
}

/// Founds a service from a backup. `load` gives a shard the file of this number, and is repeated after
/// [`Error::Timeout`].
///
/// No host stores the founding before all shards are restored, and until then no client or mail reaches any.
pub(crate) async fn restore<Loaded: ShardWork<()>>(
    caller: &HostCaller,
    hosts: usize,
    manifest: &Manifest,
    limit: Duration,
    load: impl Fn(ShardAddress, u32) -> Loaded,
) -> Result<(), Error> {
    let source = manifest.source();
    let founding = Founding::begin(caller, hosts, Some(source), limit).await?;

    // A key's shard is its hash modulo the count, and the new count is a multiple of the old.
    let load = |shard: ShardAddress| load(shard, shard.shard % source.shards);
    until_none_is_left(OPENING, || unrestored(caller, &founding), load).await?;
    founding.confirm().await?;

    // The files were saved with their holds.
    let Founding { id: founding, shards, .. } = founding;
    ServiceOperator { caller, founding, shards, limit }.release().await;
    Ok(())
}

/// Returns the shards that are ready for their files; none only if all are open.
async fn unrestored(
    caller: &HostCaller,
    founding: &Founding<'_>,
) -> Result<Vec<ShardAddress>, Error> {
    let ask = |host: PeerId| async move {
        let status = caller.status_after(host, &HostRequest::Status).await;
        let silent = |error| {
            Error::Timeout(format!(
                "{} is not restored yet: {} {error}",
                caller.name,
                host.fmt_short()
            ))
        };
        Ok::<_, Error>((host, status.map_err(silent)?))
    };

    let (mut are_open, mut unrestored) = (true, BTreeMap::new());
    for (leader, status) in try_join_all(founding.hosts.iter().copied().map(ask)).await? {
        match status.phase {
            HostPhase::Founding { id, is_open, .. } if id == founding.id => are_open &= is_open,
            HostPhase::Founded(id) if id == founding.id => {}
            _ => return Err(broken_off(caller)),
        }

        for shard in status.unrestored.into_iter().filter(|shard| *shard < founding.shards) {
            let group = caller.group_id(founding.id, shard);
            unrestored.insert(shard, ShardAddress { shard, group, leader });
        }
    }

    if unrestored.is_empty() && !are_open {
        let name = &caller.name;
        return Err(Error::Timeout(format!(
            "the hosts of {name} do not open all shards; see their logs"
        )));
    }
    Ok(unrestored.into_values().collect())
}
