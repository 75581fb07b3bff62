//! Tickets as text.

use std::path::Path;

use anyhow::Context;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use chrono::DateTime;
use mosaik::{
    UniqueId,
    tickets::{Expiration, Jwt, SharedKey, Ticket, TicketValidator},
};
use serde_json::{Map, Value};

use crate::files::{self, from_hex, hex};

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
        None if text.contains('.') => Some(Ticket::new(Jwt::CLASS, text.into())),
        None => None,
        Some((class, data)) => from_hex(class).zip(from_hex(data)).and_then(|(class, data)| {
            Some(Ticket::new(UniqueId::from_bytes(class.try_into().ok()?), data.into()))
        }),
    };
    ticket.with_context(|| {
        format!("{} holds neither a JSON Web Token nor CLASS:DATA", path.display())
    })
}

/// Returns what a ticket says, by name.
pub fn content(ticket: &Ticket) -> anyhow::Result<Map<String, Value>> {
    let mut content = Map::new();
    let (kind, until) = if ticket.class == Jwt::CLASS {
        let parts = ticket.data.split(|byte| *byte == b'.').take(2).map(|part| {
            serde_json::from_slice::<Map<String, Value>>(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
        });
        let parts: Vec<_> = parts.collect::<Option<_>>().context("the token is malformed")?;
        content.extend(parts.into_iter().flatten());
        let expires = content.get("exp").and_then(Value::as_f64);
        ("JSON Web Token".into(), expires.and_then(|it| DateTime::from_timestamp(it as i64, 0)))
    } else if ticket.class == SharedKey::new("").class() {
        match SharedKey::expiration(ticket).context("the ticket is malformed")? {
            Expiration::At(date) => ("shared key".into(), Some(date)),
            Expiration::Never => ("shared key".into(), None),
        }
    } else {
        (format!("class {}, {} bytes", ticket.class, ticket.data.len()), None)
    };
    content.insert("kind".into(), Value::String(kind));
    content.extend(until.map(|date| ("expires".to_owned(), date.to_rfc3339().into())));
    Ok(content)
}
