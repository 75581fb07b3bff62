//! The command line.

use std::{borrow::Cow, path::PathBuf, time::Duration};

use mosaik::{
    groups::ParseOffsetError,
    inspect::CursorChange,
    private::command::{span, text},
};

use crate::{
    files,
    storage::StorageCommand,
    ticket::{TicketCommand, TicketKeyArgs, TicketRequirement},
};

/// Shows and operates a running mosaik network
///
/// The command joins the network, and leaves when it is done. It ignores the
/// variables that describe one node (key, data directory, addresses, tags, labels, storage, metrics
/// and console), since that node may be running; its own key is in --secret-key-file or
/// MOSAIK_OPERATOR_KEY_FILE. `bootstrap` is a node of its own, and reads all variables.
#[derive(Debug, clap::Parser)]
#[command(name = "mosaik", version)]
pub struct Args {
    /// Print JSON: one value, or one on each line for commands that go on
    #[arg(long, global = true, help_heading = "Output")]
    pub json: bool,

    /// Do not ask before data is deleted, replaced or put at risk
    #[arg(long, short, global = true, help_heading = "Output")]
    pub yes: bool,

    #[command(flatten)]
    pub access: AccessArgs,

    #[command(subcommand)]
    pub command: Subcommand,
}

// The credentials and the patience of the observer.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Access")]
pub struct AccessArgs {
    /// File with a ticket to show, as `mosaik ticket issue` prints it; may be repeated
    #[arg(long, global = true, env = "MOSAIK_TICKET_FILE", value_name = "FILE")]
    pub ticket: Vec<PathBuf>,

    /// File with the secret of a SharedKey, by which this node issues itself a ticket
    #[arg(long, global = true, env = "MOSAIK_SHARED_KEY_FILE", value_name = "FILE")]
    pub shared_key_file: Option<PathBuf>,

    /// Time to wait for the first peer, and for the response to a call
    #[arg(long, global = true, default_value = "10s", value_parser = span, value_name = "TIME")]
    pub wait: Duration,

    /// Time that each peer has for its report; a tenth of it if no node is connected to the peer
    #[arg(long, global = true, default_value = "3s", value_parser = span, value_name = "TIME")]
    pub timeout: Duration,
}

