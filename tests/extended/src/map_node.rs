//! A node with a map, driven by one command per line: `know TICKET`, `write`, `read`,
//! `fill COUNT BYTES`, `insert KEY`, `insert-for KEY MILLISECONDS`, `insert-while-member KEY`,
//! `reach VERSION`, `ready`, `memory`. It answers each but the first with one line: `online`, `ready`, a version, or
//! the resident bytes and their peak since the last request.

use std::{fs, time::Duration};

use anyhow::{Context, bail};
use mosaik::{
    Bytes, Network,
    collections::{CollectionConfig, Map, Version},
    discovery::NodeTicket,
    groups::{Index, Quorum},
};
use mosaik_tests::resident_bytes;
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

/// The map's id.
pub const ID: &str = "tests.map";

/// The map's type.
pub type Entries = Map<String, Bytes>;

/// The number of writes between snapshots.
pub const SNAPSHOT_EVERY: u64 = 100;

/// Returns the configuration that all members open the map with.
pub fn config(quorum: Quorum) -> CollectionConfig {
    CollectionConfig::default().with_quorum(quorum).snapshot_every(SNAPSHOT_EVERY)
}

/// Executes commands from stdin until it is closed.
///
/// # Errors
/// When a line is not understood, or what it says cannot be done.
pub async fn serve_commands(network: &Network, quorum: Quorum) -> anyhow::Result<()> {
    let mut lines = BufReader::new(stdin()).lines();
    let (mut writer, mut reader) = (None, None);
    while let Some(line) = lines.next_line().await? {
        let words: Vec<&str> = line.split(' ').collect();
        match (&words[..], &writer) {
            (["know", ticket], _) => {
                let ticket: NodeTicket = ticket.parse()?;
                network.discovery().dial(ticket.address().clone()).await;
            }
            (["write"], _) => {
                let map = Entries::writer_with_config(network, ID, config(quorum));
                map.when().online().await;
                println!("online");
                writer = Some(map);
            }
            (["read"], _) => {
                let map = Entries::reader_with_config(network, ID, config(quorum));
                println!("reading");
                reader = Some(map);
            }
            (["reach", version], _) => {
                let reader: &Map<_, _, false> = reader.as_ref().context("it does not read")?;
                reader.when().reaches(Version(Index(version.parse()?))).await;
                println!("{}", reader.len());
            }
            (["ready"], _) => {
                network.readiness().opened_all();
                network.readiness().wait().await?;
                println!("ready");
            }
            (["memory"], _) => {
                println!("{} {}", resident_bytes(), peak_bytes()?);
            }
            (write, Some(map)) => println!("{}", change(map, write).await?),
            _ => bail!("`{line}` is not understood"),
        }
    }
    Ok(())
}

async fn change(map: &Map<String, Bytes>, words: &[&str]) -> anyhow::Result<Version> {
    let value = || Bytes::from_static(b"value");
    Ok(match *words {
        ["fill", count, bytes] => {
            let (count, bytes): (u64, usize) = (count.parse()?, bytes.parse()?);
            let entry = |number: u64| (number.to_string(), vec![number as u8; bytes].into());
            // In parts, so that the input adds little to the peak of memory.
            for first in (0..count).step_by(1000) {
                map.extend((first..count.min(first + 1000)).map(entry)).await?;
            }
            map.version()
        }
        ["insert", key] => map.insert(key.into(), value()).await?,
        ["insert-for", key, ttl] => {
            let ttl = Duration::from_millis(ttl.parse()?);
            map.insert_for(key.into(), value(), ttl).await?
        }
        ["insert-while-member", key] => map.insert_while_member(key.into(), value()).await?,
        _ => bail!("{words:?} is not understood"),
    })
}

/// Returns the peak resident bytes since the last call.
fn peak_bytes() -> anyhow::Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib: u64 = line.context("no peak")?.trim().trim_end_matches(" kB").parse()?;
    // From here on the kernel counts anew.
    fs::write("/proc/self/clear_refs", "5")?;
    Ok(kib * 1024)
}
