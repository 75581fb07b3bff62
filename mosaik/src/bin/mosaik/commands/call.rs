//! `call`.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use mosaik::{
    futures::{StreamExt, TryStreamExt, stream},
    groups::GroupKey,
    inspect::{
        DynamicValue, FunctionOverview, GroupCall, GroupOverview, InspectError, Overview, PeerRate,
        Survey,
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

    let is_service = select::has_service(&overview, function);
    if found.is_err() && (is_service || select::has_group(&overview, function)) {
        let keys = GroupKeys::read(observer, keys, out)?;
        let group = (!is_service).then(|| keys.select(&overview, function)).transpose()?;
        let is_collection = group.is_some_and(|group| group.is_collection);
        ensure!(!is_collection, "{function} is a collection; use `get`, `put` and `del`");
        if let Some(id) = group.and_then(|group| group.sharded_service)
            && let Some(service) = overview.sharded.iter().find(|service| service.id == id)
        {
            select::ensure_one_founding(service)?;
        }

        let (method, arguments) = arguments.split_first().context("name a method of the group")?;
        let mut call = GroupCall::new(method, values(arguments)?);
        call.once = once.map(Into::into);
        call.timeout = observer.wait;

        let response = match group {
            Some(group) => call_group(observer, &survey, group, &keys, &call).await?,
            None => call_service(observer, (&survey, &overview), function, &keys, &call).await?,
        };
        return Ok(out.either(&response, || out.line(&response))?);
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
) -> anyhow::Result<DynamicValue> {
    let member = select::operated_member(observer, survey, group, None)?;
    let inspector = observer.inspector();
    let request =
        async |key| inspector.call_group(member, group.id, &GroupKey::new(key), call).await;
    keys.try_each(group, request).await
}

/// Calls the shard of the call's key. A query without one returns the list of all shards' results.
async fn call_service(
    observer: &Observer,
    (survey, overview): (&Survey, &Overview),
    name: &str,
    keys: &GroupKeys,
    call: &GroupCall,
) -> anyhow::Result<DynamicValue> {
    let (service, key) = keys.select_service(survey, overview, name)?;
    let group_of = |shard: usize| {
        let id = service.shards.get(shard).copied().flatten();
        let group = overview.groups.iter().find(|group| Some(group.id) == id);
        group.with_context(|| format!("no host of {name}/{shard} has reported"))
    };
    let call_shard = async |shard| {
        let response = call_group(observer, survey, group_of(shard)?, keys, call).await;
        response.with_context(|| format!("the call of {name}/{shard} has failed"))
    };

    let shards = 0..service.shards.len();
    let mut groups = shards.clone().filter_map(|shard| group_of(shard).ok());
    let described = groups.find_map(|group| Some((group.leader?, group.id)));
    let described = described
        .with_context(|| format!("no shard of {name} has a leader; see `mosaik status`"))?;

    match observer.inspector().shard_of_call(name, described, key, call).await? {
        Some(shard) => call_shard(shard as usize).await,
        None => Ok(DynamicValue::List(stream::iter(shards).then(call_shard).try_collect().await?)),
    }
}
