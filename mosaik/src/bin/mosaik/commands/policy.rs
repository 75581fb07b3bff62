//! `policy`: signs and publishes the documents of governed policies, and shows each node's.

use std::{path::Path, time::Duration};

use anyhow::{Context, bail, ensure};
use mosaik::{
    PeerId,
    inspect::{AttestationReport, PolicyReport, Survey},
    tickets::{PolicyDocument, PolicyError},
};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{
    files,
    observer::Observer,
    output::{Output, Styled, Tone},
    ticket::{IssuerKey, TicketKeyArgs},
};

/// The pause between two surveys of the nodes that are to adopt a document.
const SURVEY_PAUSE: Duration = Duration::from_millis(250);

pub fn sign(file: &Path, key: &TicketKeyArgs, out: &Output) -> anyhow::Result<()> {
    let advice = "a release key must be one of a pair: pass one in PEM, or add --algorithm EdDSA for its digits";
    let IssuerKey::Jwt(key) = key.issuer(out)? else { bail!(advice) };
    let document = match PolicyDocument::sign(&files::read(file)?, key) {
        Err(PolicyError::SharedSecret) => bail!(advice),
        signed => signed?.to_string(),
    };
    Ok(out.either(&json!({ "document": document }), || out.line(&document))?)
}

pub async fn publish(observer: &Observer, file: &Path, out: &Output) -> anyhow::Result<()> {
    let document: PolicyDocument =
        files::read(file)?.parse().with_context(|| format!("cannot use {}", file.display()))?;
    let (name, epoch, ticket) = (document.policy(), document.epoch(), document.ticket());
    let id = Some(ticket.id());
    confirm_risks(observer, &document, out).await?;
    observer.network.discovery().add_ticket(ticket)?;

    // A survey connects to every node, and so shows it the ticket.
    let deadline = Instant::now() + observer.wait;
    let (survey, others, silent) = loop {
        let survey = observer.survey().await;
        let others = Vec::from_iter(followers(&survey, name).filter(|(_, own)| own.document != id));
        let catalog = observer.network.discovery().catalog();
        let has_reported = |peer: &PeerId| matches!(survey.response(peer), Some(Ok(_)));
        let silent =
            catalog.peers().filter(|peer| document.differs_at(peer)).map(|peer| *peer.id());
        let silent = Vec::from_iter(silent.filter(|peer| !has_reported(peer)));

        let has_follower = followers(&survey, name).next().is_some();
        if others.is_empty() && silent.is_empty() && has_follower || Instant::now() >= deadline {
            break (survey, others, silent);
        }
        sleep(SURVEY_PAUSE).await;
    };
    observer.overview_with_notes(&survey, out);

    let reasons = others.into_iter().map(|(peer, own)| match own.epoch {
        _ if own.epoch < epoch || own.epoch == epoch && own.document.is_none() => {
            (peer, "not adopted; check that a release key has signed it".to_owned())
        }
        later => (peer, format!("at epoch {later} already; sign it with a higher one")),
    });
    let unknown = "no report, so an earlier document may still hold there";
    let reasons = reasons.chain(silent.into_iter().map(|peer| (peer, unknown.to_owned())));
    let reasons = observer.titles_by_reason(reasons).into_iter();
    let reasons = Vec::from_iter(reasons.map(|(reason, peers)| format!("{peers}: {reason}")));
    ensure!(reasons.is_empty(), "epoch {epoch} of {name} is not published: {}", reasons.join(". "));

    let nodes = Vec::from_iter(followers(&survey, name).map(|(peer, _)| peer));
    ensure!(!nodes.is_empty(), "no node follows a policy {name:?}; `mosaik policy` lists theirs");
    let text = format!("{} nodes follow epoch {epoch} of {name}", nodes.len());
    Ok(out.either(&json!({ "policy": name, "epoch": epoch, "nodes": nodes }), || out.line(text))?)
}

/// Asks before a document skips an epoch or shuts out running nodes, as one with a typing error would.
async fn confirm_risks(
    observer: &Observer,
    document: &PolicyDocument,
    out: &Output,
) -> anyhow::Result<()> {
    let survey = observer.survey().await;
    let latest = followers(&survey, document.policy()).map(|(_, own)| own.epoch).max();
    if let Some(latest) = latest.filter(|latest| document.epoch() > latest.saturating_add(1)) {
        let epoch = document.epoch();
        out.confirm(format_args!(
            "this jumps from epoch {latest} to {epoch}, and no node will follow a lower one again"
        ))
        .await?;
    }

    let excluded = survey.reports().filter(|(_, report)| {
        let AttestationReport { policies, measurements, .. } = &report.attestation;
        policies.get(document.policy()).is_some_and(|own| own.epoch < document.epoch())
            && !measurements.is_empty()
            && !document.lists_image(measurements)
    });

    let excluded = Vec::from_iter(excluded.map(|(peer, _)| peer));
    if excluded.is_empty() {
        return Ok(());
    }
    out.confirm(format_args!("this shuts out the image of {}", observer.titles(&excluded))).await
}

/// Returns the nodes that follow a policy.
fn followers<'a>(
    survey: &'a Survey,
    name: &'a str,
) -> impl Iterator<Item = (PeerId, PolicyReport)> {
    survey
        .reports()
        .filter_map(move |(peer, report)| Some((peer, *report.attestation.policies.get(name)?)))
}

pub async fn list_all(observer: &Observer, out: &Output) -> anyhow::Result<()> {
    let survey = observer.survey().await;
    observer.overview_with_notes(&survey, out);

    let mut values = Vec::new();
    let mut rows = Vec::new();
    for (peer, report) in survey.reports() {
        let measurements = &report.attestation.measurements;
        for (name, own) in &report.attestation.policies {
            values.push(json!({
                "node": peer, "policy": name, "epoch": own.epoch, "document": own.document,
                "measurements": measurements,
            }));

            let epoch =
                own.document.map_or(Tone::Bad.of("no document"), |_| Tone::Plain.of(own.epoch));
            let image = measurements.iter().map(|(name, digits)| format!("{name} {digits:.8}"));
            let image = Vec::from_iter(image).join(", ");
            rows.push(vec![Styled::from(observer.title(&peer)), name.into(), epoch, image.into()]);
        }
    }

    Ok(out.either(&values, || match rows.is_empty() {
        true => out.line("no node follows a policy"),
        false => out.table(&["node", "policy", "epoch", "measurements"], rows),
    })?)
}
