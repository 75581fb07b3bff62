//! Applies the runtime's verdicts to a locked declaration and today's, and derives the order of a rollout.

use std::sync::Arc;

use super::{
    LockDeclaration,
    entry::{LockEntry, QUERY_ROLES},
};
use crate::{
    groups::{JoinError, replica::format::DeclaredFormats},
    schema::evolution::{Layout, ReadLimitKind},
};

const NOW: &str = "now";
const LOCKED: &str = "in the lock file";

/// The way to roll a change out, or the reason why there is none.
type LockVerdict = Result<String, String>;

/// Returns a verdict for each declaration that is new, gone or different.
pub(super) fn compare(locked: &[LockEntry], today: &[&LockDeclaration]) -> Vec<LockVerdict> {
    let find = |entry| locked.iter().find(|old| old.is_same_declaration(entry));
    let mut verdicts = Vec::new();
    for LockDeclaration { entry, formats } in today {
        let verdict = match (find(entry), formats) {
            (None, _) => Ok("it is new".into()),
            (Some(old), _) if old.name == entry.name && old.has_same_types(entry) => continue,
            (Some(old), Some(formats)) => compare_formats(old, entry, formats),
            (Some(old), None) => compare_sides(old, entry),
        };
        verdicts.push(titled(entry, verdict));
    }

    let today = || today.iter().map(|declaration| &declaration.entry);
    for old in locked.iter().filter(|old| !today().any(|new| new.is_same_declaration(old))) {
        let mut added = today().filter(|new| find(new).is_none());
        let verdict = match added.find(|new| new.kind == old.kind || new.id == old.id) {
            Some(new) => Err(format!(
                "it is gone and {new} is new. Under another id or kind, nodes do not find each other \
                 or their stored data; keep both as they were, or remove one and add the other in \
                 separate steps"
            )),
            None => Ok("it is gone; deploy that once no other node needs it".into()),
        };
        verdicts.push(titled(old, verdict));
    }
    verdicts
}

fn titled(entry: &LockEntry, verdict: LockVerdict) -> LockVerdict {
    let titled = |text| format!("{entry}: {text}");
    verdict.map(titled).map_err(titled)
}

/// Compares a group, a collection or a replicated struct.
fn compare_formats(old: &LockEntry, new: &LockEntry, formats: &DeclaredFormats) -> LockVerdict {
    if !formats.has_rising_versions() {
        return Err(JoinError::Migration.to_string());
    }

    let is_split = match (old.sharding(), new.sharding()) {
        (old, new) if old == new => false,
        (None, Some(_)) => true,
        (Some((old, old_key)), Some((new, key))) if key == old_key && new.is_multiple_of(old) => {
            true
        }
        _ => {
            return Err(
                "the number of shards or the type of their key has changed, so stored data would be \
                in the wrong shards; keep the key's type, and the number or a multiple of it"
                    .into(),
            );
        }
    };

    let binding = formats.bind(&Arc::new(old.format())).map_err(|refusal| {
        let unknown = "the types of an earlier version are not known; raise `version` and add \
            `migrate` from a declaration with the locked types";
        refusal.describe(NOW, LOCKED).unwrap_or_else(|| unknown.into())
    })?;
    if is_split || binding.earlier.is_some() && new.sharding().is_some() {
        return Ok(
            "it cannot be rolled out: make a backup with --final, and restore that on new hosts"
                .into(),
        );
    }
    if binding.earlier.is_some() {
        return Ok(format!(
            "it migrates from version {} once a majority of the voters is new, and cannot be rolled \
             back after that",
            old.version
        ));
    }

    let mut verdict =
        "deploy in any order; it switches once all members have the new types".to_owned();
    if let Some((role, limit)) = binding.down.as_ref().and_then(|down| down.first_limit()) {
        verdict += &format!(
            ". Replace its clients and readers before that, since they lack {limit} in the {role}"
        );
    }

    let queries = |entry| layouts(entry).filter(|(role, _)| QUERY_ROLES.contains(&&**role));
    let check = |members_are_new| check_order(queries(old), queries(new), members_are_new);
    match (check(true), check(false)) {
        (Err(reason), _) | (_, Err(reason)) => {
            return Err(format!(
                "a query fails for clients with the other version: {reason}. Add the new form under \
                 another name, unless the group has no clients"
            ));
        }
        (Ok(Some(limits)), _) => verdict += &format!(". For old clients, {limits}"),
        (Ok(None), Ok(_)) => {}
    }
    Ok(verdict)
}

