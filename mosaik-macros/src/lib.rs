//! The procedural macros of mosaik. Use them through the `mosaik` crate, which re-exports and
//! documents them: expansions speak to that crate's private module.
//!
//! One folder per macro: `parse` reads tokens into a plain struct and collects all errors, `model`
//! checks and names, `expand` writes. Entry points are functions over `proc_macro2` tokens, so that
//! the tests beside them can show whole expansions.

#![allow(special_module_name, reason = "the folder `main` is named after its macro")]

mod conditions;
mod crate_path;
mod data;
mod declare_collection;
mod entry_fn;
mod errors;
mod function;
mod generics;
mod group_state;
mod ids;
mod intent;
mod lockable;
mod main;
mod mirror;
mod network_test;
mod options;
mod pipeline;
mod replicated;
mod serde_attrs;
mod skipped_variants;
mod stream;
#[cfg(test)]
mod testing;
mod type_checks;
mod type_item;
mod values;
mod variant;

use proc_macro::TokenStream;

/// Makes a type a stream: it can be produced and consumed under its name.
///
#[cfg_attr(not(doctest), doc = include_str!("stream/example.md"))]
///
/// The string is the stream's *intent*: its id is the intent's blake3 hash (64 hex digits are the
/// id itself). Without one it is `"<package>::<Type>"`. Goes on structs and enums, generic ones
/// too; stands above the derives, and adds serde's where they are missing, so that no dependency
/// on serde is needed. Type parameters must be streams, types of std, or have `#[mosaik::data("name")]`.
///
/// | Option | Meaning |
/// |---|---|
/// | `buffer = 1024` | items that a consumer may be behind before `on_lag` applies |
/// | `on_lag = "block"` | what becomes of one that is further behind: the producer waits for it, it skips (`"drop-oldest"`), or it is cut (`"disconnect"`) |
/// | `retain = 20` | items that a late consumer gets first |
/// | `max_consumers = 8` | a producer refuses more |
/// | `include_local = true` | a consumer also receives from its own node's producer |
/// | `backoff = ConstantBuilder::default()` | the pauses between a consumer's attempts, from `streams::backoff` |
/// | `online_when = \|c\| c.minimum_of(2)` | when `producer` and `consumer` are online |
/// | `require = \|peer\| …` | what a peer must satisfy; repeatable, all must hold |
/// | `require_ticket = validator` | what the tickets of a peer must pass; repeatable, all must be passed |
/// | `zone = "billing"` | the trust zone that it is in: a name that `network.zones()` knows, or a `TrustZone` |
/// | `producer(…)`, `consumer(…)` | `online_when` of that side, and the `require` and `require_ticket` that it must satisfy: `consumer(require_ticket = …)` restricts who receives |
/// | `datum = Type` | on a unit struct: a second, separately named stream of an existing serde type. A generic struct holds a `PhantomData` |
/// | `id = PRICES` | with `datum`, in place of the intent: any expression that converts into a `StreamId` |
/// | `only = "consumer"` | with `datum`: only that side, or only the `"producer"`, can be opened by this name |
/// | `constructors = false` | no functions `producer`, `consumer`, …: for types with their own |
/// | `serde = false` | adds no derives: for hand-written impls |
/// | `crate = ::path` | where a renamed mosaik is found; `extern crate renamed as mosaik;` at the crate's root says it for all attributes |
///
/// The options also hold for `produce`, `consume` and the builders of the type's own stream. With
/// `datum`, get a builder from `Streams::producer_for` or `consumer_for`.
///
/// Generates `impl Datum`, the constructors `producer`, `consumer`, `online_producer` and
/// `online_consumer`, `INTENT`, and `STREAM_ID` for types without parameters. With `id`, it has neither constant.
#[proc_macro_attribute]
pub fn stream(attribute: TokenStream, item: TokenStream) -> TokenStream {
    stream::stream(attribute.into(), item.into()).into()
}

