//! `call`.

use anyhow::{Context, anyhow};
use mosaik::{
    futures::TryStreamExt,
    inspect::{DynamicValue, InspectError},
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
    let mut handlers = it.handlers.iter().map(|handler| handler.peer);
    let handler = handlers.find(|peer| survey.response(peer).is_some_and(|it| it.is_ok()));
    let handler = handler.with_context(|| format!("no node that responds serves {function}"))?;
    let inspector = observer.inspector();
    let mut responses = match inspector.call(handler, it.id, &request, observer.wait).await {
        Err(InspectError::Shape(error)) => {
            let report = inspector.describe_one(handler, it.id).await?;
            let schema = report.functions().find_map(|it| it.schema("request"));
            let takes = schema.map_or("another type".to_owned(), ToString::to_string);
            return Err(anyhow!("{function} takes {takes}: {error}"));
        }
        outcome => outcome?,
    };
    while let Some(response) = responses.try_next().await? {
        out.either(&response, || out.line(&response))?;
    }
    Ok(())
}
