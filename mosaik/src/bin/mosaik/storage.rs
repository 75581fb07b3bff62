//! `storage`: works on the data directory of a node that does not run.

use std::{
    fs::{self, File, TryLockError},
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, bail, ensure};
use futures::TryStreamExt;
use mosaik::{
    network::StorageKey,
    primitives::ShortFmtExt,
    private::command::{StorageCheck, StoredGroup, check_storage},
};
use tokio::io::AsyncWriteExt;

use crate::{
    commands::backup::{confirm_replacing, file_name},
    files,
    output::{Output, Styled, scaled},
    partial_file::PartialFile,
    select,
};

#[derive(Debug, clap::Subcommand)]
pub enum StorageCommand {
    /// Verify a data directory, and list the groups in it
    ///
    /// It verifies the node's key, the log, the snapshots and the descriptions of types, and exits
    /// with 1 if one is damaged. It changes nothing in the directory. Of an encrypted one, it
    /// verifies only the checksums of the log, unless --storage-key-file names the key.
    Check {
        /// The data directory, or a folder of damaged files in it
        #[arg(value_name = "DIR", value_parser = files::path())]
        directory: PathBuf,
        /// Write a backup of each group to this directory, with all that is left of its log
        ///
        /// A backup has the group's snapshot, and its log up to the first damaged or missing entry.
        /// It may lack acknowledged commands, and include unacknowledged ones. A restore runs the
        /// logged commands again, and `ctx.group_id()` and `ctx.network_id()` then return the new
        /// group's ids.
        #[arg(long, value_name = "DIR", value_parser = files::path())]
        backup: Option<PathBuf>,
    },
    /// Delete a group that the node's program no longer opens
    ///
    /// It deletes this node's copy, and the other members are not told. Run it as the node's user,
    /// since it writes the log again. `storage check --backup` saves the group first.
    Forget {
        /// The data directory
        #[arg(value_name = "DIR", value_parser = files::path())]
        directory: PathBuf,
        /// The group's name, or the first digits of its id
        group: String,
    },
}

pub async fn run(
    command: StorageCommand,
    key: Option<StorageKey>,
    out: &Output,
) -> anyhow::Result<ExitCode> {
    let (StorageCommand::Check { directory, .. } | StorageCommand::Forget { directory, .. }) =
        &command;
    let name = directory.display();
    fs::read_dir(directory).with_context(|| format!("cannot read {name}"))?;
    let _lock = lock(directory, matches!(command, StorageCommand::Forget { .. }))?;

    let check = check_storage(directory, key)?;
    ensure!(
        check.format.is_some() || !check.defects.is_empty() || !check.set_aside.is_empty(),
        "{name} holds no groups; name the directory that a node gets as --data-dir"
    );

    match command {
        StorageCommand::Check { backup, .. } => report(check, backup, out).await,
        StorageCommand::Forget { group, .. } => forget(&check, &group, out).await,
    }
}

async fn forget(check: &StorageCheck, wanted: &str, out: &Output) -> anyhow::Result<ExitCode> {
    ensure!(!check.lacks_key, "the directory is encrypted; name its key with --storage-key-file");
    let Some(node) = check.node.filter(|_| check.defects.is_empty()) else {
        bail!("the directory is damaged, and nothing was deleted; see `mosaik storage check`");
    };
    ensure!(!check.groups.is_empty(), "the directory holds no groups");

    let id_and_name = |group: &&StoredGroup| (group.id.to_string(), Some(name_of(group)));
    let group = select::one("stored group", wanted, &check.groups, id_and_name)?;
    let name = format!("{} (group {})", name_of(group), group.id.short());
    out.confirm(format_args!(
        "this deletes {name} from the directory, which may hold its last copy"
    ))
    .await?;

    group.forget(node)?;
    out.note(format_args!("deleted {name}"));
    Ok(ExitCode::SUCCESS)
}