/// Makes a type the state of a group, and its public methods the group's commands and queries.
///
#[cfg_attr(not(doctest), doc = include_str!("group_state/example.md"))]
///
/// The attribute stands twice: on the struct or enum, above its derives, and on one `impl` block,
/// which may be in another module. The type stays a plain type that unit tests use without a network;
/// it must be `Clone`, and serde's derives are added where they are missing. The string names the
/// group's state machine; without one it is `"<package>::<Type>"`, which founds nothing on disk. Nodes
/// with the same key and the same machine are its members.
///
/// A `pub` or `pub(crate) fn(&mut self, …)` is a **command**: every member calls it, in the same
/// order. It must do the same everywhere: no clocks, no randomness, no files; and it must not panic.
/// It gets such values from a last parameter `ctx: &ApplyContext`, which callers do not pass.
/// A `fn(&self, …)` is a **query**, which the called member runs on a state that includes everything
/// that was committed before. Arguments and results are sent: they are serde types that own what
/// they hold, and `Clone`. Private functions, those without `self` and those of other `impl` blocks
/// stay local.
///
/// | Option, above the type | Meaning |
/// |---|---|
/// | `quorum = 3` | three members found the group, and ever after a majority must agree; must be odd. Below it, the group stops |
/// | `quorum = majority` | one member founds the group, which grows and shrinks with its members, and stops below a majority of its voters; when two that were founded apart meet, the commands of one are replayed on the other, and `GroupEvent::Replayed` lists those whose results differ |
/// | `quorum = elastic` | like `majority`, but the group goes on 15 s after it has lost its majority, on both sides of a split |
/// | `on_rivals = "keep-winner"` | no replay: the half with the longer log is kept, and `GroupEvent::Merged` counts what the other lost; default `"replay"` |
/// | `rebuild = restate` | a `fn(&Self) -> Vec<LedgerCommand>` that restates the state, for halves that were founded apart and no longer have their commands; equal states must give the same order, so sort what a `HashMap` yields |
/// | `storage = "disk"` | `"disk"` survives a restart of all members, `"memory"` does not; default: the node's `--storage`, or else on disk with a data directory |
/// | `max_voters = 5` | how many vote; further members learn |
/// | `expected_founders = 20` | the most nodes that may start a strict group together; a majority of them founds it. Needed above 5 with `quorum = 3` |
/// | `snapshot_every = 20_000` | commands after which the state is saved and the log cut |
/// | `require_ticket = validator` | what the tickets of members must pass; repeatable, all must be passed |
/// | `clients = validator` | also admits clients without the key or the members' tickets, if their tickets pass this; repeatable. It needs `require_ticket` or `zone` |
/// | `require_cursor_ticket = validator` | what a client's tickets must pass to take, move or remove a subscriber's cursor; repeatable |
/// | `zone = "billing"` | the trust zone that it is in: a name that `network.zones()` knows, or a `TrustZone` |
/// | `consensus = ConsensusConfig::fast()` | how patient members are with each other |
/// | `version = 2` | raise it when a command's effect changes, or the state gains a variant or a wider integer; 0 if not given. Members of different versions refuse each other, unless the later one has `compatible_with` or `migrate` |
/// | `compatible_with = 0` | the lowest version that this one shares a group with; below `version`, which is 0 unless it is set. Commands keep the effect of the version that `ctx.version()` returns |
/// | `migrate = from_v1` | a `fn(Previous) -> Self` for a state of a lower version whose types are not compatible; `Previous` is the group state as it was declared then, and has a `Default`. It runs once a majority of the voters is new |
/// | `on_upgrade = fill_new_fields` | a deterministic `fn(&mut Self)` that each member runs when the group switches to this declaration |
/// | `upgrade = "by-hand"` | the switch to newer, compatible types waits for `Group::upgrade` or `mosaik groups upgrade`; with `"automatic"` only until all members have them. Default: the node's setting |
/// | `ready = false` | the node's readiness does not depend on this group |
/// | `shards = 32, key = Player` | splits the state by a key of that type into this many groups on disk; open it with `Network::host` and `Network::sharded_client` |
/// | `retain = keep_own_accounts` | with `shards`: a `fn(&mut Self, &Split<Self>)` that drops the keys of other shards, when a restore splits a backup |
/// | `serde = false` | adds no derives: for hand-written impls |
/// | `crate = ::path` | where a renamed mosaik is found; on both halves |
///
/// | Attribute | Meaning |
/// |---|---|
/// | `#[timer(at = self.next_deadline())]` on a private method | the leader runs it as a command when that `Option<Timestamp>` is due |
/// | `#[timer(every = "1h")]` | the same, once in each period |
/// | `#[require_ticket(validator)]` on a command | the leader refuses callers without such a ticket |
/// | `#[key(player)]` on a command or query, with `shards` | that parameter chooses the shard |
/// | `#[mail(player)]` on a private method | the state's field `Mail<Self>` gets a method of this name, which has the shard of that parameter run it |
/// | `#[outbox(keep = "64 MiB")]` on an `Outbox<T>` field | members and clients can subscribe to it; `keep` is a size, an age such as `"7d"`, or a number of items. It needs `keep`, `until_done = "subscriber"`, or both |
///
/// Generates, beside the type, `join(&network, key)`, for states with a `Default`, and
/// `join_with(&network, key, value)`; beside the `impl` block, `impl StateMachine`, the enums
/// `LedgerCommand`, `LedgerReply`, `LedgerQuery` and `LedgerAnswer`, and `LedgerHandle`: a `Group` with
/// the same methods as the block, which send at once and return what to await: what the method
/// returned, or a `CommandError` that says whether the command was applied, or a `QueryError`. The
/// guide's chapter on groups says what the group promises, and that on services describes clients, timers
/// and outboxes.
#[proc_macro_attribute]
pub fn group_state(attribute: TokenStream, item: TokenStream) -> TokenStream {
    conditions::expand("group_state", attribute.into(), item.into(), group_state::group_state)
        .into()
}

