//! Tickets as text.

use std::path::Path;

use anyhow::{Context, ensure};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use mosaik::jiff::Timestamp;
use mosaik::{
    PeerId, UniqueId,
    primitives::ShortFmtExt,
    private::{from_hex, hex},
    tickets::{Expiration, Jwt, SharedKey, Ticket, TicketValidator},
};
use serde::Serialize;
use serde_json::{Map, Value};

use crate::files;

pub fn write(ticket: &Ticket) -> String {
    match ticket.class == Jwt::CLASS {
        true => String::from_utf8_lossy(&ticket.data).into_owned(),
        false => format!("{}:{}", ticket.class, hex(&ticket.data)),
    }
}

/// Reads the ticket in a file.
pub fn read(path: &Path) -> anyhow::Result<Ticket> {
    // A mail or a terminal may have broken the line.
    let text: String = files::read(path)?.split_whitespace().collect();
    let ticket = match text.split_once(':') {
        // Any other text may be a secret, which must not be shown to peers.
        None => {
            TicketContent::of_token(text.as_bytes()).map(|_| Ticket::new(Jwt::CLASS, text.into()))
        }
        Some((class, data)) => from_hex(class).zip(from_hex(data)).and_then(|(class, data)| {
            Some(Ticket::new(UniqueId::from_bytes(class.try_into().ok()?), data.into()))
        }),
    };

    ticket.with_context(|| {
        format!("{} holds neither a JSON Web Token nor CLASS:DATA", path.display())
    })
}

/// Like [`read`], for a ticket that the node with this id is to show.
pub fn read_own(path: &Path, id: Option<PeerId>) -> anyhow::Result<Ticket> {
    let ticket = read(path)?;
    let subject = TicketContent::of(&ticket).ok().and_then(|content| content.subject());
    if let Some((subject, id)) = subject.zip(id) {
        ensure!(
            subject == id,
            "{} is the ticket of the node {}; give that node's key with --secret-key-file",
            path.display(),
            subject.short()
        );
    }
    Ok(ticket)
}

/// The contents of a ticket. Only a JSON Web Token has a header and claims.
#[derive(Debug, Default, Serialize)]
pub struct TicketContent {
    pub kind: String,
    pub expires: Option<String>,
    pub header: Map<String, Value>,
    pub claims: Map<String, Value>,
}

impl TicketContent {
    pub fn of(ticket: &Ticket) -> anyhow::Result<Self> {
        if ticket.class == Jwt::CLASS {
            return Self::of_token(&ticket.data).context("the token is malformed");
        }
        if ticket.class != SharedKey::new("").class() {
            let kind = format!("class {}, {} bytes", ticket.class, ticket.data.len());
            return Ok(Self { kind, ..Self::default() });
        }

        let expires = match SharedKey::expiration(ticket).context("the ticket is malformed")? {
            Expiration::At(date) => Some(date.to_string()),
            Expiration::Never => None,
        };
        Ok(Self { kind: "shared key".into(), expires, ..Self::default() })
    }

    fn of_token(token: &[u8]) -> Option<Self> {
        let parts: Vec<_> = token.split(|byte| *byte == b'.').collect();
        let [header, claims, _signature] = parts[..] else { return None };
        let object = |part| serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok();
        let header = object(header)?;
        let claims: Map<_, _> = object(claims)?;

        let seconds = claims.get("exp").and_then(Value::as_f64);
        let expires = seconds.and_then(|seconds| Timestamp::from_second(seconds as i64).ok());
        let expires = expires.map(|date| date.to_string());
        Some(Self { kind: "JSON Web Token".into(), expires, header, claims })
    }

    /// Returns the node that a token is issued for.
    pub fn subject(&self) -> Option<PeerId> {
        self.claims.get("sub")?.as_str()?.parse().ok()
    }
}