#[derive(Debug, clap::Subcommand)]
pub enum Subcommand {
    /// Show the health of the network on one screen
    ///
    /// Exits with 0 if all is well, with 1 if a group has failed, is split, refuses a member or
    /// accepts no commands, and with 3 if all groups serve but one lacks a member, or a node is not
    /// ready.
    Status,
    /// List the nodes of the network
    Peers,
    /// Show what a node declares, with options and schemas; or the same for a group or a pipeline
    Describe {
        /// The first digits of its id, a node's label `name`, or the name of a group or a pipeline
        #[arg(value_name = "PEER|GROUP")]
        name: String,
    },
    /// Draw the nodes, the streams between them, and their groups and functions
    Topology {
        #[arg(long, value_enum, default_value = "text")]
        format: TopologyFormat,
        /// Draw only the roles, and the flow of data between them
        #[arg(long)]
        roles: bool,
    },
    /// Measure the round-trip time and the clock offset of one node, or of all
    Ping {
        /// The first digits of its id, or its label `name`
        peer: Option<String>,
        /// Number of pings to each
        #[arg(long, short, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
        count: u32,
    },
    /// List who produces and consumes each stream, with rate and lag
    Streams,
    /// Print the items of a stream, a topic or a group's outbox, without slowing anything
    Tap {
        /// Its name, or the first digits of its id
        #[arg(value_name = "STREAM|GROUP")]
        stream: String,
        /// Tap this producer only
        #[arg(long, value_name = "PEER")]
        from: Option<String>,
        /// End after this many items
        #[arg(long, short = 'n', value_parser = clap::value_parser!(u64).range(1..))]
        count: Option<u64>,
        /// Subscribe as a consumer: the producer treats it like any other, and goes online for it
        #[arg(long)]
        subscribe: bool,
        #[command(flatten)]
        outbox: OutboxArgs,
    },
    /// List the named subscribers of a topic or an outbox; or move or remove a cursor, which asks first
    Cursors(CursorArgs),
    /// List groups and collections with version, leader, members and lag; or change one
    Groups {
        #[command(subcommand)]
        change: Option<GroupCommand>,
    },
    /// Print the entries of a collection, or a part of a group's state
    Get(EntryArgs),
    /// Print the entries of a collection, and then its changes
    Watch(EntryArgs),
    /// Write an entry of a collection; asks before it replaces one
    Put {
        #[command(flatten)]
        collection: FieldArgs,
        /// KEY VALUE for a map, KEY PRIORITY VALUE for a queue, else VALUE; each as JSON, @FILE or -
        #[arg(required = true, allow_negative_numbers = true)]
        entry: Vec<String>,
    },
    /// Remove an entry of a collection; asks first
    Del {
        #[command(flatten)]
        collection: FieldArgs,
        /// Its key, index or job id as JSON, @FILE or -; none for a cell
        #[arg(allow_negative_numbers = true)]
        key: Option<String>,
    },
    /// Save the state of a group, or of all groups of a node
    Backup {
        #[command(flatten)]
        args: BackupArgs,
        /// Save a member's own copy, which needs no quorum and may lack the last writes
        #[arg(long)]
        local: bool,
        /// Freeze the group first, so that it accepts no later write; asks first
        #[arg(long = "final", conflicts_with = "local")]
        is_final: bool,
    },
    /// Give backups to new groups, which have had no command yet
    Restore(BackupArgs),
    /// Remove a node from all its groups; asks first
    Remove {
        /// The first digits of its id, or its label `name`
        peer: String,
        #[command(flatten)]
        keys: KeyArgs,
    },
    /// Exit with 0 if every group keeps its quorum when this node stops, and its roles keep a node
    MayStop {
        /// The first digits of its id, or its label `name`
        peer: String,
    },
    /// Call a function, or a command or query of a group
    Call {
        /// Its name, or the first digits of its id
        #[arg(value_name = "FUNCTION|GROUP")]
        function: String,
        /// Its arguments, each as JSON, @FILE or -; a string needs no quotes. For a group, the first
        /// is the method
        #[arg(allow_negative_numbers = true)]
        arguments: Vec<String>,
        /// Apply a group's command once for this text, however often it is repeated
        #[arg(long, value_name = "KEY")]
        once: Option<String>,
        #[command(flatten)]
        keys: KeyArgs,
    },
    /// Verify the data directory of a stopped node, or make backups from it
    #[command(subcommand)]
    Storage(StorageCommand),
    /// Issue, show and verify tickets
    #[command(subcommand)]
    Ticket(TicketCommand),
    /// List each node's epoch of its governed policies, and its measurements; or sign or publish a document
    Policy {
        #[command(subcommand)]
        command: Option<PolicyCommand>,
    },
    /// Run an entry node that keeps its id
    Bootstrap(TicketRequirement),
    /// Measure this machine, or the link to a node
    Bench {
        /// The node at the other end: the first digits of its id, or its label `name`
        peer: Option<String>,
        /// Duration of each measurement
        #[arg(long, default_value = "2s", value_parser = span, value_name = "TIME")]
        span: Duration,
        /// Directory on the disk to measure [default: the current one]
        #[arg(long, value_name = "DIR", value_parser = files::path(), conflicts_with = "peer")]
        disk: Option<PathBuf>,
    },
    /// Check this machine and the network, and say what to do about each problem
    Doctor,
    /// Print the completion script of a shell
    Completions { shell: clap_complete::Shell },
}

impl Subcommand {
    /// Returns the arguments that are values, and so may name a file.
    pub fn values(&mut self) -> &mut [String] {
        match self {
            Self::Call { arguments: values, .. } | Self::Put { entry: values, .. } => values,
            Self::Get(EntryArgs { key, .. })
            | Self::Watch(EntryArgs { key, .. })
            | Self::Del { key, .. } => key.as_mut_slice(),
            _ => &mut [],
        }
    }
}

#[derive(Debug, clap::Subcommand)]
pub enum GroupCommand {
    /// Have the leader hand over to another voter
    StepDown(GroupArgs),
    /// Remove a member; a node that still runs joins again
    Evict {
        #[command(flatten)]
        group: GroupArgs,
        /// The member: the first digits of its id, or its label `name`
        peer: String,
    },
    /// Go on with the members that are left after the quorum is lost for good; asks first
    Recover(GroupArgs),
    /// Switch to the newer types that all members have; the previous program cannot come back then
    Upgrade(GroupArgs),
    /// Open a closed group with this build's results in place of the acknowledged ones; asks first
    Accept(GroupArgs),
    /// Set a time that is ahead back to the members' clocks; asks first
    ResetTime(GroupArgs),
    /// Raise the tokens of locks and the offsets above those from before a restore; asks first
    RaiseTokens {
        #[command(flatten)]
        group: GroupArgs,
        /// The highest token or offset that was given out
        #[arg(value_parser = token_or_offset)]
        above: u64,
    },
    /// Erase all but the present state from the members' files; asks first
    Scrub {
        #[command(flatten)]
        group: GroupArgs,
        /// Also erase the responses that the keys of `once` keep; the keys still apply once
        #[arg(long)]
        forget_keys: bool,
    },
    /// Accept commands again after `backup --final`; asks first
    Resume(GroupArgs),
}

