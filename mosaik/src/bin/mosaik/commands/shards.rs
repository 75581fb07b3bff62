//! `found` and `retire`.

use std::time::Duration;

use anyhow::{bail, ensure};
use serde_json::json;

use crate::{args::KeyArgs, keys::GroupKeys, observer::Observer, output::Output, select};

pub async fn found(
    observer: &Observer,
    service: &str,
    hosts: usize,
    keys: &KeyArgs,
    out: &Output,
) -> anyhow::Result<()> {
    let key =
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
    let key = GroupKeys::read(observer, keys, out)?.of_service(&survey, service)?;
    let peer = match select::peer(observer, host).await {
        Ok(peer) => peer,
        Err(_) => select::peer_or_member(observer, &survey, host)?,
    };

    let reports = survey.reports().flat_map(|(_, report)| &report.hosts);
    let reports = Vec::from_iter(reports.filter(|report| report.name == service));
    ensure!(!reports.is_empty(), "no host of {service} has reported; check the name");
    if reports.iter().all(|report| report.moving.is_none()) {
        bail!("{service}/directory has no leader, so nothing can move; see `mosaik status`");
    }

    let title = observer.title(&peer);
    let effect = format_args!(
        "this moves all shards of {service} away from {title}, if need be into other failure domains"
    );
    out.confirm(effect).await?;
    observer.network.shards().retire(service, key, peer, within).await?;

    let text = format_args!("{title} holds no shard of {service}, and may stop for good");
    Ok(out.either(&json!({ "retired": peer }), || out.line(text))?)
}
