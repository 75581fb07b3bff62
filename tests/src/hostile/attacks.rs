//! The attacks of hostile peers. Each runs until its deadline.

use std::{fmt, path::PathBuf, str::FromStr, time::Duration};

use anyhow::bail;
use futures::future::join_all;
use iroh::EndpointAddr;
use mosaik::UniqueId;
use tokio::time::{Instant, sleep, timeout_at};

use super::node::Carrier;
use super::peer::{Attacker, Session, entered, noise};
use super::wire;

mod acceptor;
mod discovery;
mod files;
mod producers;
mod strangers;
mod streams;
mod tcp;

macro_rules! attacks {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// One way to attack a node.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Attack {
            $($(#[$doc])* $name,)*
        }

        impl Attack {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// As on the command line.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

attacks! {
    /// Noise, oversized and truncated messages instead of the hello.
    HelloGarbage = "hello-garbage",
    /// A hello of another network.
    WrongMac = "wrong-mac",
    /// Hundreds of connections that send nothing.
    SilentConnections = "silent-connections",
    /// A hello, byte by byte.
    SlowHello = "slow-hello",
    /// A right hello whose offer or bodies are noise, too large, or somebody else's.
    BodiesGarbage = "bodies-garbage",
    /// As many identities as get in.
    Crowd = "crowd",
    /// Streams of unknown kinds, and kinds followed by noise, oversized and truncated messages.
    StreamGarbage = "stream-garbage",
    /// 10,000 subscriptions (each peer may have 4,096) that send nothing further.
    HalfOpenStreams = "half-open-streams",
    /// Garbage on the stream that sets up the lanes, after admission.
    SignalGarbage = "signal-garbage",
    /// Bulk lanes without token, with a wrong one, and with streams for nobody or without header.
    BulkGarbage = "bulk-garbage",
    /// The same on log lanes, with tokens for the other lane among them.
    LogGarbage = "log-garbage",
    /// Subscribers that never read.
    NeverReads = "never-reads",
    /// Subscribers that read everything and never acknowledge it.
    NeverAcknowledges = "never-acknowledges",
    /// Subscribers that talk nonsense.
    WordGarbage = "word-garbage",
    /// Producers that send noise, frames without end, and far more than the window.
    LyingProducer = "lying-producer",
    /// Sixteen producers that begin the largest item and never send its last byte.
    BegunDatums = "begun-datums",
    /// Peers that the node dials: noise, lies and half a hello from the other end.
    HostileAcceptor = "hostile-acceptor",
    /// Entries that are forged, foreign, from the future, replayed, about the node itself.
    SyncLies = "sync-lies",
    /// Pages that are noise, or out of turn, in the later turns of a sync.
    SyncTurns = "sync-turns",
    /// Large entries of ever new identities, rightly signed.
    SyncFlood = "sync-flood",
    /// Summaries of tens of thousands of peers that do not exist.
    SyncPhantoms = "sync-phantoms",
    /// Gossip frames that are forged, foreign, replayed or noise.
    GossipLies = "gossip-lies",
    /// Rightly signed announcements of ever new identities, and offers without end.
    GossipFlood = "gossip-flood",
    /// Files and links that no node would write, in the local directory.
    LocalFiles = "local-files",
    /// Noise on the TCP port, in place of TLS or after its first bytes.
    TlsGarbage = "tls-garbage",
    /// Hundreds of TCP connections that send nothing.
    TcpSilence = "tcp-silence",
    /// A right TLS handshake, and then a token that the node never gave out.
    TcpWrongToken = "tcp-wrong-token",
    /// Malformed and oversized records on a TCP lane.
    RecordGarbage = "record-garbage",
    /// Streams without end on TCP lanes, for no slot or without a header.
    TcpStreamFlood = "tcp-stream-flood",
    /// Streams on TCP lanes whose ids skip as many as QMux allows.
    TcpSkippedStreams = "tcp-skipped-streams",
    /// Streams of the direction that a TCP lane does not have.
    TcpWrongDirection = "tcp-wrong-direction",
    /// Records of tiny frames, or of padding, for a stream that is not read.
    WastefulRecords = "wasteful-records",
    /// Subscribers that never read their TCP socket, and cause ever more to be sent on it.
    TcpNeverReads = "tcp-never-reads",
    /// Subscribers that resume their TCP lane from its start and at wrong offsets, and report wrong counts.
    TcpResumptions = "tcp-resumptions",
    /// Garbage on kept streams, and too many of them, on the control lane and on a TCP lane.
    KeptGarbage = "kept-garbage",
}

impl fmt::Display for Attack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Attack {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match Self::ALL.iter().find(|attack| attack.name() == text) {
            Some(attack) => Ok(*attack),
            None => bail!("no attack is called {text}"),
        }
    }
}

/// The node under attack.
#[derive(Clone, Debug)]
pub struct Victim {
    /// The name of its network.
    pub network: String,
    /// The node's listen address.
    pub address: EndpointAddr,
    /// Through which it finds nodes of the same machine.
    pub directory: Option<PathBuf>,
}

/// Against whom, and for how long.
#[derive(Debug)]
struct Aim<'a> {
    victim: &'a Victim,
    until: Instant,
}

impl Aim<'_> {
    fn is_over(&self) -> bool {
        Instant::now() >= self.until
    }

    async fn attacker(&self) -> anyhow::Result<Attacker> {
        Attacker::new(&self.victim.network, self.victim.address.clone()).await
    }

    /// Repeats `once` until the deadline, ignoring refusals, and returns the count.
    async fn again(&self, mut once: impl AsyncFnMut(u64) -> anyhow::Result<()>) -> u64 {
        let mut times = 0;
        while !self.is_over() {
            match timeout_at(self.until, once(times)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    if std::env::var_os("HOSTILE_TRACE").is_some() {
                        eprintln!("{error:#}");
                    }
                    sleep(Duration::from_millis(2)).await;
                }
                Err(_) => break,
            }
            times += 1;
        }
        times
    }

    /// Does it again and again as the same peer.
    async fn alone(&self, mut once: impl AsyncFnMut(&Attacker, u64) -> anyhow::Result<()>) -> u64 {
        let Ok(attacker) = self.attacker().await else { return 0 };
        self.again(async |round| once(&attacker, round).await).await
    }

    /// Like `again`, with a newly admitted session each time.
    async fn inside(
        &self,
        mut once: impl AsyncFnMut(&Attacker, Session) -> anyhow::Result<()>,
    ) -> u64 {
        self.alone(async |attacker, _| once(attacker, attacker.enter().await?).await).await
    }
}

