//! The protocol between the parent and its nodes: one line of text per order or report.

use std::{
    collections::BTreeMap,
    fmt,
    io::{self, Write},
    str::{FromStr, SplitWhitespace},
};

use anyhow::{Context, bail};
use mosaik::PeerId;

/// A message from the parent to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Send a burst of readings at full speed.
    Burst,
    /// Start sending at a steady rate.
    Steady,
    /// Stop sending.
    Pause,
    /// Open the shared struct as a writer.
    Open,
    /// Open the shared struct as a reader.
    Follow,
    /// Sell apples.
    Sell,
    /// Close the shared struct.
    Close,
    /// Serve the `square` function.
    Serve,
    /// Call `square` on the other nodes.
    Call,
    /// Serve the safe, which requires a ticket.
    ServeSafe,
    /// Call the safe.
    CallSafe,
    /// Install a ticket.
    AddTicket,
    /// Remove the ticket.
    RemoveTicket,
    /// Join the group.
    Join,
    /// Start counting.
    Count,
    /// Stop counting.
    Halt,
    /// Report the group's state.
    Read,
    /// Shut down gracefully.
    Leave,
}

impl Order {
    pub fn parse(line: &str) -> anyhow::Result<Self> {
        Ok(match line {
            "burst" => Self::Burst,
            "steady" => Self::Steady,
            "pause" => Self::Pause,
            "open" => Self::Open,
            "follow" => Self::Follow,
            "sell" => Self::Sell,
            "close" => Self::Close,
            "serve" => Self::Serve,
            "call" => Self::Call,
            "serve-safe" => Self::ServeSafe,
            "call-safe" => Self::CallSafe,
            "add-ticket" => Self::AddTicket,
            "remove-ticket" => Self::RemoveTicket,
            "join" => Self::Join,
            "count" => Self::Count,
            "halt" => Self::Halt,
            "read" => Self::Read,
            "leave" => Self::Leave,
            other => bail!("unknown order `{other}`"),
        })
    }
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Burst => "burst",
            Self::Steady => "steady",
            Self::Pause => "pause",
            Self::Open => "open",
            Self::Follow => "follow",
            Self::Sell => "sell",
            Self::Close => "close",
            Self::Serve => "serve",
            Self::Call => "call",
            Self::ServeSafe => "serve-safe",
            Self::CallSafe => "call-safe",
            Self::AddTicket => "add-ticket",
            Self::RemoveTicket => "remove-ticket",
            Self::Join => "join",
            Self::Count => "count",
            Self::Halt => "halt",
            Self::Read => "read",
            Self::Leave => "leave",
        })
    }
}

/// A message from a node to the parent.
#[derive(Debug)]
pub enum Report {
    /// The node has started with this id.
    Up(PeerId),
    /// A peer was discovered.
    Discovered(PeerId),
    /// A peer has left the catalog.
    Departed(PeerId),
    /// A producer has connected.
    Connected(PeerId),
    /// A producer has disconnected.
    Lost(PeerId),
    /// The total number of readings sent.
    Sent(u64),
    /// The readings received from one producer so far.
    Received(PeerId, Tally),
    /// The shared struct is readable.
    Opened,
    /// The stock is sold out, by these sellers in this order.
    Sold(Vec<PeerId>),
    /// The node read the struct `reads` times, and `torn` of the reads were inconsistent.
    Followed { reads: u64, torn: u64 },
    /// The node serves one more function.
    Serves,
    /// The number of calls that each handler served.
    Called(BTreeMap<PeerId, u64>),
    /// The node called the safe, and was admitted or refused.
    CalledSafe(bool),
    /// The group has this leader.
    Leads(PeerId),
    /// The node's committed count.
    Counted(u64),
    /// The node's final count, after it stopped counting.
    Halted(u64),
    /// The group's state: the count of each node.
    Read(BTreeMap<PeerId, u64>),
}

/// Statistics of the readings received from one producer.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Tally {
    /// The number of readings.
    pub count: u64,
    /// The sequence number of the first reading.
    pub first: u64,
    /// The sequence number of the last reading.
    pub last: u64,
    /// The number of readings that were out of sequence, through loss, duplication or reordering.
    pub gaps: u64,
    /// The last temperature.
    pub celsius: f64,
}

