//! `call`.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use mosaik::{
    futures::TryStreamExt,
    groups::GroupKey,
    inspect::{
        DynamicValue, FunctionOverview, GroupCall, GroupOverview, InspectError, PeerRate, Survey,
    },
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
    let found = select::one("function", function, functions, |candidate| {
        (candidate.id.to_string(), candidate.name.clone())
    });

    if found.is_err() && select::has_group(&overview, function) {
        let keys = GroupKeys::read(observer, keys, out)?;
        let group = keys.select(&overview, function)?;
        ensure!(!group.is_collection, "{function} is a collection; use `get`, `put` and `del`");
        let (method, arguments) = arguments.split_first().context("name a method of the group")?;
        let mut call = GroupCall::new(method, values(arguments)?);
        call.once = once.map(Into::into);
        call.timeout = observer.wait;

        return call_group(observer, &survey, group, &keys, &call, out).await;
    }

    let found = found?;
    ensure!(once.is_none(), "--once is for the commands of a group, and {function} is a function");
    let request = match arguments {
        [] => DynamicValue::Null,
        [one] => select::value(one)?,
        all => DynamicValue::List(values(all)?),
    };
    call_function(observer, &survey, found, function, &request, out).await
}

fn values(arguments: &[String]) -> anyhow::Result<Vec<DynamicValue>> {
    arguments.iter().map(|text| select::value(text)).collect()
}

/// Calls the first version of a function whose request type fits, and prints its responses.
async fn call_function(
    observer: &Observer,
    survey: &Survey,
    function: &FunctionOverview,
    name: &str,
    request: &DynamicValue,
    out: &Output,
) -> anyhow::Result<()> {
    // One handler stands for each version of the function's types.
    let version = |handler: &PeerRate| {
        let mut served = survey.response(&handler.peer)?.ok()?.handlers.iter();
        Some((
            served.find(|served| served.declaration.id == function.id)?.fingerprint,
            handler.peer,
        ))
    };
    let versions: BTreeMap<_, _> = function.handlers.iter().filter_map(version).collect();
    ensure!(!versions.is_empty(), "no node that responds serves {name}");

    let inspector = observer.inspector();
    let mut misfits = Vec::new();
    for &handler in versions.values() {
        match inspector.call(handler, function.id, request, observer.wait).await {
            Err(InspectError::Shape(error)) => {
                let report = inspector.describe_one(handler, function.id).await?;
                let schema = report.functions().find_map(|declared| declared.schema("request"));
                let takes = schema.map_or("another type".to_owned(), ToString::to_string);
                let on = (versions.len() > 1).then(|| format!(" on {}", observer.title(&handler)));
                misfits.push(format!("{name} takes {takes}{}: {error}", on.unwrap_or_default()));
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
