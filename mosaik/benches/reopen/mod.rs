//! The time from the start of a process until it serves 1 GiB that it held when it was killed. The
//! twin reads the same files into memory; both find them in the page cache. The twin of a node with a
//! storage key is one without.

use std::{
    env, fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use mosaik::{
    Bytes, UniqueId,
    groups::{ApplyContext, ConsensusConfig, StateMachine},
    primitives::encoding::{DecodeError, EncodeError},
};

use crate::{
    cluster::{self, Counter},
    figures::{Figures, Goal, Unit},
};

const CHILD: &str = "--reopen";
/// Precedes the name of the content if the child has a storage key.
const ENCRYPTED: &str = "encrypted-";
const GIB: usize = 1 << 30;
/// The number of groups needed to hold 1 GiB of log without triggering a snapshot.
const GROUPS: usize = 20;
const COMMAND_BYTES: usize = 16 << 10;

/// A state that any command fills with 1 GiB.
#[derive(Clone, Default)]
struct LargeState(Bytes);

impl StateMachine for LargeState {
    type Command = ();
    type Response = ();
    type Query = ();
    type QueryResult = ();

    fn signature(&self) -> UniqueId {
        "bench.large".into()
    }

    fn apply(&mut self, (): (), _: &ApplyContext) {
        if self.0.is_empty() {
            self.0 = vec![7; GIB].into();
        }
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Result<Bytes, EncodeError> {
        Ok(self.0.clone())
    }

    fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
        Ok(Self(Bytes::copy_from_slice(bytes)))
    }
}

pub async fn all(figures: &mut Figures) {
    for content in ["logs", "snapshot"] {
        let name = format!("open/1GiB-{content}");
        if !figures.wants(&name) {
            continue;
        }
        let directory = crate::directory();
        run_and_kill(content, "fill", directory.path());
        let ours = async |_| run_and_kill(content, "open", directory.path());
        let twin = async |_| {
            let begun = Instant::now();
            let read: Vec<_> =
                files(directory.path()).map(|file| fs::read(file).expect("read")).collect();
            assert!(read.iter().map(Vec::len).sum::<usize>() >= GIB);
            begun.elapsed().as_secs_f64()
        };
        figures.compare(&name, Unit::Seconds, Goal::Ratio(2.0), ours, twin).await;
    }

    for content in ["logs", "snapshot"] {
        let name = format!("encrypted/open/1GiB-{content}");
        if !figures.wants(&name) {
            continue;
        }
        let with_key = format!("{ENCRYPTED}{content}");
        let (encrypted, plain) = (crate::directory(), crate::directory());
        run_and_kill(&with_key, "fill", encrypted.path());
        run_and_kill(content, "fill", plain.path());

        let ours = async |_| GIB as f64 / run_and_kill(&with_key, "open", encrypted.path());
        let twin = async |_| GIB as f64 / run_and_kill(content, "open", plain.path());
        figures.compare(&name, Unit::BytesPerSecond, Goal::Ratio(0.7), ours, twin).await;
    }
}

fn files(directory: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(directory.join("0/groups")).expect("a store").map(|it| it.expect("a file").path())
}

/// Returns the seconds until the child serves.
fn run_and_kill(content: &str, action: &str, directory: &Path) -> f64 {
    let (mut command, begun) =
        (Command::new(env::current_exe().expect("this program")), Instant::now());
    command.args([CHILD, content, action]).arg(directory).stdout(Stdio::piped());
    let mut child = command.spawn().expect("it runs");
    let line = BufReader::new(child.stdout.take().expect("its output")).lines().next();
    let seconds = begun.elapsed().as_secs_f64();
    child.kill().and_then(|()| child.wait()).expect("it is killed");
    assert!(line.is_some(), "the child failed");
    seconds
}

/// Runs the node until it is killed, if this process is the child.
pub async fn child() {
    let args: Vec<String> = env::args().skip(1).collect();
    let [CHILD, content, action, directory] =
        args.iter().map(String::as_str).collect::<Vec<_>>()[..]
    else {
        return;
    };
    let (directory, fills) = (Path::new(directory), action == "fill");
    let node = &cluster::nodes_with(1, Some(directory), content.starts_with(ENCRYPTED)).await[0];
    let consensus = ConsensusConfig::builder()
        .with_forward_timeout(Duration::from_secs(60))
        .build()
        .expect("valid");
    if content.ends_with("logs") {
        let join = |key: usize| {
            cluster::join(node, &key.to_string(), 1, Counter::default(), consensus.clone())
        };
        let (groups, commands) =
            (Vec::from_iter((0..GROUPS).map(join)), GIB / GROUPS / COMMAND_BYTES + 1);
        cluster::online(&groups).await;
        for group in &groups {
            if fills {
                let command = |_| group.execute(cluster::command(COMMAND_BYTES));
                futures::future::try_join_all((0..commands).map(command)).await.expect("executed");
            }
            assert_eq!(group.read(|counter| counter.query(())), commands as u64);
        }
        return serve().await;
    }
    let group = cluster::join(node, "large", 1, LargeState::default(), consensus);
    group.when().online().await;
    if fills {
        group
            .execute_many(vec![(); group.config().snapshot_every() as usize])
            .await
            .expect("executed");
        while !files(directory).any(|file| file.extension().is_some_and(|it| it == "snapshot")) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        // The log names the snapshot shortly after its rename.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(group.read(|state| state.0.len()), GIB);
    serve().await;
}

async fn serve() {
    println!("online");
    std::future::pending().await
}