impl Tally {
    pub fn count(&mut self, number: u64, celsius: f64) {
        if self.count == 0 {
            self.first = number;
        } else if number != self.last + 1 {
            self.gaps += 1;
        }
        self.count += 1;
        self.last = number;
        self.celsius = celsius;
    }

    /// Returns true if exactly the readings `first..=last` arrived, in order.
    pub fn is_complete(&self, first: u64, last: u64) -> bool {
        let expected = Self { count: last + 1 - first, first, last, gaps: 0, ..self.clone() };
        *self == expected
    }
}

impl Report {
    pub fn send(&self) {
        // Ignore errors: if the parent is gone, standard input closes too and the node exits.
        let _ = writeln!(io::stdout(), "{self}");
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Up(id) => write!(f, "up {id}"),
            Self::Discovered(id) => write!(f, "discovered {id}"),
            Self::Departed(id) => write!(f, "departed {id}"),
            Self::Connected(id) => write!(f, "connected {id}"),
            Self::Lost(id) => write!(f, "lost {id}"),
            Self::Sent(total) => write!(f, "sent {total}"),
            Self::Opened => f.write_str("opened"),
            Self::Sold(sellers) => {
                f.write_str("sold")?;
                sellers.iter().try_for_each(|id| write!(f, " {id}"))
            }
            Self::Followed { reads, torn } => write!(f, "followed {reads} {torn}"),
            Self::Serves => f.write_str("serves"),
            Self::Called(served) => {
                f.write_str("called")?;
                served.iter().try_for_each(|(id, count)| write!(f, " {id} {count}"))
            }
            Self::CalledSafe(is_open) => write!(f, "called-safe {is_open}"),
            Self::Leads(id) => write!(f, "leads {id}"),
            Self::Counted(count) => write!(f, "counted {count}"),
            Self::Halted(count) => write!(f, "halted {count}"),
            Self::Read(counts) => {
                f.write_str("read")?;
                counts.iter().try_for_each(|(id, count)| write!(f, " {id} {count}"))
            }
            Self::Received(id, Tally { count, first, last, gaps, celsius }) => {
                write!(f, "received {id} {count} {first} {last} {gaps} {celsius}")
            }
        }
    }
}

impl FromStr for Report {
    type Err = anyhow::Error;

    fn from_str(line: &str) -> anyhow::Result<Self> {
        let mut words = line.split_whitespace();
        Ok(match words.next().context("empty report")? {
            "up" => Self::Up(next(&mut words)?),
            "discovered" => Self::Discovered(next(&mut words)?),
            "departed" => Self::Departed(next(&mut words)?),
            "connected" => Self::Connected(next(&mut words)?),
            "lost" => Self::Lost(next(&mut words)?),
            "sent" => Self::Sent(next(&mut words)?),
            "opened" => Self::Opened,
            "sold" => Self::Sold(words.map(str::parse).collect::<Result<_, _>>()?),
            "followed" => Self::Followed { reads: next(&mut words)?, torn: next(&mut words)? },
            "serves" => Self::Serves,
            "called" => Self::Called(counts(words)?),
            "called-safe" => Self::CalledSafe(next(&mut words)?),
            "leads" => Self::Leads(next(&mut words)?),
            "counted" => Self::Counted(next(&mut words)?),
            "halted" => Self::Halted(next(&mut words)?),
            "read" => Self::Read(counts(words)?),
            "received" => {
                let id = next(&mut words)?;
                let tally = Tally {
                    count: next(&mut words)?,
                    first: next(&mut words)?,
                    last: next(&mut words)?,
                    gaps: next(&mut words)?,
                    celsius: next(&mut words)?,
                };
                Self::Received(id, tally)
            }
            other => bail!("unknown report `{other}`"),
        })
    }
}

/// Parses pairs of a peer id and a count.
fn counts(mut words: SplitWhitespace<'_>) -> anyhow::Result<BTreeMap<PeerId, u64>> {
    let mut counts = BTreeMap::new();
    while let Some(id) = words.next() {
        counts.insert(id.parse()?, next(&mut words)?);
    }
    Ok(counts)
}

fn next<T>(words: &mut SplitWhitespace<'_>) -> anyhow::Result<T>
where
    T: FromStr<Err: std::error::Error + Send + Sync + 'static>,
{
    Ok(words.next().context("truncated report")?.parse()?)
}
