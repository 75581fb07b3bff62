//! `backup` and `restore`.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, IsTerminal},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, anyhow, bail, ensure};
use mosaik::{
    GroupId, PeerId,
    groups::{Consistency, GroupKey, Index, MemberRefusal},
    inspect::{GroupOverview, MemberOverview, Overview, Survey},
    primitives::ShortFmtExt,
};
use serde_json::{Value, json};
use tokio::{
    fs::File,
    io::{AsyncRead, AsyncWrite},
    time::{Instant, sleep},
};

use super::shards;
use crate::{
    args::BackupArgs,
    keys::GroupKeys,
    observer::Observer,
    output::{Output, list, scaled},
    partial_file::PartialFile,
    progress::ProgressLine,
    select,
};

/// The end of the file names in a node's directory.
const EXTENSION: &str = ".backup";

/// The parts that the backups or restores of one command share.
struct BackupRun<'a> {
    observer: &'a Observer,
    survey: Survey,
    overview: Overview,
    node: Option<PeerId>,
    keys: GroupKeys,
    out: &'a Output,
}

pub async fn backup(
    observer: &Observer,
    args: &BackupArgs,
    is_local: bool,
    is_final: bool,
    out: &Output,
) -> anyhow::Result<()> {
    let run = BackupRun::start(observer, args, out).await?;
    let consistency = if is_local { Consistency::Weak } else { Consistency::Strong };

    if let Some(group) = &args.group() {
        if select::has_service(&run.overview, group) {
            ensure!(
                !is_local && run.node.is_none(),
                "the shards of {group} are saved together, by their leaders; leave --local and --node out"
            );
            let (_, key) = run.keys.of_service(&run.survey, group)?;
            return shards::backup(observer, group, key, &args.path(), is_final, out).await;
        }

        let group = run.keys.select(&run.overview, group)?;
        ensure!(
            group.sharded_service.is_none(),
            "{} is one shard, and cannot be restored alone; name its service",
            group.title
        );
        confirm_replacing([&args.path()], out).await?;
        if is_final {
            run.confirm_freeze(&[(group, args.path())]).await?;
            run.freeze(group).await?;
        }
        let saved = run.save(group, &args.path(), consistency).await?;
        if !is_standard(&args.path()) {
            out.either(&saved, || Ok(()))?;
        }
        return Ok(());
    }

    ensure!(
        !is_standard(&args.path()),
        "the groups of a node need a directory, not standard output"
    );
    let groups = run.groups_of_node()?.into_iter();
    let mut files: Vec<_> =
        groups.map(|group| (group, args.path().join(file_name(&name(group), &group.id)))).collect();
    confirm_replacing(files.iter().map(|(_, path)| path), out).await?;
    fs::create_dir_all(args.path())
        .with_context(|| format!("cannot create {}", args.path().display()))?;

    let mut outcomes = Vec::new();
    if is_final {
        run.confirm_freeze(&files).await?;
        // All are frozen before any is saved, and each that is frozen is saved.
        for (group, path) in std::mem::take(&mut files) {
            match run.freeze(group).await {
                Ok(()) => files.push((group, path)),
                Err(error) => outcomes.push(Err(error)),
            }
        }
    }

    for (group, path) in files {
        outcomes.push(run.save(group, &path, consistency).await);
    }
    run.finish(outcomes, "saved")
}

pub async fn restore(observer: &Observer, args: &BackupArgs, out: &Output) -> anyhow::Result<()> {
    let mut run = BackupRun::start(observer, args, out).await?;
    if let Some(name) = args.group() {
        let is_service = select::has_service(&run.overview, &name)
            || args.path().join(shards::MANIFEST).exists();
        ensure!(
            !is_service,
            "a sharded service is founded from its backup; add --hosts with their number"
        );
    }

    // The members have often just started.
    let deadline = Instant::now() + observer.wait;
    let is_online = |run: &BackupRun<'_>| match &args.group() {
        Some(group) => run.keys.select(&run.overview, group).is_ok_and(|group| group.is_online),
        None => {
            let groups = &run.overview.groups;
            !groups.is_empty() && groups.iter().all(|group| group.is_online)
        }
    };
    while !is_online(&run) && Instant::now() < deadline {
        sleep(Duration::from_millis(250)).await;
        run.survey = observer.survey().await;
        run.overview = observer.overview(&run.survey);
    }

    if let Some(group) = &args.group() {
        let restored = run.load(run.keys.select(&run.overview, group)?, &args.path()).await?;
        return Ok(out.either(&restored, || Ok(()))?);
    }

    let groups = run.groups_of_node()?;
    let path = args.path();
    let directory = path.display();
    let files = backups_in(&path).with_context(|| format!("cannot list {directory}"))?;
    ensure!(!files.is_empty(), "{directory} has no file that ends in {EXTENSION}");

    let mut outcomes = Vec::new();
    let mut unused = files.clone();
    for group in &groups {
        let Some(file) = file_of(group, &groups, &files) else {
            let text = format!("{directory} has no backup that is clearly of {}", group.title);
            if run.awaits_restore(group) {
                outcomes.push(Err(anyhow!("{text}, which waits for one; restore it by its id")));
            } else {
                out.note(text);
            }
            continue;
        };
        unused.retain(|other| other != file);
        outcomes.push(run.load(group, &path.join(file)).await);
    }

    outcomes.extend(unused.iter().map(|file| {
        bail!("{file} fits no group of the node; name one: mosaik restore GROUP FILE")
    }));
    run.finish(outcomes, "restored")
}

