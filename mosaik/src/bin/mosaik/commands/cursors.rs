//! `cursors`.

use anyhow::Context;
use mosaik::{
    groups::GroupKey,
    inspect::{CursorChange, CursorReport},
};
use serde_json::json;

use crate::{
    args::CursorArgs,
    keys::GroupKeys,
    observer::Observer,
    output::{Output, Tone},
    select,
};

pub async fn run(observer: &Observer, args: &CursorArgs, out: &Output) -> anyhow::Result<()> {
    let keys = GroupKeys::read(observer, &args.group.keys, out)?;
    let survey = observer.survey().await;
    let overview = observer.overview_with_notes(&survey, out);
    let group = keys.select(&overview, &args.group.group)?;
    let member = select::operated_member(observer, &survey, group, None)?;
    let outbox = select::outbox(group, args.field.as_deref())?;

    let inspector = observer.inspector();
    let request = async |change| {
        let with_key = async |key| {
            inspector.cursors(member, group.id, &GroupKey::new(key), outbox, change).await
        };
        keys.try_each(group, with_key).await
    };
    let mut cursors = request(None).await?;

    if let Some(name) = args.subscriber.as_deref() {
        let cursor = cursors.iter().find(|cursor| cursor.name == name);
        let cursor = cursor.with_context(|| {
            format!("there is no subscriber `{name}`; leave the name out to list them")
        })?;

        if let Some(change) = args.move_to.or(args.remove.then_some(CursorChange::Remove)) {
            let effect = effect_of(change, cursor);
            out.confirm(format_args!(
                "the cursor of `{name}` is at {}; this {effect}",
                cursor.done
            ))
            .await?;
            cursors = request(Some((name, change))).await?;
        }

        cursors.retain(|cursor| args.remove || cursor.name == name);
    }

    let values = Vec::from_iter(cursors.iter().map(to_json));
    let rows = cursors.iter().map(|cursor| {
        vec![
            Tone::Bold.of(&cursor.name),
            cursor.done.to_string().into(),
            cursor.lag.to_string().into(),
        ]
    });
    out.either(&values, || {
        out.table(&["subscriber", "done up to", "behind"], rows.collect())?;
        for CursorReport { name, skipped, .. } in &cursors {
            if let Some(first) = skipped.first() {
                let count = skipped.len();
                out.line(format_args!("{name:?} could not decode {count} of its items, from {first}; it gets them once it runs types that can"))?;
            }
        }
        Ok(())
    })?;
    Ok(())
}

/// Says what a change of this cursor means for its subscriber.
fn effect_of(change: CursorChange, cursor: &CursorReport) -> &'static str {
    match change {
        CursorChange::Remove => "removes it; if the subscriber runs, it gets all items again",
        CursorChange::MoveTo(to) if to < cursor.done => {
            "moves it back, and items come again; stop the subscriber first"
        }
        _ => "moves it forward, and items are skipped, also those that it could not decode",
    }
}

fn to_json(cursor: &CursorReport) -> serde_json::Value {
    let mut value =
        json!({ "name": cursor.name, "done": cursor.done.to_string(), "lag": cursor.lag });
    if !cursor.skipped.is_empty() {
        value["skipped"] = cursor.skipped.iter().map(ToString::to_string).collect();
    }
    value
}
