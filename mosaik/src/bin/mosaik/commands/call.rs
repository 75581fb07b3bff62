//! `call`.

use std::collections::BTreeMap;

use anyhow::{bail, ensure};
use mosaik::{
    futures::TryStreamExt,
    inspect::{DynamicValue, InspectError, PeerRate},
};

use crate::{observer::Observer, output::Output, select};

pub async fn run(
    observer: &Observer,
    function: &str,
    arguments: &[String],
    out: &Output,
) -> anyhow::Result<()> {
    let request = match arguments {
        [] => DynamicValue::Null,
        [one] => select::value(one)?,
        all => {
            DynamicValue::List(all.iter().map(|it| select::value(it)).collect::<Result<_, _>>()?)
        }
    };
    let survey = observer.survey().await;
    let functions = observer.overview_with_notes(&survey, out).functions;
    let it =
        select::one("function", function, functions, |it| (it.id.to_string(), it.name.clone()))?;
    // One handler stands for each version of the function's types.
    let version = |handler: &PeerRate| {
        let mut served = survey.response(&handler.peer)?.ok()?.handlers.iter();
        Some((served.find(|served| served.declaration.id == it.id)?.fingerprint, handler.peer))
    };
    let versions: BTreeMap<_, _> = it.handlers.iter().filter_map(version).collect();
    ensure!(!versions.is_empty(), "no node that responds serves {function}");
    let (inspector, mut misfits) = (observer.inspector(), Vec::new());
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