/// Compares a stream or a function, for either of its two sides being deployed first.
fn compare_sides(old: &LockEntry, new: &LockEntry) -> LockVerdict {
    let roles = |entry| layouts(entry).map(|(role, _)| role);
    if !roles(old).eq(roles(new)) {
        return Err("a function that begins or ceases to stream needs another name".into());
    }

    let [first, second] = match &*new.kind {
        "stream" => ["consumers", "producers"],
        _ => ["handlers", "callers"],
    };
    let check = |receiver_is_new| check_order(layouts(old), layouts(new), receiver_is_new);
    let order = |side, later, reason: &str| format!("deploy {side} before {later}: {reason}");
    let and_unreadable = |order: String, limits: Option<String>| match limits {
        Some(limits) => format!("{order}. Until all nodes are new, {limits}"),
        None => order,
    };

    Ok(match (check(true), check(false)) {
        (Err(reason), Err(_)) => return Err(reason),
        (Ok(limits), Err(reason)) => and_unreadable(order(first, second, &reason), limits),
        (Err(reason), Ok(limits)) => and_unreadable(order(second, first, &reason), limits),
        (Ok(None), Ok(None)) => "deploy in any order".into(),
        (Ok(None), Ok(Some(limits))) => order(first, second, &limits),
        (Ok(Some(limits)), Ok(None)) => order(second, first, &limits),
        (Ok(Some(one)), Ok(Some(other))) => {
            format!(
                "no order suits all values: with {first} first, {one}; with {second} first, {other}"
            )
        }
    })
}

fn layouts(entry: &LockEntry) -> impl Iterator<Item = &(String, Arc<Layout>)> {
    entry.parts.iter().flat_map(|part| &part.layouts)
}

/// Checks nodes of which only one side is new: the consumers, handlers or members if `receiver_is_new`,
/// and otherwise their peers. Returns a description of the values that do not get through.
fn check_order<'a>(
    old: impl Iterator<Item = &'a (String, Arc<Layout>)>,
    new: impl Iterator<Item = &'a (String, Arc<Layout>)>,
    receiver_is_new: bool,
) -> Result<Option<String>, String> {
    let mut unreadable = Vec::new();
    for (at, ((role, old), (_, new))) in old.zip(new).enumerate() {
        // Items and requests come first. Responses and errors travel the other way.
        let reader_is_new = (at == 0) == receiver_is_new;
        let (reader, writer, age) =
            if reader_is_new { (new, old, "new") } else { (old, new, "old") };

        let verdict = match &**role {
            "request" => reader.can_read_parameters(writer),
            _ => reader.can_read(writer),
        };
        let conversion = verdict.map_err(|conflict| {
            let (now, locked) = if reader_is_new {
                (conflict.reader, conflict.writer)
            } else {
                (conflict.writer, conflict.reader)
            };
            format!(
                "in the {role}, {} is {now} {NOW} and {locked} {LOCKED}; {}",
                conflict.path, conflict.advice
            )
        })?;

        let limits = conversion.limits().iter().filter(|limit| limit.kind != ReadLimitKind::Field);
        unreadable.extend(limits.map(|limit| format!("{age} nodes lack {limit} in the {role}")));
    }
    Ok((!unreadable.is_empty()).then(|| unreadable.join(", ")))
}