async fn report(
    check: StorageCheck,
    backup: Option<PathBuf>,
    out: &Output,
) -> anyhow::Result<ExitCode> {
    out.either(&check, || print(&check, out))?;

    let mut is_sound = check.defects.is_empty();
    if let Some(target) = backup {
        ensure!(
            !check.lacks_key,
            "a backup needs the directory's key; name it with --storage-key-file"
        );
        ensure!(!check.groups.is_empty(), "there is no group to back up");
        let paths =
            check.groups.iter().map(|group| target.join(file_name(&name_of(group), &group.id)));
        let paths: Vec<_> = paths.collect();
        confirm_replacing(&paths, out).await?;
        fs::create_dir_all(&target)
            .with_context(|| format!("cannot create {}", target.display()))?;

        for (group, path) in check.groups.iter().zip(paths) {
            let saved = save(group, &path, out).await;
            let saved = saved.with_context(|| format!("{} is not saved", name_of(group)));
            is_sound &= saved.inspect_err(|error| out.error(error)).is_ok();
        }
    }

    Ok(if is_sound { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Keeps a node from starting on the directory, and fails if one runs: its files change while they
/// are read, and would seem damaged.
fn lock(directory: &Path, is_exclusive: bool) -> anyhow::Result<Option<File>> {
    let data_dir = if directory.ends_with("groups") { &directory.join("..") } else { directory };
    let Ok(file) = File::open(data_dir.join("node.lock")) else { return Ok(None) };
    let locked = if is_exclusive { file.try_lock() } else { file.try_lock_shared() };
    if let Err(TryLockError::WouldBlock) = locked {
        bail!("a node runs on {}; stop it, or use `mosaik backup`", directory.display());
    }
    Ok(Some(file))
}

/// Returns a group's name without its kind, as a running node reports it.
fn name_of(group: &StoredGroup) -> String {
    let title = group.name.as_deref().map(|title| title.strip_prefix("work ").unwrap_or(title));
    let name = title.and_then(|title| title.split_once(' '));
    select::name(&group.id, &name.map(|(_, name)| name.to_owned()))
}

fn print(check: &StorageCheck, out: &Output) -> std::io::Result<()> {
    if let Some((format, node)) = check.format.zip(check.node) {
        let folder = check.folder.display();
        out.line(format_args!("{folder}: format {format}, of node {}", node.fmt_short()))?;
    }

    if check.lacks_key {
        out.line(
            "it is encrypted: without --storage-key-file, only the log's checksums are verified",
        )?;
    }

    let heading = ["GROUP", "ID", "VERSION", "VOTERS", "SNAPSHOT", "ENTRIES", "LAST", "PROBLEM"];
    if !check.groups.is_empty() {
        out.table(&heading, check.groups.iter().map(row).collect())?;
    }

    for folder in &check.set_aside {
        out.line(format_args!("set aside: {}", folder.display()))?;
    }
    if check.lost_groups > 0 {
        out.line(format_args!("groups that the node has not rejoined: {}", check.lost_groups))?;
    }
    check.defects.iter().try_for_each(|defect| out.line(format_args!("damaged: {defect}")))?;
    if check.defects.is_empty() { out.line("no damage") } else { Ok(()) }
}

fn row(group: &StoredGroup) -> Vec<Styled> {
    let snapshot = group.snapshot_bytes.map(|bytes| scaled(bytes as f64, "B"));
    let cells = [
        name_of(group),
        group.id.short().to_string(),
        group.version.to_string(),
        group.voters.to_string(),
        snapshot.unwrap_or_else(|| "-".to_owned()),
        group.entries.to_string(),
        group.last_entry.unwrap_or(0).to_string(),
        group.problem.unwrap_or_default().to_owned(),
    ];
    cells.map(Styled::from).into()
}

async fn save(group: &StoredGroup, path: &Path, out: &Output) -> anyhow::Result<()> {
    let mut parts = group.backup()?.parts;

    let cannot_write = || format!("cannot write {}", path.display());
    let mut partial = PartialFile::create(path).await.with_context(cannot_write)?;
    while let Some(part) = parts.try_next().await? {
        partial.file.write_all(&part).await.with_context(cannot_write)?;
    }
    partial.file.flush().await.with_context(cannot_write)?;
    let bytes = scaled(partial.finish(path).await.with_context(cannot_write)? as f64, "B");

    out.note(format_args!("saved {} to {} ({bytes})", name_of(group), path.display()));
    Ok(())
}