impl<'a> BackupRun<'a> {
    async fn start(
        observer: &'a Observer,
        args: &BackupArgs,
        out: &'a Output,
    ) -> anyhow::Result<Self> {
        let keys = GroupKeys::read(observer, &args.keys, out)?;
        let node = match &args.node {
            Some(peer) => Some(select::peer(observer, peer).await?),
            None => None,
        };
        let survey = observer.survey().await;
        let overview = observer.overview_with_notes(&survey, out);
        Ok(Self { observer, survey, overview, node, keys, out })
    }

    /// Returns the groups of `--node` that can have backups.
    fn groups_of_node(&self) -> anyhow::Result<Vec<&GroupOverview>> {
        let node = self.node.context("name a group, or a node with --node")?;
        let title = self.observer.title(&node);
        let Some(Ok(of_node)) = self.survey.response(&node) else {
            bail!("{title} has not reported its groups; start it, or name another node");
        };

        let mut groups = Vec::new();
        let mut services = BTreeSet::new();
        for group in &self.overview.groups {
            let Some(report) = select::report(&self.survey, &node, group) else { continue };
            if let Some(service) = self
                .overview
                .sharded
                .iter()
                .find(|service| group.sharded_service == Some(service.id))
            {
                services.insert(&service.name);
            } else if report.declaration.zone.is_some() && !of_node.attestation.is_confidential {
                self.out.note(format_args!(
                    "{} is left out: a trust zone has no backups, except on confidential nodes",
                    group.title
                ));
            } else {
                groups.push(group);
            }
        }

        for name in services {
            self.out
                .note(format_args!("{name} is left out: its shards fit only together, so name it"));
        }
        ensure!(!groups.is_empty(), "{title} has no group to save or restore in this way");
        Ok(groups)
    }

    /// Asks before a freeze, unless a group lacks its quorum or a writable file.
    async fn confirm_freeze(&self, groups: &[(&GroupOverview, PathBuf)]) -> anyhow::Result<()> {
        for (group, path) in groups {
            ensure!(group.is_online, "{} has no quorum; nothing is frozen", group.title);
            if is_standard(path) {
                ensure!(!io::stdout().is_terminal(), "a backup is no text; redirect the output");
            } else {
                let probe = PartialFile::create(path).await;
                drop(probe.with_context(|| format!("cannot write {}", path.display()))?);
            }
        }

        let names = list(groups.iter().map(|(group, _)| &group.title));
        self.out.confirm(format_args!("this stops all writes to {names}")).await
    }

    async fn freeze(&self, group: &GroupOverview) -> anyhow::Result<()> {
        let name = &group.title;
        let member = select::operated_member(self.observer, &self.survey, group, None)?;

        let freeze = async |key| {
            self.observer.inspector().set_frozen(member, group.id, &GroupKey::new(key), true).await
        };
        self.keys
            .try_each(group, freeze)
            .await
            .with_context(|| format!("the freeze of {name} has failed"))?;

        self.out.note(format_args!("{name} is frozen until `mosaik groups resume {name}`"));
        Ok(())
    }

