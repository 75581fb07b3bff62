//! `ticket`: issues, shows and verifies tickets. It needs no network.
//!
//! A JSON Web Token is written as itself, and any other ticket as `CLASS:DATA` in hexadecimal digits.

mod keys;
mod text;

use std::{
    fs::OpenOptions,
    io::{ErrorKind, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use mosaik::jiff::SignedDuration;
use mosaik::{
    PeerId, SecretKey, UniqueId,
    discovery::PeerEntry,
    inspect::DynamicValue,
    private::command::{read_key_file, span},
    tickets::{Expiration, JwtTicketBuilder, TicketValidator},
};
use serde_json::{Value, json};

use self::text::{TicketContent, read};
pub use self::{
    keys::{IssuerKey, TicketKeyArgs, TicketRequirement},
    text::read_own,
};
use crate::{
    files,
    output::{Output, Styled, Tone},
};

#[derive(Debug, clap::Subcommand)]
pub enum TicketCommand {
    /// Print a ticket for a node
    ///
    /// A JSON Web Token is printed in its usual form. Any other ticket is printed as CLASS:DATA,
    /// its type's id and its content, both in hexadecimal. Tickets that need hardware attestation
    /// cannot be issued.
    Issue(IssueArgs),
    /// Print what a ticket says, without checking it
    Show {
        /// File with the ticket; - for standard input
        file: PathBuf,
    },
    /// Check a ticket as a node would, and fail if it does not pass
    Verify {
        /// File with the ticket; - for standard input
        file: PathBuf,
        /// Id of the node that shows it [default: the token's subject]
        #[arg(long)]
        peer: Option<PeerId>,
        #[command(flatten)]
        requirement: TicketRequirement,
    },
    /// Print the id of the node whose key is in a file; the key is made if there is no such file
    Key {
        #[arg(value_parser = files::path())]
        file: PathBuf,
    },
}

#[derive(Debug, clap::Args)]
pub struct IssueArgs {
    /// Id of the node that may show it
    peer: PeerId,
    #[command(flatten)]
    key: TicketKeyArgs,
    /// Time for which it is valid
    #[arg(long, default_value = "24h", value_parser = span, value_name = "TIME")]
    expires_in: Duration,
    /// The claim `iss`
    #[arg(long, value_parser = files::name)]
    issuer: Option<String>,
    /// An audience for the claim `aud`; may be repeated
    #[arg(long, value_parser = files::name)]
    audience: Vec<String>,
    /// Another claim; its value is JSON, or else text; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = claim)]
    claim: Vec<(String, Value)>,
}

fn claim(text: &str) -> Result<(String, Value), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    if value.parse::<DynamicValue>().is_ok_and(|json| json.number_beyond_json().is_some()) {
        return Err("JSON would round a number in it; put that in double quotes");
    }
    Ok((name.to_owned(), serde_json::from_str(value).unwrap_or_else(|_| value.into())))
}

pub fn run(command: TicketCommand, out: &Output) -> anyhow::Result<()> {
    match command {
        TicketCommand::Issue(args) => issue(args, out),
        TicketCommand::Show { file } => show(&TicketContent::of(&read(&file)?)?, out),
        TicketCommand::Verify { file, peer, requirement } => verify(&file, peer, &requirement, out),
        TicketCommand::Key { file } => {
            let id = node_key(&file)?.public();
            Ok(out.either(&json!({ "id": id }), || out.line(id))?)
        }
    }
}

fn issue(args: IssueArgs, out: &Output) -> anyhow::Result<()> {
    let lifetime = SignedDuration::try_from(args.expires_in)?;
    let ticket = match args.key.issuer(out)? {
        IssuerKey::Shared(key) => {
            let has_claims = args.issuer.is_some() || args.audience.len() + args.claim.len() > 0;
            ensure!(!has_claims, "the ticket of a shared key has no issuer, audience or claims");
            key.issue(&args.peer, Expiration::after(lifetime))
        }
        IssuerKey::Jwt(key) => {
            let builder = JwtTicketBuilder::new(key).expires_in(lifetime);
            let builder = args.issuer.into_iter().fold(builder, JwtTicketBuilder::issuer);
            let builder = args.audience.into_iter().fold(builder, JwtTicketBuilder::audience);
            let claims = args.claim.into_iter();
            claims
                .fold(builder, |builder, (name, value)| builder.claim(name, value))
                .build(&args.peer)
        }
    };

    let text = text::write(&ticket);
    Ok(out.either(&json!({ "ticket": text }), || out.line(&text))?)
}

fn show(content: &TicketContent, out: &Output) -> anyhow::Result<()> {
    let mut rows = vec![vec![Tone::Dim.of("kind"), Styled::from(&content.kind)]];
    rows.extend(content.expires.iter().map(|date| vec![Tone::Dim.of("expires"), date.into()]));
    for (part, fields) in [("header", &content.header), ("claim", &content.claims)] {
        rows.extend(fields.iter().map(|(name, value)| {
            let value = value.as_str().map_or_else(|| value.into(), Styled::from);
            vec![Tone::Dim.of(format_args!("{part} {name}")), value]
        }));
    }
    Ok(out.either(content, || out.table(&[], rows))?)
}

/// Explains a validator's [reason](TicketValidator::reason).
fn explain(reason: &str) -> String {
    match reason {
        "algorithm" => "it is signed by another algorithm than that of the key".into(),
        "signature" => "it is not signed by this key".into(),
        "invalid" => "it is issued with another key, or for another node".into(),
        "unknown_key" => "the key set lacks its key".into(),
        "issuer" | "audience" => format!("its {reason} is not accepted; see --{reason}"),
        other => other.replace('_', " "),
    }
}

fn verify(
    file: &Path,
    peer: Option<PeerId>,
    requirement: &TicketRequirement,
    out: &Output,
) -> anyhow::Result<()> {
    let validator = requirement.validator(false, out)?.context("name the key with --key")?;
    let ticket = read(file)?;
    ensure!(
        ticket.class == validator.class(),
        "the ticket is not valid: it is of another kind than the key"
    );

    let subject = || TicketContent::of(&ticket).ok()?.subject();
    let peer = peer.or_else(subject).context("the ticket names no node; name one with --peer")?;

    let entry = PeerEntry::new(UniqueId::zero(), peer);
    let until = match validator.validate(&ticket.data, &entry) {
        Ok(until) if until.is_expired() => bail!("the ticket is not valid: expired"),
        Ok(Expiration::At(date)) => Some(date.to_string()),
        Ok(Expiration::Never) => None,
        Err(_) => {
            bail!("the ticket is not valid: {}", explain(validator.reason(&ticket.data, &entry)))
        }
    };

    let text = format!("valid for {peer} until {}", until.as_deref().unwrap_or("the key changes"));
    Ok(out.either(&json!({ "peer": peer, "expires": until }), || out.line(Tone::Good.of(text)))?)
}

/// Reads a node's key, after making it if the file is missing.
fn node_key(path: &Path) -> anyhow::Result<SecretKey> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let made = options.write(true).create_new(true).open(path);

    match made.and_then(|mut file| writeln!(file, "{}", UniqueId::random())) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => {
            Err(error).with_context(|| format!("cannot write {}", path.display()))
        }
        _ => Ok(read_key_file(path)?),
    }
}
