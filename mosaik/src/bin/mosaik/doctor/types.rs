//! Checks that the versions of a stream's or function's types read each other.

use std::collections::{BTreeMap, BTreeSet};

use mosaik::{
    PeerId,
    futures::{StreamExt, stream},
    inspect::{Declaration, DeclaredTypes, InspectError, TypeConflict},
};
use tokio::time::timeout;

use super::Finding;
use crate::observer::Observer;

/// The most requests in flight.
const CONCURRENT_REQUESTS: usize = 32;

/// The nodes that have each version.
type Versions = Vec<(DeclaredTypes, Vec<PeerId>)>;

/// Returns findings about each id that is declared with different types.
pub async fn check(
    observer: &Observer,
    check: &'static str,
    all: &[(PeerId, &Declaration)],
) -> Vec<Finding> {
    let mut by_id = BTreeMap::<_, Vec<_>>::new();
    for (peer, declaration) in all.iter().filter(|(_, declaration)| !declaration.types.is_empty()) {
        by_id.entry(declaration.id).or_default().push((*peer, *declaration));
    }

    let mut findings = unreadable(observer, check, all);
    for (id, ends) in by_id {
        let (_, first) = ends[0];
        if ends.iter().all(|(_, declaration)| declaration.types == first.types) {
            continue;
        }

        // Equal fingerprints may hide different defaults and aliases, so each node gets a request.
        let peers: BTreeSet<_> = ends.iter().map(|(peer, _)| *peer).collect();
        let request = async |peer| {
            let types = timeout(observer.timeout, observer.inspector().declared_types(peer, id));
            (peer, types.await.unwrap_or(Err(InspectError::Timeout)))
        };
        let mut responses = stream::iter(peers).map(request).buffered(CONCURRENT_REQUESTS);

        let name = first.name();
        let mut versions = Versions::new();
        while let Some((peer, response)) = responses.next().await {
            match response {
                Ok(types) => match versions.iter_mut().find(|(known, _)| *known == types) {
                    Some((_, peers)) => peers.push(peer),
                    None => versions.push((types, vec![peer])),
                },
                Err(error) => {
                    let peer = observer.title(&peer);
                    let text = format!("the types of {name} on {peer} are not compared: {error}");
                    findings.push(Finding::warning(check, text, "run `mosaik doctor` again"));
                }
            }
        }

        findings.push(compare(observer, check, &name, &versions));
    }
    findings
}

/// Returns findings about the values and snapshots that cannot be read back.
pub fn unreadable(
    observer: &Observer,
    check: &'static str,
    all: &[(PeerId, &Declaration)],
) -> Vec<Finding> {
    let types = with_option(observer, all, Declaration::UNREADABLE).map(|(name, peers, text)| {
        Finding::warning(
            check,
            format_args!("{name} has a type with unreadable values on {peers}"),
            text,
        )
    });
    let snapshots = with_option(observer, all, Declaration::UNRESTORABLE).map(|(name, peers, text)| {
        let text = format!("{name} has no new snapshot on {peers}, and its log grows: {text}");
        Finding::problem(check, text, "correct that type, or remove the value by a command; this clears with the next snapshot or restart")
    });
    types.chain(snapshots).collect()
}

/// Returns the name, the titles of the peers and the value, for each declaration with this option.
fn with_option<'a>(
    observer: &Observer,
    all: &[(PeerId, &'a Declaration)],
    option: &str,
) -> impl Iterator<Item = (String, String, &'a String)> {
    let mut peers = BTreeMap::<_, BTreeSet<PeerId>>::new();
    for &(peer, declaration) in all {
        if let Some(text) = declaration.options.get(option) {
            peers.entry((declaration.name(), text)).or_default().insert(peer);
        }
    }

    peers.into_iter().map(move |((name, text), peers)| (name, observer.titles(&peers), text))
}

fn compare(observer: &Observer, check: &'static str, name: &str, versions: &Versions) -> Finding {
    let mut limit = None;
    for (reader, readers) in versions {
        for (writer, writers) in versions {
            match reader.can_read(writer) {
                Ok(lacked) => {
                    limit = limit.or(lacked.into_iter().next().map(|part| (part, readers)))
                }
                Err(TypeConflict { role, path, reader, writer, advice, .. }) => {
                    let [readers, writers] = [readers, writers].map(|peers| observer.titles(peers));
                    let role = if role == "datum" { "item" } else { &*role };
                    let text = format!(
                        "{name} has different types: in the {role}, {path} is {reader} on {readers} \
                        and {writer} on {writers}"
                    );
                    return Finding::problem(check, text, advice);
                }
            }
        }
    }

    let limit = limit.map(|(part, on)| format!("; {part} is missing on {}", observer.titles(on)));
    let limit = limit.unwrap_or_default();
    Finding::note(
        check,
        format_args!("{name} has several versions, and no end refuses another{limit}"),
    )
}