/// Makes a struct replicated: its fields are collections that one consensus group keeps together.
///
#[cfg_attr(not(doctest), doc = include_str!("replicated/example.md"))]
///
/// The bare names `Map`, `Vec`, `Set`, `Cell`, `Once` and `PriorityQueue` are mosaik's collections,
/// whatever is imported; a field of any other type that is serde's and `Clone` is a cell, and
/// `std::vec::Vec<T>` such a type. The string names the struct; without one it is
/// `"<package>::<Type>"`, which founds nothing on disk. Fields may be added and reordered; see the
/// guide's page on upgrading.
///
/// | Option | Meaning |
/// |---|---|
/// | `quorum = 3` | three writers found it, and ever after a majority must agree; must be odd. `majority` if not given: one founds it, and a minority waits. With `elastic`, a minority goes on after 15 s |
/// | `on_rivals = "keep-winner"` | when two halves meet, the writes of one are dropped; default `"replay"` |
/// | `storage = "disk"` | `"disk"` survives a restart of all members, `"memory"` does not; default: the node's `--storage`, or else on disk with a data directory |
/// | `max_voters = 5` | how many writers vote; further ones learn |
/// | `expected_founders = 20` | the most writers that may start it together, with a strict quorum; a majority of them founds it. Needed above 5 with `quorum = 3` |
/// | `snapshot_every = 20_000` | writes after which the state is saved and the log cut |
/// | `require_ticket = validator` | what the tickets of members must pass; repeatable, all must be passed |
/// | `clients = validator` | also admits clients without the members' tickets, if their tickets pass this; repeatable. It needs `require_ticket` or `zone` |
/// | `require_cursor_ticket = validator` | what a client's tickets must pass to take, move or remove a subscriber's cursor; repeatable |
/// | `zone = "billing"` | the trust zone that it is in: a name that `network.zones()` knows, or a `TrustZone` |
/// | `consensus = ConsensusConfig::fast()` | how patient members are with each other |
/// | `member_timeout = Duration::from_secs(30)` | the silence after which a node's entries of `insert_while_member` are removed; 10 s if not given |
/// | `version = 2` | raised for a change that is not compatible; 0 if not given |
/// | `migrate = from_v1` | a function from the previous declaration's plain value to this one |
/// | `upgrade = "by-hand"` | the switch to compatible newer types waits for an operator; default: the node's `--upgrade` |
/// | `ready = false` | the node's readiness does not depend on this struct |
/// | `crate = ::path` | where a renamed mosaik is found |
///
/// A field of the type `Topic<T>` or `Locks<K>` needs a number as its `quorum`. `#[topic(keep = "7d")]` limits a topic's
/// items, as `#[outbox]` does.
///
/// Generates `World::writer` and `World::reader`, and the types `WorldWriter` and `WorldReader`, with
/// an accessor for each field (the collection itself), `read`, `when`, `version`, `group_id`, and
/// `events` unless a field has that name (`events()` of any field yields the same);
/// `WorldWriter::transaction`, and `WorldTx`, which its closure gets. `World` itself is the plain
/// value at one version, for `read` and for tests.
#[proc_macro_attribute]
pub fn replicated(attribute: TokenStream, item: TokenStream) -> TokenStream {
    replicated::replicated(attribute.into(), item.into()).into()
}