impl Attack {
    /// Returns true if the attack requires the attackers to be admitted.
    #[must_use]
    pub const fn is_from_within(self) -> bool {
        !matches!(
            self,
            Self::HelloGarbage
                | Self::WrongMac
                | Self::SilentConnections
                | Self::SlowHello
                | Self::BodiesGarbage
                | Self::LocalFiles
                | Self::TlsGarbage
                | Self::TcpSilence
                | Self::TcpWrongToken
        )
    }

    /// Returns the carrier that the node must have, if the attack needs one.
    pub(super) const fn carrier(self) -> Option<Carrier> {
        match self {
            Self::TlsGarbage
            | Self::TcpSilence
            | Self::TcpWrongToken
            | Self::RecordGarbage
            | Self::TcpStreamFlood
            | Self::TcpSkippedStreams
            | Self::TcpWrongDirection
            | Self::WastefulRecords
            | Self::TcpNeverReads
            | Self::TcpResumptions
            | Self::KeptGarbage => Some(Carrier::Tcp),
            _ => None,
        }
    }

    /// Returns the number of identities that attack at once.
    const fn identities(self) -> usize {
        match self {
            Self::BegunDatums => 16,
            _ => 4,
        }
    }

    /// Returns the refusals that the node must count: one reason from each list.
    #[must_use]
    pub const fn expected(self) -> &'static [&'static [&'static str]] {
        match self {
            Self::WrongMac => &[&["different_network"]],
            Self::SilentConnections | Self::SlowHello => {
                &[&["timeout", "no_capacity", "unexpected_close"]]
            }
            Self::HalfOpenStreams | Self::TcpSilence => &[&["timeout", "no_capacity"]],
            Self::HelloGarbage
            | Self::BodiesGarbage
            | Self::StreamGarbage
            | Self::SignalGarbage
            | Self::TcpWrongToken
            | Self::RecordGarbage
            | Self::TcpWrongDirection
            | Self::WastefulRecords => &[&["protocol_violation"]],
            Self::BulkGarbage | Self::LogGarbage | Self::TcpStreamFlood => {
                &[&["protocol_violation"], &["stream_not_found"]]
            }
            Self::WordGarbage => &[&["unknown_messages"]],
            Self::LyingProducer => &[&["too_long"], &["undecodable"]],
            Self::SyncLies => &[&["forged"], &["foreign"], &["future"]],
            Self::BegunDatums => &[&["truncated"]],
            Self::HostileAcceptor => &[&["malformed", "oversized"]],
            Self::SyncTurns => &[&["malformed"]],
            Self::GossipLies => &[&["forged", "malformed"]],
            Self::GossipFlood => &[&["flooded"]],
            Self::LocalFiles => &[&["malformed"], &["oversized"], &["forged"], &["foreign"]],
            Self::TlsGarbage => &[&["failed"]],
            Self::TcpSkippedStreams => &[&["protocol_violation", "stream_not_found"]],
            Self::TcpNeverReads => &[&["stream_not_found"]],
            Self::TcpResumptions => &[&["failed"]],
            Self::KeptGarbage => &[&["protocol_violation"], &["no_capacity"]],
            // These are refused when they have gone on for long.
            Self::Crowd
            | Self::NeverReads
            | Self::NeverAcknowledges
            | Self::SyncFlood
            | Self::SyncPhantoms => &[],
        }
    }

