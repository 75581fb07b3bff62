//! `found` and `retire`, and `backup` and `restore` of a sharded service.

use std::{
    fs::TryLockError,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use mosaik::{
    inspect::ServiceBackup,
    shards::{Error, Manifest, OperatorKey},
};
use serde_json::json;
use tokio::{
    fs::{self, File, OpenOptions},
    io::AsyncWriteExt,
};

use crate::{
    args::{BackupArgs, KeyArgs},
    keys::GroupKeys,
    observer::Observer,
    output::{Output, scaled},
    partial_file::PartialFile,
    select,
};

/// The file that is written last into the directory of a backup.
pub const MANIFEST: &str = "manifest.json";
/// The file that a backup locks while it writes into its directory.
const LOCK: &str = "backup.lock";

pub async fn found(
    observer: &Observer,
    service: &str,
    hosts: usize,
    keys: &KeyArgs,
    out: &Output,
) -> anyhow::Result<()> {
    let (_, key) =
        GroupKeys::read(observer, keys, out)?.of_service(&observer.survey().await, service)?;
    observer.network.shards().found(service, key, hosts, observer.wait).await?;

    Ok(out.either(&json!({ "founded": service }), || {
        out.line(format_args!("{service} is founded"))
    })?)
}

pub async fn retire(
    observer: &Observer,
    service: &str,
    host: &str,
    within: Duration,
    keys: &KeyArgs,
    out: &Output,
) -> anyhow::Result<()> {
    let survey = observer.survey().await;
    let overview = observer.overview(&survey);
    let (seen, key) =
        GroupKeys::read(observer, keys, out)?.select_service(&survey, &overview, service)?;
    ensure!(
        seen.moving.is_some(),
        "{service}/directory has no leader, so nothing can move; see `mosaik status`"
    );

    // Of a dead host and its successor of the same name, either may be meant.
    let peer = select::peer_or_member(observer, &survey, host)?;
    let title = observer.title(&peer);
    let effect = format_args!(
        "this moves all shards of {service} away from {title}, if need be into other failure domains"
    );
    out.confirm(effect).await?;
    observer.network.shards().retire(service, key, peer, within).await?;

    let text = format_args!("{title} holds no shard of {service}, and may stop for good");
    Ok(out.either(&json!({ "retired": peer }), || out.line(text))?)
}

fn file_of(directory: &Path, shard: u32) -> PathBuf {
    directory.join(format!("shard-{shard}.backup"))
}

/// Takes a directory for one backup, until the returned file is closed.
fn lock(directory: &Path) -> anyhow::Result<std::fs::File> {
    let shown = directory.display();
    let file = std::fs::File::create(directory.join(LOCK));
    let file = file.with_context(|| format!("cannot write into {shown}"))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            bail!("another backup writes into {shown}; name a new directory")
        }
        Err(TryLockError::Error(error)) => {
            bail!("cannot lock {shown}: {error}; name a local directory")
        }
    }

    // A failure would leave neither the earlier backup nor the new one.
    ensure!(
        !directory.join(MANIFEST).exists(),
        "{shown} holds a backup already; name a new directory"
    );
    Ok(file)
}