/// Adds serde's derives, through mosaik's own serde, to a type that travels inside others: nested
/// types, errors, keys and values.
///
#[cfg_attr(not(doctest), doc = include_str!("data/example.md"))]
///
/// With a name, as in `#[mosaik::data("game.position")]`, the type can be a parameter of a generic
/// stream or state, whose id then includes that name.
///
/// With `json`, the type travels as JSON text. Without it, what the binary format cannot carry is
/// refused: `skip_serializing_if`, `flatten`, `untagged` and `tag`. `crate = ::path` names a renamed
/// mosaik. Fields cannot borrow. Variants with
/// `#[serde(skip)]` may stand anywhere: with serde's derives alone, each that is not the last has the
/// next one read in place of those behind it.
#[proc_macro_attribute]
pub fn data(attribute: TokenStream, item: TokenStream) -> TokenStream {
    data::data(attribute.into(), item.into()).into()
}

/// Makes an `async fn` a function that other nodes can call.
///
#[cfg_attr(not(doctest), doc = include_str!("function/example.md"))]
///
/// The function can still be called as it is. A type of the same name serves and calls it. Several
/// parameters are called as a tuple; a last one of the type `CallContext` identifies the caller. A `Result`
/// is split: its error is the function's own, which callers get as it is. All types need serde only. What an
/// `impl Stream<Item = T>` yields is sent item by item: `tail::caller(&network).stream(10).await?`.
///
/// Without a body, as `async fn shout(text: String) -> String;`, it is a declaration for callers, which
/// `shout::serve_with(&network, |text, context| …)` serves elsewhere. A generic function is named with its
/// types, as in `fetch::<u64>::caller`. Give each instance an `id` of its own.
///
/// | Option | Meaning |
/// |---|---|
/// | `"text.shout"` | the function's *intent*, by whose hash callers find it; else `"<package>::<function>"` |
/// | `id = SHOUT` | in place of the intent: any expression that converts into a `FunctionId` |
/// | `timeout = "5s"` | how long a call takes at most, also as a `Duration`; else 30 s |
/// | `concurrency = 32` | a handler refuses more calls at once, and their callers try another |
/// | `idempotent = true` | a call whose response was lost may be retried at another handler |
/// | `require = \|peer\| …` | what callers and handlers must satisfy; repeatable |
/// | `require_ticket = validator` | what the tickets of callers and handlers must pass; repeatable |
/// | `caller(…)`, `handler(…)` | a `require` or `require_ticket` that only this side must satisfy |
/// | `zone = "billing"` | the trust zone that it is in: a name that `network.zones()` knows, or a `TrustZone` |
/// | `prefer = Preference::Spread` | which handler is called if there are several; else the nearest; repeatable |
/// | `online_when = \|c\| c.minimum_of(2)` | when a caller is online; else with one handler |
/// | `only = "caller"` | only that side, or only the `"handler"`, can be opened by this name |
/// | `errors = "text"` | the function's error travels as text: for `anyhow::Error` and the like |
/// | `crate = ::path` | where a renamed mosaik is found |
#[proc_macro_attribute]
pub fn function(attribute: TokenStream, item: TokenStream) -> TokenStream {
    conditions::expand("function", attribute.into(), item.into(), function::function).into()
}

/// Declares a pipeline: items pass through functions on any nodes, and end in a group, once and in order.
///
#[cfg_attr(not(doctest), doc = include_str!("pipeline/example.md"))]
///
/// The declaration has no body. Its parameter is the item, which needs `Clone`, and its result is that of
/// a receipt. A type of the same name opens it: `open(&network, &group)` with a member or a client, or
/// `open(&network)` if it ends in a function.
///
/// A stage's own error is retried. To refuse an item, it returns a `Result` inside that one, whose error
/// converts into the pipeline's.
///
/// | Option | Meaning |
/// |---|---|
/// | `"words.count"` | its name in logs, metrics and reports; else `"<package>::<function>"` |
/// | `through(first, second)` | the stages in order, each a `#[function]` |
/// | `into = State::method` | the end: a command with one argument of a strict `#[group_state]`, or a `#[function]` |
/// | `key = item.field` | only items with equal keys keep their order; else all do |
/// | `retry_for = "1m"` | how long an item is retried at a stage that fails; else five minutes |
/// | `crate = ::path` | where a renamed mosaik is found |
#[proc_macro_attribute]
pub fn pipeline(attribute: TokenStream, item: TokenStream) -> TokenStream {
    conditions::expand("pipeline", attribute.into(), item.into(), pipeline::pipeline).into()
}