    /// Returns the minimum duration for the attack to take effect.
    #[must_use]
    pub const fn least(self) -> Duration {
        match self {
            // A silent subscription times out after five seconds.
            Self::HalfOpenStreams => Duration::from_millis(7500),
            // Leave time for the partial items to be aborted and counted.
            Self::BegunDatums => producers::BROKEN_OFF.saturating_mul(2),
            // Leave time for the node's memory to grow.
            Self::TcpStreamFlood | Self::TcpSkippedStreams | Self::WastefulRecords => {
                Duration::from_secs(4)
            }
            // A write to a full socket times out after ten seconds.
            Self::TcpNeverReads => Duration::from_secs(13),
            _ => Duration::ZERO,
        }
    }

    /// Attacks a node for `span`. Returns the number of attempts, and the number of times that
    /// attackers in this process were admitted.
    pub async fn run(self, victim: &Victim, span: Duration) -> (u64, u64) {
        let aim = Aim { victim, until: Instant::now() + span };
        let attackers = (0..self.identities()).map(|number| self.attack(&aim, number));
        (join_all(attackers).await.into_iter().sum(), entered())
    }

    async fn attack(self, aim: &Aim<'_>, number: usize) -> u64 {
        match self {
            Self::HelloGarbage => strangers::hello_garbage(aim).await,
            Self::WrongMac => strangers::wrong_mac(aim).await,
            Self::SilentConnections => strangers::silent_connections(aim).await,
            Self::SlowHello => strangers::slow_hello(aim).await,
            Self::BodiesGarbage => strangers::bodies_garbage(aim).await,
            Self::Crowd => strangers::crowd(aim).await,
            Self::StreamGarbage => streams::stream_garbage(aim).await,
            Self::HalfOpenStreams => streams::half_open_streams(aim, self.identities()).await,
            Self::SignalGarbage => streams::signal_garbage(aim).await,
            Self::BulkGarbage => streams::bulk_garbage(aim).await,
            Self::LogGarbage => streams::log_garbage(aim).await,
            Self::NeverReads => streams::never_reads(aim).await,
            Self::NeverAcknowledges => streams::never_acknowledges(aim).await,
            Self::WordGarbage => streams::word_garbage(aim).await,
            Self::LyingProducer => producers::lying_producer(aim, number).await,
            Self::BegunDatums => producers::begun_datums(aim).await,
            Self::HostileAcceptor => acceptor::hostile_acceptor(aim, number).await,
            Self::SyncLies => discovery::sync_lies(aim).await,
            Self::SyncTurns => discovery::sync_turns(aim).await,
            Self::SyncFlood => discovery::sync_flood(aim).await,
            Self::SyncPhantoms => discovery::sync_phantoms(aim).await,
            Self::GossipLies => discovery::gossip_lies(aim).await,
            Self::GossipFlood => discovery::gossip_flood(aim).await,
            Self::LocalFiles => files::local_files(aim).await,
            Self::TlsGarbage => tcp::tls_garbage(aim).await,
            Self::TcpSilence => tcp::silence(aim).await,
            Self::TcpWrongToken => tcp::wrong_token(aim).await,
            Self::RecordGarbage => tcp::record_garbage(aim).await,
            Self::TcpStreamFlood => tcp::stream_flood(aim, number).await,
            Self::TcpSkippedStreams => tcp::skipped_streams(aim).await,
            Self::TcpWrongDirection => tcp::wrong_direction(aim).await,
            Self::WastefulRecords => tcp::wasteful_records(aim, number).await,
            Self::TcpNeverReads => tcp::never_reads(aim, number).await,
            Self::TcpResumptions => tcp::resumptions(aim).await,
            Self::KeptGarbage => tcp::kept_garbage(aim).await,
        }
    }
}

/// Messages that are none, by number: noise, a length without end, one too large, a truncated one.
fn garbage(number: u64) -> Vec<u8> {
    match number % 5 {
        0 => noise(200),
        1 => vec![0xff; 64],
        2 => [wire::length(u64::from(u32::MAX)), noise(2000)].concat(),
        3 => [wire::length(100), noise(40)].concat(),
        _ => wire::framed(&noise(60)),
    }
}

fn stream_id(name: &str) -> UniqueId {
    UniqueId::from(name)
}
