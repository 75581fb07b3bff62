//! `doctor`: checks this machine and the network.

mod access;
mod attestation;
mod encryption;
mod machine;
mod peers;
mod pipelines;
mod results;
mod roles;
mod services;
mod settings;
mod shards;
mod size;
mod stored;
mod time;
mod types;

use std::{collections::BTreeSet, fmt::Display, process::ExitCode};

use mosaik::{
    network::Error as NetworkError,
    private::command::{NodeSettings, interrupted},
};
use serde::Serialize;

pub use self::{settings::health, shards::is_moving};
use crate::{
    args::AccessArgs,
    observer::Observer,
    output::{Output, Tone, list},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Ok,
    Skipped,
    /// The network works, and is in the middle of an upgrade or has an unused part.
    Note,
    /// The network works, with a restriction.
    Warning,
    Problem,
}

/// The result of one check.
#[derive(Debug, Serialize)]
pub struct Finding {
    check: &'static str,
    pub status: Severity,
    text: String,
    /// The remedy for a warning or a problem, or the next step after a note.
    advice: Option<String>,
}

impl Finding {
    /// Returns true if work waits or fails, or a role lacks nodes.
    pub fn degrades(&self) -> bool {
        [pipelines::CHECK, roles::CHECK].contains(&self.check)
    }

    fn ok(check: &'static str, text: impl Display) -> Self {
        Self { check, status: Severity::Ok, text: text.to_string(), advice: None }
    }

    fn skipped(check: &'static str, text: impl Display) -> Self {
        Self { status: Severity::Skipped, ..Self::ok(check, text) }
    }

    fn note(check: &'static str, text: impl Display) -> Self {
        Self { status: Severity::Note, ..Self::ok(check, text) }
    }

    fn warning(check: &'static str, text: impl Display, advice: impl Display) -> Self {
        Self {
            status: Severity::Warning,
            advice: Some(advice.to_string()),
            ..Self::ok(check, text)
        }
    }

    fn problem(check: &'static str, text: impl Display, advice: impl Display) -> Self {
        Self { status: Severity::Problem, ..Self::warning(check, text, advice) }
    }
}

/// Prints all findings, and fails if one is a problem.
pub async fn run(
    mut settings: NodeSettings,
    access: &AccessArgs,
    out: &Output,
) -> anyhow::Result<ExitCode> {
    let mut findings = Vec::new();
    let config = settings.builder().config().clone();
    let metrics = settings.take_prometheus_addr().map(machine::metrics_port);

    let observer = match Observer::start(settings.builder(), access, out).await {
        Ok(observer) => {
            let address = observer.network.local().addr();
            findings.push(Finding::ok(
                "bind",
                format_args!("listening at {}", list(address.ip_addrs())),
            ));
            observer
        }
        Err(error) if matches!(error.downcast_ref(), Some(NetworkError::Bind(_))) => {
            findings.push(machine::taken(format_args!("{error:#}"), "--bind"));
            Observer::start(settings.builder().with_addresses(BTreeSet::new()), access, out).await?
        }
        Err(error) => return Err(error),
    };

    let name = observer.network.name();
    let id = observer.network.network_id();
    findings.push(Finding::ok("network", format_args!("\"{name}\" has the fingerprint {id:?}")));

    let checks =
        async { tokio::join!(machine::check(&observer, &config), peers::check(&observer)) };
    let checked = tokio::select! {
        checked = checks => Some(checked),
        () = interrupted() => None,
    };
    observer.network.shutdown().await;
    let Some((machine, peers)) = checked else { return Ok(crate::INTERRUPTED.into()) };
    findings.extend(metrics.into_iter().chain(machine).chain(peers));

    out.either(&findings, || findings.iter().try_for_each(|finding| print(finding, out)))?;
    let is_healthy = findings.iter().all(|finding| finding.status != Severity::Problem);
    Ok(if is_healthy { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

pub fn print(finding: &Finding, out: &Output) -> std::io::Result<()> {
    let status = match finding.status {
        Severity::Ok => Tone::Good.of("ok       "),
        Severity::Skipped => Tone::Dim.of("skipped  "),
        Severity::Note => Tone::Plain.of("note     "),
        Severity::Warning => Tone::Warning.of("warning  "),
        Severity::Problem => Tone::Bad.of("problem  "),
    };
    out.parts([status, Tone::Bold.of(format!("{:<11}", finding.check)), (&finding.text).into()])?;
    finding.advice.iter().try_for_each(|advice| out.line(format_args!("{:20}-> {advice}", "")))
}
