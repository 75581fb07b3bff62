//! Servers as child processes on loopback.

use std::{
    ffi::OsStr,
    fs::{self, File},
    net::{TcpListener, UdpSocket},
    path::Path,
    process::{Child, Command, Stdio},
    str::FromStr,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

use crate::{load, workload::Samples};

/// The time in which the last member of a new cluster has joined and votes.
pub const SETTLE: Duration = Duration::from_secs(3);

/// The ids of the servers that this process has started and not yet stopped.
pub fn running() -> MutexGuard<'static, Vec<u32>> {
    static RUNNING: Mutex<Vec<u32>> = Mutex::new(Vec::new());
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A process, which gets SIGKILL when this is dropped.
pub struct Server(Child);

impl Server {
    /// Starts `program` in `dir`, which also gets its log. `arguments` are separated by spaces.
    pub fn start(dir: &Path, program: impl AsRef<OsStr>, arguments: &str) -> Result<Self> {
        fs::create_dir_all(dir)?;
        let log = File::create(dir.join("log"))?;
        let mut command = Command::new(program);
        command.args(arguments.split_whitespace()).current_dir(dir).stdin(Stdio::null());
        command.stdout(log.try_clone()?).stderr(log);

        let process = command.spawn().with_context(|| format!("{command:?} does not start"))?;
        running().push(process.id());
        Ok(Self(process))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        running().retain(|pid| *pid != self.0.id());
        // Fails only if it has ended already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// The settings of a child process that runs this program: a member of a store, or the other end of a
/// stream or of calls. As an argument: `SYSTEM,ROLE,NUMBER,PORT,PORT,…`.
#[derive(Clone)]
pub struct Member {
    pub system: String,
    /// `consumer`, `handler`, or another role that the system's `run` knows.
    pub role: String,
    pub number: usize,
    pub ports: Vec<u16>,
}

impl Member {
    pub fn start_three(
        dir: &Path,
        system: &str,
        role: &str,
        ports: &[u16],
    ) -> Result<Vec<Option<Server>>> {
        (0..3).map(|number| Self::start(dir, system, role, number, ports).map(Some)).collect()
    }

    /// Starts a consumer or a handler, and waits until it has called [`report_ready`].
    pub async fn start_one(dir: &Path, system: &str, role: &str, port: u16) -> Result<Server> {
        let mut server = Self::start(dir, system, role, 0, &[port])?;

        let begun = Instant::now();
        while !dir.join("0/ready").exists() {
            if server.0.try_wait()?.is_some() || begun.elapsed() > load::PATIENCE {
                bail!("the {role} does not start: {}", fs::read_to_string(dir.join("0/log"))?);
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(server)
    }

    fn start(dir: &Path, system: &str, role: &str, number: usize, ports: &[u16]) -> Result<Server> {
        let ports = String::from_iter(ports.iter().map(|port| format!(",{port}")));
        let arguments = format!("--member {system},{role},{number}{ports}");
        Server::start(&dir.join(number.to_string()), std::env::current_exe()?, &arguments)
    }
}

impl FromStr for Member {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let [system, role, number, ref ports @ ..] = Vec::from_iter(text.split(','))[..] else {
            bail!("a system, a role and a number are expected");
        };
        let ports = ports.iter().map(|port| port.parse()).collect::<Result<_, _>>()?;
        Ok(Self { system: system.into(), role: role.into(), number: number.parse()?, ports })
    }
}

pub fn report_ready() -> Result<()> {
    Ok(fs::write("ready", "")?)
}

/// Writes `cert.pem` and `key.pem`: a self-signed certificate for 127.0.0.1, which all servers share.
pub fn write_certificate(dir: &Path) -> Result<()> {
    let signed = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    fs::create_dir_all(dir)?;
    fs::write(dir.join("cert.pem"), signed.cert.pem())?;
    Ok(fs::write(dir.join("key.pem"), signed.signing_key.serialize_pem())?)
}

/// Returns ports that are free for TCP and UDP.
pub fn ports<const N: usize>() -> Result<[u16; N]> {
    let mut held = Vec::new();
    while held.len() < N {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        held.extend(UdpSocket::bind(address).map(|_| (address.port(), listener)));
    }
    Ok(std::array::from_fn(|at| held[at].0))
}

pub async fn wait_until_listening(port: u16) -> Result<()> {
    let connected = async {
        while TcpStream::connect(("127.0.0.1", port)).await.is_err() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    let connected = timeout(Duration::from_secs(10), connected).await;
    connected.with_context(|| format!("nothing listens on port {port}"))
}

/// Three members on disk, with their default timing.
pub trait Cluster: Sized + Send + Sync {
    fn start_on_disk(dir: &Path) -> impl Future<Output = Result<Self>> + Send;

    fn leader(&self) -> impl Future<Output = Result<usize>> + Send;

    fn kill(&mut self, member: usize);

    fn write_through(&self, member: usize) -> impl Future<Output = Result<()>> + Send;
}

/// Kills the leader of a new cluster for each run, and returns the seconds until the next write.
pub async fn failovers<C: Cluster>(dir: &Path) -> Result<Samples> {
    let mut outages = Vec::new();
    for run in 0..load::RUNS {
        let mut cluster = C::start_on_disk(&dir.join(run.to_string())).await?;
        let leader = cluster.leader().await?;
        let survivors = [(leader + 1) % 3, (leader + 2) % 3];
        load::first_write(&survivors, |member| cluster.write_through(member)).await?;
        let killed = Instant::now();
        cluster.kill(leader);
        load::first_write(&survivors, |member| cluster.write_through(member)).await?;
        outages.push(killed.elapsed().as_secs_f64());
    }
    Ok(Samples::Outages(outages))
}
