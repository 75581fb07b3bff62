//! `put` and `del`.

use anyhow::{Context, bail, ensure};
use mosaik::inspect::{
    CollectionView, DynamicValue, EntryQuery, FieldEntries, FieldReport, InspectError,
};
use serde_json::json;

use super::entries;
use crate::{
    args::FieldArgs,
    keys::GroupKeys,
    observer::Observer,
    output::{Output, list},
    select,
};

/// Opens a field at a member that can write, and returns the entry of the key that `key` chooses
/// for the field's kind, or else its first entry.
async fn open(
    observer: &Observer,
    args: &FieldArgs,
    key: impl FnOnce(&FieldReport) -> Option<DynamicValue>,
    out: &Output,
) -> anyhow::Result<(CollectionView, FieldEntries)> {
    let keys = GroupKeys::read(observer, &args.keys, out)?;
    let survey = observer.survey().await;
    let overview = observer.overview_with_notes(&survey, out);
    let group = select::collection(&overview, &args.name)?;
    let member = select::operated_member(observer, &survey, group, None)?;

    let fields = select::report(&survey, &member, group).map_or(&[][..], |report| &report.fields);
    let field = match (&args.field, fields) {
        (None, [only]) => Some(only),
        (name, _) => fields.iter().find(|field| Some(&field.name) == name.as_ref()),
    };
    let field = field.with_context(|| match fields {
        [only] if only.name.is_empty() => format!("{} has no fields", args.name),
        _ => format!(
            "name one of the fields {} with --field",
            list(fields.iter().map(|field| &field.name))
        ),
    })?;

    let mut query = EntryQuery::default();
    query.field = args.field.clone();
    query.key = key(field);
    query.limit = 1;
    let (view, mut entries) = entries::read(observer, member, group, &keys, query).await?;
    Ok((view, entries.fields.pop().context("the member has not sent the field")?))
}

/// Returns the start of an entry as text.
fn shown(entry: &[DynamicValue]) -> String {
    let cut = |text: String| match text.char_indices().nth(80) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    };
    entry.iter().map(|value| cut(value.to_string())).collect::<Vec<_>>().join(" ")
}

pub async fn put(
    observer: &Observer,
    args: &FieldArgs,
    entry: &[String],
    out: &Output,
) -> anyhow::Result<()> {
    let entry: Vec<_> = entry.iter().map(|text| select::value(text)).collect::<Result<_, _>>()?;
    let has_key = |kind: &str| kind == "map" || kind.starts_with("queue");
    let key = |field: &FieldReport| {
        let is_keyed = has_key(&field.kind) && entry.len() == field.columns.len();
        if is_keyed { entry.first().cloned() } else { None }
    };
    let (view, field) = open(observer, args, key, out).await?;

    let capacity = field.kind.strip_prefix("queue/").and_then(|digits| digits.parse().ok());
    match field.entries.first() {
        // The write is refused.
        _ if entry.len() != field.columns.len() => {}
        Some(old) if has_key(&field.kind) || field.kind == "cell" => {
            out.confirm(format_args!("this replaces {} in {}", shown(old), args.name)).await?;
            check_unchanged(&view, old, args).await?;
        }
        _ if capacity.is_some_and(|capacity: u64| field.len >= capacity) => {
            out.confirm(format_args!("{} is full, so it drops an entry", args.name)).await?;
        }
        _ => {}
    }

    print(view.put(&entry).await, "written to", args, out)
}

pub async fn del(
    observer: &Observer,
    args: &FieldArgs,
    key: Option<String>,
    out: &Output,
) -> anyhow::Result<()> {
    let value = key.as_deref().map(select::value).transpose()?;
    let (view, field) = open(observer, args, |_| value, out).await?;

    // In other cases the removal is refused.
    if key.is_none() == (field.kind == "cell") && field.kind != "once" {
        let Some(old) = field.entries.first() else {
            bail!("there is no such entry in {}", args.name)
        };
        out.confirm(format_args!("this deletes {} from {}", shown(old), args.name)).await?;
        check_unchanged(&view, old, args).await?;
    }

    print(view.remove().await, "removed from", args, out)
}

/// Fails if the entry has changed while the operator was being prompted.
async fn check_unchanged(
    view: &CollectionView,
    old: &[DynamicValue],
    args: &FieldArgs,
) -> anyhow::Result<()> {
    let now = view.read().await?.fields.pop();
    let is_same = now.is_some_and(|now| now.entries.first().is_some_and(|entry| entry == old));
    ensure!(is_same, "the entry has changed meanwhile; nothing was written to {}", args.name);
    Ok(())
}

fn print(
    outcome: Result<u64, InspectError>,
    verb: &str,
    args: &FieldArgs,
    out: &Output,
) -> anyhow::Result<()> {
    let version = outcome.with_context(|| args.name.clone())?;
    let text = format!("{verb} {}, which is at version {version}", args.name);
    Ok(out.either(&json!({ "version": version }), || out.line(text))?)
}
