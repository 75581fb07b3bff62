//! `get` and `watch`.

use std::{io, io::Write, time::Duration};

use anyhow::{Context, ensure};
use mosaik::{
    PeerId,
    futures::{StreamExt, TryFutureExt},
    groups::GroupKey,
    inspect::{
        CollectionUpdate, CollectionView, EntryChange, EntryQuery, GroupOverview, InspectError,
        MemberStatus, Overview, VersionedEntries,
    },
};
use tokio::time::sleep;

use crate::{
    args::EntryArgs,
    keys::GroupKeys,
    observer::Observer,
    output::{Output, Styled, Tone},
    select,
};

/// The pause before a watch that has ended goes to another member.
const AGAIN: Duration = Duration::from_secs(1);

/// Opens the copy of a confirmed member, the leader if possible, and returns its entries.
async fn open(
    observer: &Observer,
    overview: &Overview,
    args: &EntryArgs,
    keys: &GroupKeys,
    out: &Output,
) -> anyhow::Result<(CollectionView, VersionedEntries)> {
    let group = select::collection(overview, &args.collection.name)?;
    let member = member_to_read(observer, group, out)?;

    let mut query = EntryQuery::default();
    query.key = args.key.as_deref().map(select::value).transpose()?;
    query.field = args.collection.field.clone();
    query.limit = args.limit.unwrap_or(1000);
    read(observer, member, group, keys, query).await
}

fn member_to_read(
    observer: &Observer,
    group: &GroupOverview,
    out: &Output,
) -> anyhow::Result<PeerId> {
    let member = group.member_to_read().context("no member has responded")?;
    if !group.is_online
        && group
            .members
            .iter()
            .any(|other| other.peer == member && other.status != MemberStatus::Failed)
    {
        out.note(format_args!("it is offline; this is the copy of {}", observer.title(&member)));
    }
    Ok(member)
}

/// Returns a view with the key that the member accepts, and its entries.
pub async fn read(
    observer: &Observer,
    member: PeerId,
    group: &GroupOverview,
    keys: &GroupKeys,
    mut query: EntryQuery,
) -> anyhow::Result<(CollectionView, VersionedEntries)> {
    let read = async |key| {
        query.store_id = Some(key);
        let view = observer.inspector().collection(member, group.id, &query).await?;
        view.read().await.map(|entries| (view, entries))
    };
    keys.try_each(group, read).await
}

pub async fn get(observer: &Observer, args: &EntryArgs, out: &Output) -> anyhow::Result<()> {
    let keys = GroupKeys::read(observer, &args.collection.keys, out)?;
    let overview = observer.overview_with_notes(&observer.survey().await, out);

    if select::collection(&overview, &args.collection.name).is_err()
        && select::has_group(&overview, &args.collection.name)
    {
        let group = keys.select(&overview, &args.collection.name)?;
        ensure!(
            args.collection.field.is_none() && args.limit.is_none(),
            "--field and --limit are for collections; select a part of a group's state by its path"
        );

        let member = member_to_read(observer, group, out)?;
        let path = args.key.as_deref().unwrap_or_default();
        let read = async |key| {
            observer.inspector().read_state(member, group.id, &GroupKey::new(key), path).await
        };
        return Ok(writeln!(io::stdout(), "{}", keys.try_each(group, read).await?)?);
    }

    let (_, entries) = open(observer, &overview, args, &keys, out).await?;
    if let Some(key) = &args.key {
        ensure!(
            entries.fields.iter().any(|field| !field.entries.is_empty()),
            "there is no entry `{key}`"
        );
    }
    Ok(print(&entries, args, out)?)
}

pub async fn watch(observer: &Observer, args: &EntryArgs, out: &Output) -> anyhow::Result<()> {
    let keys = GroupKeys::read(observer, &args.collection.keys, out)?;
    let overview = observer.overview_with_notes(&observer.survey().await, out);
    let (mut view, _) = open(observer, &overview, args, &keys, out).await?;

    loop {
        let mut updates = view.watch().try_flatten_stream().boxed();
        while let Some(update) = updates.next().await {
            match update {
                Ok(CollectionUpdate::Entries(entries)) => print(&entries, args, out)?,
                Ok(CollectionUpdate::Changes(changes)) => {
                    changes.iter().try_for_each(|change| print_change(change, out))?;
                }
                Err(error) if error.is_lasting() => return Err(error.into()),
                Err(error) => out.note(format_args!("looking for another member: {error}")),
            }
        }
        drop(updates);

        view = loop {
            sleep(AGAIN).await;
            let overview = observer.overview(&observer.survey().await);
            match open(observer, &overview, args, &keys, out).await {
                Ok((view, _)) => break view,
                Err(error) if error.downcast_ref().is_some_and(InspectError::is_lasting) => {
                    return Err(error);
                }
                Err(_) => {}
            }
        };
    }
}

fn print(entries: &VersionedEntries, args: &EntryArgs, out: &Output) -> io::Result<()> {
    out.either(entries, || {
        entries.fields.iter().try_for_each(|field| {
            let kind = &field.kind;
            let len = field.len;
            let version = entries.version;
            let name = if field.name.is_empty() { &args.collection.name } else { &field.name };
            let about = Tone::Dim.of(format_args!(": {kind} of {len} at version {version}"));
            out.parts([Tone::Bold.of(name), about])?;

            let heading: Vec<&str> = field.columns.iter().map(String::as_str).collect();
            let rows = field.entries.iter().map(|row| row.iter().map(Styled::from).collect());
            if field.entries.is_empty() { Ok(()) } else { out.table(&heading, rows.collect()) }
        })
    })?;

    let is_cut = entries.fields.iter().any(|field| (field.entries.len() as u64) < field.len);
    if is_cut && args.key.is_none() {
        out.note("entries beyond --limit or beyond 4 MiB are left out");
    }
    Ok(())
}

fn print_change(change: &EntryChange, out: &Output) -> io::Result<()> {
    out.either(change, || {
        let field =
            if change.field.is_empty() { String::new() } else { format!("{}: ", change.field) };
        let version = Tone::Dim.of(format_args!("{}  ", change.version));
        let entry = match change.entry.to_string().as_str() {
            "{}" => String::new(),
            entry => format!(" {entry}"),
        };
        out.parts([version, field.into(), Tone::Bold.of(&change.change), entry.into()])
    })
}
