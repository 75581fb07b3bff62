//! One member on disk holds rows of 1 kB, and prints its memory as multiples of them.
//!
//! `memory-node state|map MEGABYTES DIRECTORY STEP...` runs these steps in order:
//!
//! - `fill` writes the rows into an empty directory.
//! - `load` only checks that the directory has them.
//! - `backup` writes the file `DIRECTORY.backup`, and `restore` reads it into an empty directory.
//! - `prune` removes the older nine tenths of the rows, and waits while the allocator returns memory.
//! - `copy` starts a second node in this process, whose reader gets the rows. It counts as a second state.
//!
//! After each it prints the step, then the heap now and at its peak, and the same for the resident memory.

use std::{path::Path, time::Duration};

use anyhow::{Context, bail, ensure};
use mosaik::{
    Network,
    collections::{CollectionConfig, Map},
    discovery,
    groups::{GroupKey, Observe, Quorum, Storage},
    imbl::OrdMap,
};
use peak_alloc::PeakAlloc;
use tokio::{
    fs::File,
    time::{sleep, timeout},
};

#[global_allocator]
static HEAP: PeakAlloc = PeakAlloc;

const ROW_BYTES: usize = 1000;
const BATCH_ROWS: usize = 100;
const STEP_LIMIT: Duration = Duration::from_secs(600);
/// The time that allocators take to return free pages to the system.
const RETURN_TIME: Duration = Duration::from_secs(15);

#[mosaik::group_state("memory.history", quorum = 1, storage = "disk")]
#[derive(Clone, Default)]
struct History {
    rows: OrdMap<usize, String>,
}

#[mosaik::group_state]
impl History {
    pub fn append(&mut self, rows: Vec<(usize, String)>) {
        self.rows.extend(rows);
    }

    pub fn remove(&mut self, keys: Vec<usize>) {
        for key in keys {
            self.rows.remove(&key);
        }
    }

    pub fn count(&self) -> usize {
        self.rows.len()
    }
}

enum Rows {
    State(HistoryHandle),
    Map(Map<usize, String>),
}

fn key() -> GroupKey {
    GroupKey::from_secret("memory")
}

fn map_config() -> CollectionConfig {
    CollectionConfig::default().with_storage(Storage::Disk).with_quorum(Quorum::Strict(1))
}

impl Rows {
    async fn open(node: &Network, kind: &str) -> anyhow::Result<Self> {
        match kind {
            "state" => {
                let history = History::join(node, key());
                history.when().online().await;
                Ok(Self::State(history))
            }
            "map" => {
                let map = Map::new_with_config(node, "rows", map_config());
                map.when().online().await;
                Ok(Self::Map(map))
            }
            _ => bail!("the kind is `state` or `map`"),
        }
    }

    async fn fill(&self, count: usize) -> anyhow::Result<()> {
        for first in (0..count).step_by(BATCH_ROWS) {
            let row = |key: usize| (key, format!("{key:08}{}", "x".repeat(ROW_BYTES - 8)));
            let rows = (first..first + BATCH_ROWS).map(row);
            match self {
                Self::State(history) => drop(history.append(rows.collect()).await?),
                Self::Map(map) => {
                    _ = map.extend(rows).await.ok().context("the map refuses rows")?
                }
            }
        }
        Ok(())
    }

    async fn remove(&self, count: usize) -> anyhow::Result<()> {
        for first in (0..count).step_by(BATCH_ROWS) {
            let keys = first..first + BATCH_ROWS;
            match self {
                Self::State(history) => history.remove(keys.collect()).await?,
                Self::Map(map) => {
                    _ = map.remove_many(keys).await.ok().context("the map refuses")?
                }
            }
        }
        Ok(())
    }

    async fn count(&self) -> anyhow::Result<usize> {
        Ok(match self {
            Self::State(history) => history.count().await?,
            Self::Map(map) => map.len(),
        })
    }

    async fn backup(&self, file: File) -> anyhow::Result<()> {
        match self {
            Self::State(history) => drop(history.backup(file).await?),
            Self::Map(map) => drop(map.backup(file).await?),
        }
        Ok(())
    }

    async fn restore(&self, file: File) -> anyhow::Result<()> {
        match self {
            Self::State(history) => Ok(history.restore(file).await?),
            Self::Map(map) => Ok(map.restore(file).await?),
        }
    }

    /// Returns the number of rows that a reader on this node gets.
    async fn copy_to(&self, node: &Network) -> usize {
        match self {
            Self::State(_) => {
                let reader = History::reader(node, key());
                reader.when().online().await;
                reader.read(|history| history.rows.len()).unwrap_or(0)
            }
            Self::Map(_) => {
                let reader = Map::<usize, String>::reader_with_config(node, "rows", map_config());
                reader.when().online().await;
                reader.len()
            }
        }
    }
}

/// Starts a node that does not meet those of other runs.
async fn start(directory: &Path) -> anyhow::Result<Network> {
    let discovery = discovery::Config::builder().with_local(false).with_mdns(false);
    let builder = Network::builder("memory").offline().with_discovery(discovery);
    let builder = builder.bind("127.0.0.1:0".parse()?);
    Ok(builder.data_dir(directory).build().await?)
}

/// Returns the heap and the resident memory, each now and at its peak, in bytes.
fn memory() -> anyhow::Result<[usize; 4]> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let bytes = |name: &str| {
        let value =
            status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
        value
            .and_then(|value| value.parse::<usize>().ok())
            .context("no such line")
            .map(|kib| kib << 10)
    };
    Ok([HEAP.current_usage(), HEAP.peak_usage(), bytes("VmRSS:")?, bytes("VmHWM:")?])
}

async fn run_step(
    step: &str,
    rows: &Rows,
    count: usize,
    node: &Network,
    directory: &Path,
) -> anyhow::Result<()> {
    let backup = directory.with_extension("backup");
    match step {
        "fill" => rows.fill(count).await?,
        "load" => {}
        "prune" => {
            rows.remove(count / 10 * 9).await?;
            sleep(RETURN_TIME).await;
            return Ok(());
        }
        "backup" => rows.backup(File::create(backup).await?).await?,
        "restore" => rows.restore(File::open(backup).await?).await?,
        "copy" => {
            let other = start(&directory.join("copy")).await?;
            other.discovery().dial(node.local().addr()).await;
            ensure!(rows.copy_to(&other).await == count, "the copy lacks rows");
            other.shutdown().await;
        }
        _ => bail!("the step is `fill`, `load`, `backup`, `restore`, `prune` or `copy`"),
    }
    ensure!(rows.count().await? == count, "the member lacks rows");
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let [_, kind, megabytes, directory, steps @ ..] = &Vec::from_iter(std::env::args())[..] else {
        bail!("memory-node state|map MEGABYTES DIRECTORY STEP...");
    };
    let count = megabytes.parse::<usize>()? * 1_000_000 / ROW_BYTES;
    let directory = Path::new(directory);

    let empty = memory()?;
    let node = start(directory).await?;
    let rows = timeout(STEP_LIMIT, Rows::open(&node, kind)).await??;
    for step in steps {
        timeout(STEP_LIMIT, run_step(step, &rows, count, &node, directory)).await??;
        let added = memory()?.into_iter().zip(empty).map(|(now, empty)| now.saturating_sub(empty));
        let ratios =
            added.map(|bytes| format!(" {:.2}", bytes as f64 / (count * ROW_BYTES) as f64));
        println!("{step}{}", String::from_iter(ratios));
    }

    node.shutdown().await;
    Ok(())
}