/// An offset begins with the same time as a token.
fn token_or_offset(text: &str) -> Result<u64, &'static str> {
    let time = text.split_once('-').map_or(text, |(time, _)| time);
    time.trim().parse().or(Err("give a token or an offset, such as 1798368000000000-7"))
}

#[derive(Debug, clap::Args)]
pub struct KeyArgs {
    /// File with a group's key: the text given to GroupKey::from_secret, or 64 hexadecimal digits;
    /// may be repeated. A collection needs none, unless its id is not that of its name [env, not for
    /// collections: the key itself in MOSAIK_GROUP_KEY]
    #[arg(long, value_name = "FILE")]
    pub key_file: Vec<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub struct OutboxArgs {
    /// One of a group's outboxes or topics
    #[arg(long, value_parser = files::name, conflicts_with_all = ["from", "subscribe"])]
    pub field: Option<String>,
    /// Begin after this offset of an outbox or topic; 0-0 is before the first item [default: now]
    #[arg(long, value_name = "OFFSET", conflicts_with_all = ["from", "subscribe"])]
    pub after: Option<mosaik::groups::Offset>,
    #[command(flatten)]
    pub keys: KeyArgs,
}

#[derive(Debug, clap::Args)]
pub struct CursorArgs {
    #[command(flatten)]
    pub group: GroupArgs,
    /// One subscriber's name
    pub subscriber: Option<String>,
    /// One of a group's outboxes or topics
    #[arg(long, value_parser = files::name)]
    pub field: Option<String>,
    /// Let it continue after this offset; 0-0 is before the first item, and `end` is the last
    #[arg(long, value_name = "OFFSET", value_parser = destination, requires = "subscriber")]
    pub move_to: Option<CursorChange>,
    /// Remove its name and its cursor
    #[arg(long, requires = "subscriber", conflicts_with = "move_to")]
    pub remove: bool,
}

fn destination(text: &str) -> Result<CursorChange, ParseOffsetError> {
    if text.trim() == "end" {
        Ok(CursorChange::MoveToEnd)
    } else {
        text.parse().map(CursorChange::MoveTo)
    }
}

#[derive(Debug, clap::Args)]
pub struct GroupArgs {
    /// Its name, or the first digits of its id
    pub group: String,
    #[command(flatten)]
    pub keys: KeyArgs,
}

// The second value is the optional one: with `allow_missing_positional`, no flag could stand between the two.
#[derive(Debug, clap::Args)]
pub struct BackupArgs {
    /// The group or collection: its name, or the first digits of its id. For all groups of --node, a directory
    #[arg(value_name = "GROUP|DIR")]
    first: PathBuf,
    /// The group's file, or - for standard output or input
    #[arg(required_unless_present = "node")]
    file: Option<PathBuf>,
    /// Use this member; without a group, for all its groups
    #[arg(long, value_name = "PEER")]
    pub node: Option<String>,
    #[command(flatten)]
    pub keys: KeyArgs,
}

impl BackupArgs {
    pub fn group(&self) -> Option<Cow<'_, str>> {
        self.file.as_ref().map(|_| self.first.to_string_lossy())
    }

    /// Returns the group's file; without a group, the directory.
    pub fn path(&self) -> PathBuf {
        text::path(self.file.as_ref().unwrap_or(&self.first))
    }
}

#[derive(Debug, clap::Args)]
pub struct FieldArgs {
    /// Its name, or the first digits of its id
    #[arg(value_name = "COLLECTION")]
    pub name: String,
    /// One field of a replicated struct
    #[arg(long, value_parser = files::name)]
    pub field: Option<String>,
    #[command(flatten)]
    pub keys: KeyArgs,
}

#[derive(Debug, clap::Args)]
pub struct EntryArgs {
    #[command(flatten)]
    pub collection: FieldArgs,
    /// One entry, by its key, index or job id as JSON, @FILE or -; a string needs no quotes. For
    /// `get` of a group: fields, keys and indices, such as accounts/ann/balance
    #[arg(allow_negative_numbers = true)]
    pub key: Option<String>,
    /// Most entries of each field of a collection [default: 1000]
    #[arg(long)]
    pub limit: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum TopologyFormat {
    Text,
    /// The language of Graphviz
    #[value(alias = "graphviz")]
    Dot,
    Mermaid,
}

#[derive(Debug, clap::Subcommand)]
pub enum PolicyCommand {
    /// Print the signed document of some rules; it needs no network
    Sign {
        /// File with the rules as JSON; - for standard input
        file: PathBuf,
        #[command(flatten)]
        key: TicketKeyArgs,
    },
    /// Give a document to all nodes, and fail unless all that follow its policy adopt it
    Publish {
        /// File with the signed document; - for standard input
        file: PathBuf,
    },
}