    async fn save(
        &self,
        group: &GroupOverview,
        path: &Path,
        consistency: Consistency,
    ) -> anyhow::Result<Value> {
        let name = &group.title;
        let saving = async {
            let member = select::operated_member(self.observer, &self.survey, group, self.node)?;
            ensure!(
                !group.is_closed() || consistency == Consistency::Weak,
                "it is closed; --local saves a member's copy, which has the new results"
            );
            ensure!(
                group.is_online || consistency == Consistency::Weak,
                "it has no quorum; --local saves a member's copy, which may lack the last writes"
            );
            if consistency == Consistency::Weak && group.is_unconfirmed(&member) {
                self.out.note(format_args!("this copy of {name} is unconfirmed, and may differ"));
            }

            let progress = ProgressLine::new(name, None, self.out);
            if is_standard(path) {
                ensure!(!io::stdout().is_terminal(), "a backup is no text; redirect the output");
                let mut stdout = tokio::io::stdout();
                let index =
                    self.download(group, member, consistency, &mut stdout, &progress).await?;
                return Ok((member, index, None));
            }

            let cannot_write = || format!("cannot write {}", path.display());
            let mut partial = PartialFile::create(path).await.with_context(cannot_write)?;
            let index =
                self.download(group, member, consistency, &mut partial.file, &progress).await?;
            Ok((member, index, Some(partial.finish(path).await.with_context(cannot_write)?)))
        };
        let (member, index, bytes) =
            saving.await.with_context(|| format!("{name} is not saved"))?;

        let text = format!("saved {name} at index {index} from {}", self.observer.title(&member));
        match bytes {
            None => self.out.note(text),
            Some(_) if self.out.is_json => {}
            Some(bytes) => {
                self.out.line(format_args!(
                    "{text} to {} ({})",
                    path.display(),
                    scaled(bytes as f64, "B")
                ))?;
            }
        }

        let file = path.to_string_lossy();
        Ok(json!({
            "group": group.id, "name": self::name(group), "member": member,
            "index": index.0, "file": file, "bytes": bytes,
        }))
    }

    /// Writes a member's backup of a group to `writer`, and returns its index.
    async fn download(
        &self,
        group: &GroupOverview,
        member: PeerId,
        consistency: Consistency,
        writer: &mut (dyn AsyncWrite + Unpin),
        progress: &ProgressLine<'_>,
    ) -> anyhow::Result<Index> {
        let inspector = self.observer.inspector();
        let backup = async |key| {
            let key = GroupKey::new(key);
            let show = |update| progress.show(update);
            inspector.backup(member, group.id, &key, consistency, &mut *writer, show).await
        };
        self.keys.try_each(group, backup).await
    }

    async fn load(&self, group: &GroupOverview, path: &Path) -> anyhow::Result<Value> {
        let name = &group.title;
        let loading = async {
            ensure!(group.sharded_service.is_none(), "it is one shard; restore its whole service");
            let (mut reader, size): (Box<dyn AsyncRead + Unpin>, _) = if is_standard(path) {
                (Box::new(tokio::io::stdin()), None)
            } else {
                let file = File::open(path)
                    .await
                    .with_context(|| format!("cannot read {}", path.display()))?;
                let size = match file.metadata().await {
                    Ok(metadata) if metadata.is_file() => Some(metadata.len()),
                    _ => None,
                };
                (Box::new(file), size)
            };

            // A node that only reads the group cannot restore it, so another member does.
            let node = self.node.filter(|node| {
                !select::report(&self.survey, node, group).is_some_and(|report| report.is_observer)
            });
            let member = select::operated_member(self.observer, &self.survey, group, node)?;
            if let Some(stale) = group.reported_by
                && !group.is_online
                && group.committed > 0
            {
                bail!(
                    "{} has a state already; to replace it, move the members' data directories aside, \
                     and keep them until the restore has succeeded",
                    self.observer.title(&stale)
                );
            }
            ensure!(
                group.is_online,
                "it is offline; start its members, and wait until it is online"
            );

            if let Some(id) = id_in_name(path)
                && id != group.id.short().to_string()
            {
                self.out.note(format_args!(
                    "by its name, {} is a backup of the group {id}, which has another key or name than \
                     {name}",
                    path.display()
                ));
            }

            let progress = ProgressLine::new(name, size, self.out);
            let restore = async |key| {
                let key = GroupKey::new(key);
                let show = |update| progress.show(update);
                self.observer.inspector().restore(member, group.id, &key, &mut reader, show).await
            };
            self.keys.try_each(group, restore).await
        };
        loading.await.with_context(|| format!("the restore of {name} has failed"))?;

        if !self.out.is_json {
            self.out.line(format_args!("restored {name} from {}", path.display()))?;
        }

        if self.gives_out_tokens(group) {
            self.out.note(format_args!(
                "if wrong clocks put the time of {name} ahead after this backup, it now gives out lower \
                 tokens and offsets than it has before; then run `mosaik groups raise-tokens {name} \
                 NUMBER` with the highest one"
            ));
        }
        Ok(json!({ "group": group.id, "name": self::name(group), "file": path.to_string_lossy() }))
    }