/// Makes a function the entry point of a program that is a node.
///
#[cfg_attr(not(doctest), doc = include_str!("main/example.md"))]
///
/// Builds the tokio runtime, reads flags and `MOSAIK_*` variables, starts logging, builds the
/// `Network` and runs the body; on Ctrl-C or SIGTERM the node finishes its calls and jobs and then
/// leaves, within `--shutdown-timeout` (9 s). An
/// error is printed with its causes, and the exit code is then 1. `Args` is any
/// `clap::Parser` (by `use mosaik::clap;`): its flags and mosaik's stand in one `--help`, and a
/// flag of the same name is the program's own. Both parameters may be left out; `Network::current()`
/// then gives the network. With `networks: Vec<Network>` in place of `network: Network` the program joins
/// every network that `--network` names, which may then be repeated.
///
/// | Option | Meaning |
/// |---|---|
/// | `"my-app"` | the network's name unless `--network` gives another; else the package's name |
/// | `roles(api = 2, mailer)` | functions of which `--role` runs one after `main`, each with the number of nodes that are wanted; else 1. Beside the parameters of `main`, each can take a `RoleArgs` and the `Setup` that `main` returns. See the guide's chapter on roles |
/// | `default_env = Args::default_env` | if no role is named: a function from `&Args` to values for `MOSAIK_*` variables that are not set |
/// | `storage_key = fetch_key` | makes the node confidential: an `async fn` that returns its storage key in a `Result`, and may take a temporary `Network`. See the guide's chapter on confidential services |
/// | `tags = ["matcher", TAG]` | what the node is tagged with |
/// | `labels = ["zone=eu", ("rack", rack())]` | what it shows in plain text |
/// | `offline = true` | uses no service on the internet unless `--offline=false` says otherwise |
/// | `open = true` | reaches other machines although the network has no secret or random id, unless `--open=false` says otherwise. Anyone who guesses the name can then join |
/// | `data_dir = path()` | where the node keeps its key unless `--data-dir` says otherwise: a path or an `Option` of one |
/// | `log = "warn"` | what is logged unless `-v`, `MOSAIK_LOG` or `RUST_LOG` says otherwise; else `info` |
/// | `worker_threads = 4`, `flavor = "current_thread"` | as in `#[tokio::main]` |
/// | `crate = ::path` | where a renamed mosaik is found |
#[proc_macro_attribute]
pub fn main(attribute: TokenStream, item: TokenStream) -> TokenStream {
    conditions::expand("main", attribute.into(), item.into(), main::main).into()
}

/// Makes a function a test that is given connected nodes.
///
#[cfg_attr(not(doctest), doc = include_str!("network_test/example.md"))]
///
/// Parameters are `Network` or `[Network; N]`, as many as one likes; all nodes know each other when
/// the body begins. The test fails after a time limit instead of hanging.
///
/// | Option | Meaning |
/// |---|---|
/// | `timeout = "10s"` | the time limit, times `TIME_FACTOR`; 30 s if not given. In a simulation it is simulated time, and 10 minutes |
/// | `sim` | on the simulated transport, in paused time, instead of sockets on loopback |
/// | `disk` | with `sim`: each node keeps its groups on a simulated disk, which can fail and lose power |
/// | `seed = 7` | the seed of the simulation; 0 if not given |
/// | `seeds = 100` | that many runs, each with the next seed |
/// | `crate = ::path` | where a renamed mosaik is found |
#[proc_macro_attribute]
pub fn network_test(attribute: TokenStream, item: TokenStream) -> TokenStream {
    conditions::expand("network_test", attribute.into(), item.into(), network_test::network_test)
        .into()
}

#[doc(hidden)]
#[proc_macro]
pub fn __id(tokens: TokenStream) -> TokenStream {
    ids::id(tokens.into()).into()
}

#[doc(hidden)]
#[proc_macro]
pub fn __declare_collection(tokens: TokenStream) -> TokenStream {
    declare_collection::collection(tokens.into()).into()
}

/// Keeps serde's attributes valid on a type whose derives are on its copy.
#[doc(hidden)]
#[proc_macro_derive(__SerdeAttributes, attributes(serde, __mosaik_json))]
pub fn serde_attributes(_: TokenStream) -> TokenStream {
    TokenStream::new()
}