pub async fn backup(
    observer: &Observer,
    service: &str,
    key: OperatorKey,
    directory: &Path,
    is_final: bool,
    out: &Output,
) -> anyhow::Result<()> {
    let shown = directory.display();
    ensure!(directory != "-", "{service} has a file for each shard; name a directory");
    fs::create_dir_all(directory).await.with_context(|| format!("cannot create {shown}"))?;
    let _lock = lock(directory)?;
    let path = directory.join(MANIFEST);
    let mut partial =
        PartialFile::create(&path).await.with_context(|| format!("cannot write into {shown}"))?;

    let resume = format!("`mosaik groups resume {service}`");
    if is_final {
        out.confirm(format_args!("this stops all writes to {service}, until {resume}")).await?;
    }

    let mut request = ServiceBackup::new(service, key);
    (request.is_final, request.timeout) = (is_final, observer.wait);
    let create = async |shard| {
        // A new file, since a write of an earlier attempt may still be under way. Creating it reports a failure.
        let path = file_of(directory, shard);
        let _ = fs::remove_file(&path).await;

        let mut options = OpenOptions::new();
        #[cfg(unix)]
        options.mode(0o600);
        options.write(true).create_new(true).open(path).await
    };
    let manifest = observer.inspector().backup_service(&request, create).await;
    if manifest.is_err() {
        out.note("see `mosaik status`, and repeat this");
    }
    let frozen =
        if is_final { format!(", and may be frozen until {resume}") } else { String::new() };
    let manifest = manifest.with_context(|| format!("{service} is not saved{frozen}"))?;

    let finish = async {
        let mut bytes = 0;
        for shard in 0..manifest.files.len() as u32 {
            let file = OpenOptions::new().write(true).open(file_of(directory, shard)).await?;
            file.sync_all().await?;
            bytes += file.metadata().await?.len();
        }

        partial.file.write_all(&serde_json::to_vec_pretty(&manifest)?).await?;
        partial.file.flush().await?;
        partial.finish(&path).await?;
        io::Result::Ok(bytes)
    };
    let bytes = finish
        .await
        .with_context(|| format!("cannot write into {shown}; {service} is not saved{frozen}"))?;

    if is_final {
        out.note(format_args!("{service} is frozen until {resume}"));
    }
    let shards = manifest.files.len();
    let value = json!({ "name": service, "shards": shards, "directory": directory.to_string_lossy(), "bytes": bytes });
    let size = scaled(bytes as f64, "B");
    Ok(out.either(&value, || {
        out.line(format_args!("saved {shards} shards of {service} to {shown} ({size})"))
    })?)
}

pub async fn restore(
    observer: &Observer,
    args: &BackupArgs,
    hosts: usize,
    out: &Output,
) -> anyhow::Result<()> {
    let service = args.group().context("name the service, and then its backup")?;
    let path = args.path();
    let shown = path.display();
    let is_directory = path.is_dir();
    let manifest = read_manifest(&service, &path).await?;

    let (_, key) = GroupKeys::read(observer, &args.keys, out)?
        .of_service(&observer.survey().await, &service)?;
    let open = async |shard| {
        File::open(if is_directory { file_of(&path, shard) } else { path.clone() }).await
    };
    let restored = observer.inspector().restore_service(&manifest, key, hosts, observer.wait, open);
    let restored = restored.await.inspect_err(|error| {
        if matches!(error, Error::Interrupted(_)) {
            out.note("to restore with another program, key or backup, empty the hosts' data directories first");
        }
    });
    restored.with_context(|| format!("the restore of {service} has failed"))?;

    let value = json!({ "name": service, "file": path.to_string_lossy() });
    Ok(out.either(&value, || out.line(format_args!("restored {service} from {shown}")))?)
}

/// Reads the manifest in a service's directory, or makes one for the file of a group.
async fn read_manifest(service: &str, path: &Path) -> anyhow::Result<Manifest> {
    let shown = path.display();
    if !path.is_dir() {
        // In version 1, only its name tells a shard's file from a group's.
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let number = name.strip_prefix("shard-").and_then(|rest| rest.strip_suffix(".backup"));
        let is_shard = number.is_some_and(|number| number.parse::<u32>().is_ok());
        ensure!(!is_shard, "{shown} is one shard; name its directory");
        ensure!(path.is_file(), "{shown} is no file or directory");

        let manifest = async { Manifest::of_group(service, File::open(path).await?).await };
        return manifest.await.with_context(|| format!("cannot restore from {shown}"));
    }

    let text = fs::read(path.join(MANIFEST)).await.with_context(|| {
        format!("cannot read {MANIFEST} in {shown}; without it, the backup was not finished")
    })?;
    let manifest: Manifest = serde_json::from_slice(&text)
        .with_context(|| format!("{MANIFEST} in {shown} is damaged; use another copy"))?;
    ensure!(
        manifest.name == service,
        "{shown} is a backup of {:?}, not of {service}",
        manifest.name
    );
    Ok(manifest)
}