    fn awaits_restore(&self, group: &GroupOverview) -> bool {
        let report = |member: &MemberOverview| select::report(&self.survey, &member.peer, group);
        let mut reports = group.members.iter().filter_map(report);
        reports.any(|report| report.operation.refusal == Some(MemberRefusal::AwaitsRestore))
    }

    /// Returns true if a group has locks, an outbox or a topic.
    fn gives_out_tokens(&self, group: &GroupOverview) -> bool {
        let report = group.reported_by.and_then(|peer| select::report(&self.survey, &peer, group));
        let has_locks =
            report.iter().flat_map(|report| &report.fields).any(|field| field.kind == "locks");
        has_locks || group.services.as_ref().is_some_and(|services| !services.outboxes.is_empty())
    }

    /// Prints the errors among the outcomes for a node, and fails if there is one.
    fn finish(&self, outcomes: Vec<anyhow::Result<Value>>, verb: &str) -> anyhow::Result<()> {
        let done: Vec<_> = outcomes
            .iter()
            .flat_map(|outcome| outcome.as_ref().inspect_err(|error| self.out.error(error)))
            .collect();
        self.out.either(&done, || Ok(()))?;

        let failed = outcomes.len() - done.len();
        ensure!(failed == 0, "not {verb}: {failed} of {}", outcomes.len());
        Ok(())
    }
}

pub async fn confirm_replacing(
    paths: impl IntoIterator<Item = &PathBuf>,
    out: &Output,
) -> anyhow::Result<()> {
    let existing: Vec<_> =
        paths.into_iter().filter(|path| !is_standard(path) && path.exists()).collect();
    if let Some(other) = existing.iter().find(|path| !path.is_file()) {
        bail!("{} is no regular file; name a file, or - for standard output", other.display());
    }

    if existing.is_empty() {
        return Ok(());
    }
    out.confirm(format_args!("this replaces {}", list(existing.iter().map(|path| path.display()))))
        .await
}

fn name(group: &GroupOverview) -> String {
    select::name(&group.id, &group.name)
}

fn is_standard(path: &Path) -> bool {
    path == Path::new("-")
}

/// Returns the part of a file name that follows from a group's name, which a peer has chosen.
fn stem(name: &str) -> String {
    let safe = |c: char| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '_' };
    name.trim_start_matches(['.', '-']).chars().take(128).map(safe).collect()
}

/// Returns `NAME.ID.backup`.
pub fn file_name(name: &str, id: &GroupId) -> String {
    format!("{}.{}{EXTENSION}", stem(name), id.short())
}

/// Returns the `NAME` and the `ID` of a [`file_name`].
fn name_parts(file: &str) -> Option<(&str, &str)> {
    file.strip_suffix(EXTENSION)?.rsplit_once('.')
}

/// Returns the group's id in a file's name, unless an operator has chosen another name.
fn id_in_name(path: &Path) -> Option<&str> {
    let (_, id) = name_parts(path.file_name()?.to_str()?)?;
    (id.len() == 10 && id.bytes().all(|digit| digit.is_ascii_hexdigit())).then_some(id)
}

/// Returns the file with a group's id. A group under a new key has another id, and gets the file
/// with its name if no other file or group has that name.
fn file_of<'f>(
    group: &GroupOverview,
    groups: &[&GroupOverview],
    files: &'f [String],
) -> Option<&'f String> {
    let stem = |group: &GroupOverview| stem(&name(group));
    let id = group.id.short().to_string();
    let name = stem(group);

    let by_id =
        files.iter().find(|file| name_parts(file).is_some_and(|(_, file_id)| file_id == id));
    let by_name: Vec<_> = files
        .iter()
        .filter(|file| name_parts(file).is_some_and(|(file_stem, _)| file_stem == name))
        .collect();
    let is_unique =
        by_name.len() == 1 && groups.iter().filter(|other| stem(other) == name).count() == 1;
    by_id.or_else(|| is_unique.then(|| by_name[0]))
}

fn backups_in(directory: &Path) -> io::Result<Vec<String>> {
    let names =
        fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names: Vec<String> = names.collect::<io::Result<_>>()?;
    names.retain(|name| name.ends_with(EXTENSION));
    names.sort();
    Ok(names)
}
