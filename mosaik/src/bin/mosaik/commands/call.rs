//! `call`.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use mosaik::{
    futures::TryStreamExt,
    groups::GroupKey,
    inspect::{DynamicValue, GroupCall, GroupOverview, InspectError, PeerRate, Survey},
};

use crate::{args::KeyArgs, keys::GroupKeys, observer::Observer, output::Output, select};

pub async fn run(
    observer: &Observer,
    function: &str,
    arguments: &[String],
    once: Option<String>,
    keys: &KeyArgs,
    out: &Output,
) -> anyhow::Result<()> {
    let survey = observer.survey().await;
    let overview = observer.overview_with_notes(&survey, out);
    let functions = overview.functions.iter();
    let it =
        select::one("function", function, functions, |it| (it.id.to_string(), it.name.clone()));
    if let (Err(_), Ok(group)) = (&it, select::group(&overview, function)) {
        ensure!(!group.is_collection, "{function} is a collection; use `get`, `put` and `del`");
        let (method, arguments) = arguments.split_first().context("name a method of the group")?;
        let arguments = arguments.iter().map(|it| select::value(it)).collect::<Result<_, _>>()?;
        let mut call = GroupCall::new(method, arguments);
        (call.once, call.timeout) = (once.map(Into::into), observer.wait);
        return call_group(
            observer,
            &survey,
            group,
            &GroupKeys::read(observer, keys, out)?,
            &call,
            out,
        )
        .await;
    }
    let it = it?;
    ensure!(once.is_none(), "--once is for the commands of a group, and {function} is a function");
    let request = match arguments {
        [] => DynamicValue::Null,
        [one] => select::value(one)?,
        all => {
            DynamicValue::List(all.iter().map(|it| select::value(it)).collect::<Result<_, _>>()?)
        }
    };
    // One handler stands for each version of the function's types.
    let version = |handler: &PeerRate| {
        let mut served = survey.response(&handler.peer)?.ok()?.handlers.iter();
        Some((served.find(|served| served.declaration.id == it.id)?.fingerprint, handler.peer))
    };
    let versions: BTreeMap<_, _> = it.handlers.iter().filter_map(version).collect();
    ensure!(!versions.is_empty(), "no node that responds serves {function}");
    let inspector = observer.inspector();
    let mut misfits = Vec::new();
    for &handler in versions.values() {
        match inspector.call(handler, it.id, &request, observer.wait).await {
            Err(InspectError::Shape(error)) => {
                let report = inspector.describe_one(handler, it.id).await?;
                let schema = report.functions().find_map(|it| it.schema("request"));
                let takes = schema.map_or("another type".to_owned(), ToString::to_string);
                let on = (versions.len() > 1).then(|| format!(" on {}", observer.title(&handler)));
                misfits
                    .push(format!("{function} takes {takes}{}: {error}", on.unwrap_or_default()));
            }
            outcome => {
                let mut responses = outcome?;
                while let Some(response) = responses.try_next().await? {
                    out.either(&response, || out.line(&response))?;
                }
                return Ok(());
            }
        }
    }
    bail!(misfits.join("; "))
}

async fn call_group(
    observer: &Observer,
    survey: &Survey,
    group: &GroupOverview,
    keys: &GroupKeys,
    call: &GroupCall,
    out: &Output,
) -> anyhow::Result<()> {
    let member = select::operated_member(observer, survey, group, None)?;
    let inspector = observer.inspector();
    let request =
        async |key| inspector.call_group(member, group.id, &GroupKey::new(key), call).await;
    let response = keys.try_each(group, request).await?;
    Ok(out.either(&response, || out.line(&response))?)
}
