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
///
/// Without the network's secret or a random id it stays on this machine, as any node does. So it
/// needs --open for a network on other machines that is open, or that only requires tickets.
///
/// A node is selected by its label `name`, or by at least four leading digits of its id. Groups
/// that share a name are shown as NAME@ID, and a node's /readyz adds the id. Commands accept
/// NAME@ID or the id, and otherwise choose the group whose key is given.
///
/// Values are JSON, as `serde_json` has them; bytes and types with a custom encoding are
/// hexadecimal. @FILE reads a value from a file, and - from standard input. A string needs no
/// quotes, unless it is - or starts with @ (write '"@ann"'). A struct needs every field that is not
/// an Option. Integers keep all their digits. A part that travels as JSON refuses a number that a
/// float would round, so put a long Decimal in quotes.
///
/// The exit code is 1 after a failure, 2 after a wrong command line and 130 after Ctrl-C.
#[derive(Debug, clap::Parser)]
#[command(name = "mosaik", version)]
pub struct Args {
    /// Print JSON: one value, or one on each line for commands that go on
    ///
    /// Progress, notes and errors go to standard error, also as JSON. Only log lines and usage
    /// errors stay plain text.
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
    /// Exits with 0 (healthy) if every group is online with all its voters. A reader or learner
    /// that has stopped does not count, and neither does a warning about results.
    ///
    /// Exits with 3 (degraded) if a voter is missing, a member is offline, a node is not ready, a
    /// role has fewer ready nodes than it wants, or no member of a group reports its status. The
    /// same holds if a pipeline is stalled, lacks a handler or has failed an item within a minute.
    ///
    /// Exits with 1 (broken) if a group has failed on any node, refuses a member, is split or
    /// accepts no commands. The same holds if no node responds, or after any other finding that is
    /// marked as a problem, such as members of one build whose states differ.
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
    ///
    /// A tap that falls behind skips items, and says how many. It does not count as a consumer, so
    /// it shows nothing while the producer waits for its first consumer. The serving node rechecks
    /// your tickets every second.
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
        ///
        /// If the tap then falls behind, the producer waits or drops items, according to its
        /// `on_lag`.
        #[arg(long)]
        subscribe: bool,
        #[command(flatten)]
        outbox: OutboxArgs,
    },
    /// List the named subscribers of a topic or an outbox; or move or remove a cursor, which asks first
    Cursors(CursorArgs),
    /// List groups and collections with version, leader, members and lag; or change one
    ///
    /// The status of a member is `online` if the group accepts its commands, `offline` while it
    /// catches up or reaches no leader, `refused` if the others reject its types or settings, and
    /// `failed` if an error has ended the group on its node. It is `unreachable` if the node does
    /// not respond or has left, and `unknown` if the node reports no status or has become the
    /// leader since its report.
    ///
    /// A member is `unconfirmed` while it answers calls by asking the leader, instead of trusting
    /// its own state. It `differs` if its state does not match the group's. In JSON, both are under
    /// `results`.
    ///
    /// The version has the number and a hash of the types in use. The hash changes with the types,
    /// even if the number does not. The status names the members that delay a switch to new types.
    /// In JSON they are under `upgrade`; `groups upgrade --help` has the reasons.
    Groups {
        #[command(subcommand)]
        change: Option<GroupCommand>,
    },
    /// Print the entries of a collection, or a part of a group's state
    ///
    /// The path into a group's state consists of field names, map keys, indices and enum variants,
    /// separated by slashes. Write a key that is no string as JSON without spaces. Within a key,
    /// write ~1 for / and ~0 for ~.
    ///
    /// It fails if that part of the state exceeds 8 MiB, or about a million values. Each such
    /// request makes a member serialize the whole state.
    Get(EntryArgs),
    /// Print the entries of a collection, and then its changes
    ///
    /// If it misses some changes, it prints all entries again. The serving node rechecks your
    /// tickets every second.
    Watch(EntryArgs),
    /// Write an entry of a collection; asks before it replaces one
    ///
    /// A map takes KEY VALUE, and a priority queue KEY PRIORITY VALUE. A set, cell or once takes a
    /// VALUE. A vec or topic appends its VALUE, and a work queue adds it as a new job. Locks cannot
    /// be written.
    ///
    /// An entry has up to 8 MiB, and the write is awaited for up to 30 s. Nothing is written if the
    /// entry changes while you are asked. A change just after your confirmation may still be
    /// overwritten, as by any other write.
    Put {
        #[command(flatten)]
        collection: FieldArgs,
        /// KEY VALUE for a map, KEY PRIORITY VALUE for a queue, else VALUE; each as JSON, @FILE or -
        #[arg(required = true, allow_negative_numbers = true)]
        entry: Vec<String>,
    },
    /// Remove an entry of a collection; asks first
    ///
    /// A map or priority queue takes the KEY, a set the VALUE, a vec the INDEX, a work queue the
    /// job's ID, and a cell no argument. Locks take the KEY of the lock to release. A once or topic
    /// refuses.
    ///
    /// Nothing is removed if the entry changes while you are asked. A change just after your
    /// confirmation may still be lost, as by any other write.
    Del {
        #[command(flatten)]
        collection: FieldArgs,
        /// Its key, index or job id as JSON, @FILE or -; none for a cell
        #[arg(allow_negative_numbers = true)]
        key: Option<String>,
    },
    /// Save the state of a group, or of all groups of a node
    ///
    /// The group keeps serving, and the backup holds every write that was acknowledged before it
    /// began. The file appears only when it is complete and synced. It is readable only by its
    /// owner, and encrypted if the member has a storage key. The pipe behind - may pause for up to
    /// an hour, as for a passphrase.
    ///
    /// A sharded service is saved into a new directory, with a file for each shard and a manifest.
    /// Its mail waits meanwhile.
    ///
    /// With --node and a directory, the groups are saved one after another, each as NAME.ID.backup.
    /// If one fails, the command goes on with the others, and exits with 1.
    ///
    /// A member refuses if its state differs from the group's, or while --await-restore keeps it
    /// waiting. It serves two backups or restores at a time, and holds all of a backup during the
    /// transfer: in a file if the group is on disk and that has room, and else in memory.
    Backup {
        #[command(flatten)]
        args: BackupArgs,
        /// Save a member's own copy, which needs no quorum and may lack the last writes
        #[arg(long)]
        local: bool,
        /// Freeze the group first, so that it accepts no later write; asks first
        ///
        /// A frozen group answers reads, but runs no timers and refuses commands with
        /// `RequestRefusal::Frozen`. Subscribers see it as offline. It stays frozen until `groups
        /// resume`, even if it restarts or the backup fails.
        #[arg(long = "final", conflicts_with = "local")]
        is_final: bool,
    },
    /// Give backups to new groups, which have had no command yet
    ///
    /// Start every member with an empty data directory and --await-restore GROUP. Until the
    /// restore, the nodes are not ready, and commands, queries and readers wait. A member's weak
    /// query fails with `Offline`. Only its local reads, such as `read` and `get`, show the empty
    /// state. Readers can keep running, and load the restored state once they reach its leader.
    ///
    /// With --node and a directory, files are matched to groups by id, or by name if a new key has
    /// changed the id. If one group fails, or waits for a restore and has no file, the command goes
    /// on with the others, and exits with 1. The pipe behind - may pause for up to an hour.
    ///
    /// The old members must not return. If they do, and their log is longer than the restored log,
    /// a strict group runs as two copies that both accept writes. `status` then reports a split
    /// until you stop the old members. If their log is shorter, the restored copy wins. In any
    /// other group one copy always replaces the other, so the restored state can be lost.
    Restore {
        #[command(flatten)]
        args: BackupArgs,
        /// Found a sharded service from the backup, on at least this many empty hosts
        ///
        /// The backup is the directory of a service, or the file of a group without shards. If it
        /// fails, repeat it; after a host has restarted, empty all data directories first.
        #[arg(long, conflicts_with = "node", value_parser = clap::value_parser!(u16).range(1..))]
        hosts: Option<u16>,
    },
    /// Found a sharded service on its first hosts
    ///
    /// Start the hosts with empty data directories. The command waits for them for --wait, and
    /// places the shards on all that respond. It refuses if one of them knows a founding. Later
    /// hosts need no command.
    ///
    /// If it times out after the hosts have begun, repeat it. If a host has restarted meanwhile,
    /// empty all data directories first.
    Found {
        /// The name in the service's attribute
        service: String,
        /// Number of hosts to wait for; at least the quorum
        #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
        hosts: u16,
        #[command(flatten)]
        keys: KeyArgs,
    },
    /// Move all shards away from a host, so that it may stop for good; asks first
    ///
    /// The command returns when no group moves any more. The moves go on if it is interrupted, and
    /// it may be repeated. A host that has died is replaced at once, instead of after five minutes.
    /// It refuses to leave fewer running hosts than the quorum.
    Retire {
        /// The name in the service's attribute
        service: String,
        /// The first digits of its id, or its label `name`
        host: String,
        /// Time to wait for the moves
        #[arg(long, default_value = "1h", value_parser = span, value_name = "TIME")]
        within: Duration,
        #[command(flatten)]
        keys: KeyArgs,
    },
    /// Remove a node from all its groups; asks first
    ///
    /// Stop the node first, since a running node joins again. If the other members have restarted
    /// since it died, they have forgotten its name, so give its id. A strict group lists the
    /// removed voter as `evicted` until another node takes over its vote.
    ///
    /// Its shards move only by `retire`. While it holds some, this fails after the other groups.
    Remove {
        /// The first digits of its id, or its label `name`
        peer: String,
        #[command(flatten)]
        keys: KeyArgs,
    },
    /// Exit with 0 if every group keeps its quorum when this node stops, and its roles keep a node
    ///
    /// Only voters that are online and ready count. The last ready node of a role that wants
    /// several must not stop. Stop one node at a time, because the check cannot know of other
    /// planned stops.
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
    /// Verify the data directory of a stopped node, make backups from it, or delete a group in it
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
    ///
    /// It prints the --bootstrap flags to give to other nodes. Without --data-dir or
    /// --secret-key-file, it stores its key in $XDG_STATE_HOME/mosaik/bootstrap/.
    ///
    /// If the network requires tickets, pass the node's own with --ticket. To make it verify those
    /// of other nodes, pass --issuer, --audience and the issuer's verification key as --key.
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
    ///
    /// Give it the flags of the node that misbehaves, except --secret-key-file and --data-dir. If
    /// that node runs, ignore the finding that its ports are taken. Without --bootstrap, it cannot
    /// tell a wrong network secret from a network without nodes.
    ///
    /// A problem makes it exit with 1, and a warning does not. The checks find:
    ///
    /// bind: a listening address that is taken, or does not belong to this machine
    ///
    /// multicast: multicast DNS that fails on this machine; network switches are not tested
    ///
    /// relay, dht: relays or a DHT that cannot be reached
    ///
    /// bootstrap: a bootstrap node that is unreachable, has another network name or secret, or
    /// requires a ticket
    ///
    /// peers: no reachable node, unresponsive peers, or mixed releases of mosaik
    ///
    /// tcp: nodes whose TCP lanes have fallen back to QUIC, with the cause
    ///
    /// clock, time: clocks that are over 5 s apart, or a group's time that is ahead of its members'
    /// clocks
    ///
    /// size: a state that is slow to clone or at 80% of its `state_limit`, or idempotency keys that
    /// fill 80% of one node's share
    ///
    /// services: timers that are a minute overdue, and subscribers that are a minute behind or
    /// whose next items were trimmed
    ///
    /// streams, functions: incompatible types, refused consumers, or a missing producer, consumer,
    /// handler or caller
    ///
    /// groups: members with conflicting settings, a failed disk, or a group that has failed, has
    /// lost its majority or has several leaders
    ///
    /// clients: a client that reaches no member of its group
    ///
    /// results: members whose states differ, commands that were computed anew, a `digest` that
    /// differs for equal states, or a command that sets a new field before the switch to the new
    /// types
    ///
    /// upgrade: members that delay a switch to new types
    ///
    /// quorum: a group that has a member missing, or would stop after losing one more member or
    /// failure domain
    ///
    /// access: an unfinished rotation of keys, or nodes that would be refused once tickets are
    /// required
    ///
    /// attested: refused attestations, collateral that expires, or missing or conflicting documents
    /// of a policy
    ///
    /// encryption: a member that lacks the storage key of its group's other members
    ///
    /// roles, pipelines: a role with too few ready nodes, or a pipeline that is stalled, lacks a
    /// handler, fails items or cannot use its group
    ///
    /// ready: nodes that are not ready, and why
    Doctor,
    /// Print a random network id, with which nodes find each other on any machine
    ///
    /// Give it to all nodes as the network's name, in MOSAIK_NETWORK or --network. Anyone who knows it
    /// can join, so keep it secret. Logs show only its first ten digits.
    NewId,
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
    ///
    /// Given the whole id of a former member, it makes the group forget that member, so that scrubs
    /// no longer name it. Erase its disk yourself.
    Evict {
        #[command(flatten)]
        group: GroupArgs,
        /// The member: the first digits of its id, or its label `name`
        peer: String,
    },
    /// Go on with the members that are left after the quorum is lost for good; asks first
    Recover(GroupArgs),
    /// Switch to the newer types that all members have; the previous program cannot come back then
    ///
    /// It returns when the group has switched, or fails and names the members that block the
    /// switch. If no upgrade is pending, it succeeds, with `has_switched: false` in JSON. Each
    /// member logs "has switched to version" when it switches.
    ///
    /// It overrules two of the reasons for which a group waits: `by-hand`, a member that is set to
    /// --upgrade by-hand, and `lost-members`, an elastic group that has reformed and waits for its
    /// lost voters.
    ///
    /// The other reasons need you to act. `other-types`: upgrade the member, or let it leave.
    /// `unreachable`: bring the member back, or remove it. `migration-fails`: correct the error
    /// that the member logs.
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
    ///
    /// It returns when the members have erased their files. It names those that are unreachable,
    /// which scrub when they return, and exits with 1. It also names each former member that may
    /// still have files, up to 1,024. Start that node, or erase its disk and pass its whole id to
    /// `groups evict`.
    ///
    /// An elastic group that has gone on without its majority refuses, since a scrub would erase
    /// the commands that a merge replays. Wait for the lost members, replace them, or evict them by
    /// their whole ids.
    ///
    /// The commands that `once` remembers are erased, but a 64-bit hash of each stays until its key
    /// expires, to recognize a retry. Backups, the items of outboxes and topics, and the file
    /// system's free blocks are not erased.
    ///
    /// A node empties its groups/NUMBER.damaged folders only once it has rejoined all its groups,
    /// since they may hold a last copy. It counts as pending until then.
    Scrub {
        #[command(flatten)]
        group: GroupArgs,
        /// Also erase the responses that the keys of `once` keep; the keys still apply once
        ///
        /// A client that retries such a command gets `Undecodable`.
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
    /// may be repeated. A group without a key in its code needs none beside the nodes' own settings. Nor
    /// does a collection, unless its id is not that of its name [env, not for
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
    /// The group, collection or sharded service: its name, or the first digits of its id. For all groups of --node, a directory
    #[arg(value_name = "GROUP|DIR")]
    first: PathBuf,
    /// The group's file, or - for standard output or input. For a sharded service, a directory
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
    ///
    /// It asks before it skips an epoch, or shuts out the image of a running node.
    Publish {
        /// File with the signed document; - for standard input
        file: PathBuf,
    },
}
