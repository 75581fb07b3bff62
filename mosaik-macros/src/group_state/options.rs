//! The options of `#[group_state(…)]`.

use proc_macro2::{Span, TokenStream};
use quote::quote;
use syn::{Expr, ExprPath, Lit, LitInt, Type};

use crate::{
    crate_path::CratePath,
    errors::Errors,
    options::{Key, Options, Spec},
    values::{self, literal},
};

pub(super) const ATTRIBUTE: &str = "mosaik::group_state";
pub(crate) const QUORUM: &str = "quorum = 3";
pub(crate) const ON_RIVALS: &str = "on_rivals = \"keep-winner\"";
pub(crate) const STORAGE: &str = "storage = \"memory\"";
pub(crate) const MAX_VOTERS: &str = "max_voters = 5";
pub(crate) const EXPECTED_FOUNDERS: &str = "expected_founders = 20";
pub(crate) const SNAPSHOT_EVERY: &str = "snapshot_every = 20_000";
pub(crate) const REQUIRE_TICKET: &str = "require_ticket = StaffOnly";
pub(crate) const CLIENTS: &str = "clients = Customers";
pub(crate) const REQUIRE_CURSOR_TICKET: &str = "require_cursor_ticket = StaffOnly";
pub(crate) const ZONE: &str = "zone = \"billing\"";
pub(crate) const CONSENSUS: &str = "consensus = ConsensusConfig::fast()";
pub(crate) const VERSION: &str = "version = 1";
pub(crate) const READY: &str = "ready = false";
const REBUILD: &str = "rebuild = restate";
pub(crate) const MIGRATE: &str = "migrate = from_v1";
const COMPATIBLE_WITH: &str = "compatible_with = 0";
const ON_UPGRADE: &str = "on_upgrade = fill_new_fields";
pub(crate) const UPGRADE: &str = "upgrade = \"by-hand\"";
const SHARDS: &str = "shards = 32";
const KEY: &str = "key = Player";
const RETAIN: &str = "retain = keep_own_accounts";
const THREE_WAYS: &str = "say who must agree, in one of three ways:\n\
    - `quorum = 3`: three members found the group, and a majority decides ever after; below it, \
    the group stops\n\
    - `quorum = majority`: one member founds the group, and a majority of its members decides; \
    below it, the group stops\n\
    - `quorum = elastic`: one member is enough; both sides of a long split go on, and the commands \
    of one are replayed on the other when they meet";

/// The default number of voters, as in the runtime.
const DEFAULT_MAX_VOTERS: u64 = 5;

const SPEC: Spec = Spec {
    attribute: ATTRIBUTE,
    intent: true,
    keys: &[
        Key::expr("quorum", QUORUM),
        Key::expr("on_rivals", ON_RIVALS),
        Key::expr("storage", STORAGE),
        Key::expr("max_voters", MAX_VOTERS),
        Key::expr("expected_founders", EXPECTED_FOUNDERS),
        Key::expr("snapshot_every", SNAPSHOT_EVERY),
        Key::exprs("require_ticket", REQUIRE_TICKET),
        Key::exprs("clients", CLIENTS),
        Key::exprs("require_cursor_ticket", REQUIRE_CURSOR_TICKET),
        Key::expr("zone", ZONE),
        Key::expr("consensus", CONSENSUS),
        Key::expr("version", VERSION),
        Key::expr("migrate", MIGRATE),
        Key::expr("compatible_with", COMPATIBLE_WITH),
        Key::expr("on_upgrade", ON_UPGRADE),
        Key::expr("upgrade", UPGRADE),
        Key::expr("rebuild", REBUILD),
        Key::expr("ready", READY),
        Key::expr("shards", SHARDS),
        Key::ty("key", KEY),
        Key::expr("retain", RETAIN),
        Key::expr("serde", "serde = false"),
        Key::CRATE,
    ],
};

/// The options of the attribute on the type.
pub(super) struct Settings {
    pub(super) quorum: Quorum,
    pub(super) storage: Option<Storage>,
    pub(super) max_voters: Option<Expr>,
    pub(super) expected_founders: Option<Expr>,
    pub(super) snapshot_every: Option<Expr>,
    pub(super) require_ticket: Vec<Expr>,
    pub(super) clients: Vec<Expr>,
    pub(super) require_cursor_ticket: Vec<Expr>,
    pub(super) zone: Option<Expr>,
    pub(super) consensus: Option<Expr>,
    pub(super) version: Option<Expr>,
    pub(super) migrate: Option<Expr>,
    pub(super) compatible_with: Option<Expr>,
    pub(super) on_upgrade: Option<Expr>,
    /// The name of the runtime's variant.
    pub(super) upgrade: Option<TokenStream>,
    pub(super) rebuild: Option<Expr>,
    pub(super) ready: Option<bool>,
    pub(super) serde: bool,
    pub(super) sharding: Option<Sharding>,
}

/// The options `shards`, `key` and `retain`.
pub(super) struct Sharding {
    pub(super) shards: Expr,
    pub(super) key: Type,
    pub(super) retain: Option<Expr>,
}

pub(crate) enum Quorum {
    Strict(Expr),
    /// `elastic`, or `majority`, which founds and merges in the same way.
    Elastic {
        needs_majority: bool,
        keeps_winner: bool,
    },
    /// Reported.
    Unknown,
}

impl Quorum {
    /// Returns the calls on a group's builder or a collection's configuration.
    pub(crate) fn calls(&self, private: &TokenStream) -> TokenStream {
        match self {
            Self::Strict(count) => quote!(.with_quorum(#private::groups::Quorum::Strict(#count))),
            Self::Elastic { needs_majority, keeps_winner } => {
                let quorum = if *needs_majority { quote!(Majority) } else { quote!(Elastic) };
                let rule = if *keeps_winner { quote!(KeepWinner) } else { quote!(Replay) };
                quote! {
                    .with_quorum(#private::groups::Quorum::#quorum)
                    .on_rivals(#private::groups::OnRivals::#rule)
                }
            }
            Self::Unknown => TokenStream::new(),
        }
    }
}

pub(crate) enum Storage {
    Memory,
    Disk,
}

/// The name of the runtime's variant.
impl quote::ToTokens for Storage {
    fn to_tokens(&self, tokens: &mut TokenStream) {
        tokens.extend(match self {
            Self::Memory => quote!(Memory),
            Self::Disk => quote!(Disk),
        });
    }
}

/// Reads the list above a type.
pub(super) fn of_definition(tokens: TokenStream, errors: &mut Errors) -> (Options, Settings) {
    let options = Options::read(tokens, &SPEC, errors);
    let count = |name, example, errors: &mut Errors| {
        values::count(options.expr(name)?, name, example, errors).cloned()
    };

    let sharding = sharding(&options, errors);
    // Each shard has as many copies as its quorum.
    let max_voters = match sharding {
        Some(_) => options.expr("quorum").cloned(),
        None => count("max_voters", MAX_VOTERS, errors),
    };
    // One in a wrong form is reported already.
    if options.lacks("quorum") {
        errors.at_span(Span::call_site(), THREE_WAYS);
    }
    let quorum = quorum(&options, max_voters.as_ref(), errors);

    let settings = Settings {
        rebuild: rebuild(&options, &quorum, errors),
        expected_founders: expected_founders(&options, &quorum, errors),
        quorum,
        storage: match options.expr("storage") {
            Some(expr) => storage(expr, errors),
            None => sharding.as_ref().map(|_| Storage::Disk),
        },
        snapshot_every: count("snapshot_every", SNAPSHOT_EVERY, errors),
        require_ticket: validators(&options, "require_ticket", REQUIRE_TICKET, errors),
        clients: clients(&options, errors),
        require_cursor_ticket: validators(
            &options,
            "require_cursor_ticket",
            REQUIRE_CURSOR_TICKET,
            errors,
        ),
        zone: options.expr("zone").and_then(|expr| values::zone(expr, ZONE, errors)).cloned(),
        consensus: options.expr("consensus").and_then(|expr| consensus(expr, errors)),
        version: options.expr("version").and_then(|expr| version(expr, errors)),
        migrate: migrate(&options, errors),
        compatible_with: compatible_with(&options, errors),
        on_upgrade: options.expr("on_upgrade").and_then(|expr| on_upgrade(expr, errors)),
        upgrade: options.expr("upgrade").and_then(|expr| upgrade(expr, errors)),
        ready: options.expr("ready").and_then(|expr| values::boolean(expr, "ready", errors)),
        serde: options
            .expr("serde")
            .and_then(|expr| values::boolean(expr, "serde", errors))
            .unwrap_or(true),
        max_voters,
        sharding,
    };
    if settings.sharding.is_some() {
        refuse_with_shards(&options, &settings, errors);
    }
    (options, settings)
}

fn sharding(options: &Options, errors: &mut Errors) -> Option<Sharding> {
    match (options.key("shards"), options.key("key")) {
        (Some(shards), None) if options.lacks("key") => {
            errors.at(shards, format!("name the type that chooses the shard: add `{KEY}`"));
        }
        (None, Some(key)) if options.lacks("shards") => {
            errors.at(key, format!("`key` is the type that chooses a shard: add `{SHARDS}`"));
        }
        (None, None) if let Some(retain) = options.key("retain") => {
            errors
                .at(retain, format!("`retain` splits a backup into shards: add `{SHARDS}, {KEY}`"));
        }
        _ => {}
    }

    let retain = options.expr("retain").cloned();
    if let Some(retain) = retain.as_ref().filter(|expr| literal(expr).is_some()) {
        errors.at(
            retain,
            format!("`retain` names a function that drops other shards' keys: `{RETAIN}`"),
        );
    }

    let shards = values::count(options.expr("shards")?, "shards", SHARDS, errors)?.clone();
    Some(Sharding { shards, key: options.ty("key")?.clone(), retain })
}

fn refuse_with_shards(options: &Options, settings: &Settings, errors: &mut Errors) {
    if let (Quorum::Elastic { .. }, Some(quorum)) = (&settings.quorum, options.expr("quorum")) {
        let reason = "since a replay would send its mail twice";
        errors.at(quorum, format!("a shard is a strict group, {reason}: write `{QUORUM}`"));
    }
    if let (Some(Storage::Memory), Some(storage)) = (&settings.storage, options.expr("storage")) {
        errors.at(
            storage,
            "shards are kept on disk, since none is ever founded again: remove `storage`",
        );
    }

    let reasons = [
        ("max_voters", "a shard has as many voters as its quorum"),
        ("expected_founders", "`mosaik found` founds the shards"),
        ("zone", "shards cannot be in a trust zone"),
        ("clients", "the clients of shards need the key"),
    ];
    for (name, reason) in reasons {
        if let Some(key) = options.key(name) {
            errors.at(key, format!("{reason}: remove `{name}`"));
        }
    }
}

/// Reads `clients`. Such clients recognize members only by the members' tickets.
pub(crate) fn clients(options: &Options, errors: &mut Errors) -> Vec<Expr> {
    let clients = validators(options, "clients", CLIENTS, errors);

    // With `shards`, the option is refused for another reason.
    let is_unchecked = options.lacks("require_ticket") && options.lacks("zone");
    if !clients.is_empty() && is_unchecked && options.lacks("shards") {
        errors.at(
            options.key("clients"),
            format!(
                "any peer could pose as a member to these clients: add `{REQUIRE_TICKET}` for the \
                 members. A running group begins with `require_ticket = DryRun(StaffOnly)`"
            ),
        );
    }
    clients
}

pub(crate) fn validators(
    options: &Options,
    key: &str,
    example: &str,
    errors: &mut Errors,
) -> Vec<Expr> {
    options
        .exprs(key)
        .filter_map(|expr| values::validator(expr, key, example, errors).cloned())
        .collect()
}

/// Reads the list above an `impl` block, where only the crate's path may stand.
pub(super) fn of_methods(tokens: TokenStream, errors: &mut Errors) -> CratePath {
    let options = Options::read(tokens, &SPEC, errors);

    if let Some(intent) = &options.intent {
        errors.at(intent, "the name stands above the type, not above its methods; remove it here");
    }
    for key in SPEC.keys.iter().filter(|key| key.name != "crate") {
        if let Some(name) = options.key(key.name) {
            errors.at(
                name,
                format!("`{name}` stands above the type, not above its methods; remove it here"),
            );
        }
    }
    CratePath::new(options.crate_path())
}

/// Reads `quorum` and `on_rivals`. Without either, the group needs a majority and replays.
pub(crate) fn quorum(options: &Options, max_voters: Option<&Expr>, errors: &mut Errors) -> Quorum {
    let rivals = options.expr("on_rivals").map(|expr| keeps_winner(expr, errors));
    let elastic =
        |needs_majority| Quorum::Elastic { needs_majority, keeps_winner: rivals == Some(true) };
    let Some(count) = options.expr("quorum") else { return elastic(true) };
    if is_word(count, "majority", errors) {
        return elastic(true);
    }
    if is_word(count, "elastic", errors) {
        return elastic(false);
    }

    if rivals.is_some() {
        errors.at(
            options.key("on_rivals"),
            "`on_rivals` goes with `majority` or `elastic`: founders of a fixed number have no rivals; \
             remove it",
        );
    }
    strict(count, max_voters, errors)
}

pub(crate) fn expected_founders(
    options: &Options,
    quorum: &Quorum,
    errors: &mut Errors,
) -> Option<Expr> {
    let count = options.expr("expected_founders")?;
    if matches!(quorum, Quorum::Elastic { .. }) {
        errors.at(
            options.key("expected_founders"),
            format!(
                "`expected_founders` goes with a strict quorum, since any number of nodes can found \
                 any other group: write `{QUORUM}`, or remove it"
            ),
        );
    }
    values::count(count, "expected_founders", EXPECTED_FOUNDERS, errors).cloned()
}

fn is_word(expr: &Expr, word: &str, errors: &mut Errors) -> bool {
    match expr {
        Expr::Path(ExprPath { qself: None, path, .. }) => path.is_ident(word),
        Expr::Group(group) => is_word(&group.expr, word, errors),
        _ => match literal(expr) {
            Some(Lit::Str(text)) if text.value() == word => {
                errors.at(expr, format!("write `quorum = {word}`, without quotes"));
                true
            }
            _ => false,
        },
    }
}

/// A number of founders. The compiler and the builder check anything but a literal.
fn strict(expr: &Expr, max_voters: Option<&Expr>, errors: &mut Errors) -> Quorum {
    match literal(expr) {
        Some(Lit::Int(int)) if !matches!(expr, Expr::Unary(_)) => founders(int, max_voters, errors),
        Some(_) => {
            errors.at(
                expr,
                format!(
                    "a quorum is a number of members, `majority` or `elastic`: write `{QUORUM}`"
                ),
            );
            return Quorum::Unknown;
        }
        None => {}
    }
    Quorum::Strict(expr.clone())
}

fn founders(int: &LitInt, max_voters: Option<&Expr>, errors: &mut Errors) {
    let limit = match max_voters.map(literal) {
        None => Some(DEFAULT_MAX_VOTERS),
        Some(Some(Lit::Int(limit))) => limit.base10_parse().ok(),
        Some(_) => None,
    };
    let Ok(count) = int.base10_parse::<u64>() else { return };

    if count == 0 {
        errors.at(int, format!("a quorum is at least 1: write `{QUORUM}`"));
    } else if count.is_multiple_of(2) {
        errors.at(
            int,
            format!(
                "a quorum is an odd number of members, since {count} can lose no more of them than \
                 {below}: write `quorum = {below}` or `quorum = {above}`",
                below = count - 1,
                above = count.saturating_add(1),
            ),
        );
    } else if let Some(limit) = limit.filter(|limit| count > *limit) {
        errors.at(
            int,
            format!(
                "the quorum is larger than `max_voters`, which is {limit}: write `max_voters = \
                 {count}` as well"
            ),
        );
    }
}

fn keeps_winner(expr: &Expr, errors: &mut Errors) -> bool {
    let Some(text) = values::text(expr, ON_RIVALS, errors) else { return false };
    if !["replay", "keep-winner"].contains(&text.value().as_str()) {
        errors.at(text, "`on_rivals` is `\"replay\"` or `\"keep-winner\"`");
    }
    text.value() == "keep-winner"
}

fn rebuild(options: &Options, quorum: &Quorum, errors: &mut Errors) -> Option<Expr> {
    let expr = options.expr("rebuild")?;
    if literal(expr).is_some() {
        errors.at(
            expr,
            format!("`rebuild` names a function from the state to commands: `{REBUILD}`"),
        );
        return None;
    }

    if matches!(quorum, Quorum::Strict(_) | Quorum::Elastic { keeps_winner: true, .. }) {
        errors.at(expr, "`rebuild` is used only by a group that replays; remove it");
    }
    Some(expr.clone())
}

pub(crate) fn storage(expr: &Expr, errors: &mut Errors) -> Option<Storage> {
    let text = values::text(expr, STORAGE, errors)?;
    match text.value().as_str() {
        "memory" => return Some(Storage::Memory),
        "disk" => return Some(Storage::Disk),
        _ => errors.at(text, "`storage` is `\"memory\"` or `\"disk\"`"),
    }
    None
}

pub(crate) fn migrate(options: &Options, errors: &mut Errors) -> Option<Expr> {
    let expr = options.expr("migrate")?;
    if literal(expr).is_some() {
        errors.at(
            expr,
            format!("`migrate` names a function from the previous state to this one: `{MIGRATE}`"),
        );
        return None;
    }

    if options.expr("version").is_none() {
        errors
            .at(expr, format!("`migrate` needs a version above the previous one: add `{VERSION}`"));
    }
    Some(expr.clone())
}

/// The compiler checks anything but literals.
fn compatible_with(options: &Options, errors: &mut Errors) -> Option<Expr> {
    let expr = options.expr("compatible_with")?;
    let number = |expr| match literal(expr) {
        Some(Lit::Int(int)) => int.base10_parse::<u32>().ok(),
        _ => None,
    };
    if literal(expr).is_some() && (number(expr).is_none() || matches!(expr, Expr::Unary(_))) {
        errors.at(expr, format!("`compatible_with` is a version: write `{COMPATIBLE_WITH}`"));
        return None;
    }

    let own = options.expr("version").map_or(Some(0), number);
    if number(expr).zip(own).is_some_and(|(lowest, own)| lowest >= own) {
        let advice = format!("write `{VERSION}, {COMPATIBLE_WITH}`");
        errors.at(expr, format!("`compatible_with` names a version below `version`: {advice}"));
        return None;
    }
    Some(expr.clone())
}

fn on_upgrade(expr: &Expr, errors: &mut Errors) -> Option<Expr> {
    if literal(expr).is_none() {
        return Some(expr.clone());
    }
    errors
        .at(expr, format!("`on_upgrade` names a function that changes the state: `{ON_UPGRADE}`"));
    None
}

pub(crate) fn upgrade(expr: &Expr, errors: &mut Errors) -> Option<TokenStream> {
    let text = values::text(expr, UPGRADE, errors)?;
    match text.value().as_str() {
        "automatic" => return Some(quote!(Automatic)),
        "by-hand" => return Some(quote!(ByHand)),
        _ => errors.at(text, "`upgrade` is `\"automatic\"` or `\"by-hand\"`"),
    }
    None
}

pub(crate) fn consensus(expr: &Expr, errors: &mut Errors) -> Option<Expr> {
    if literal(expr).is_none() {
        return Some(expr.clone());
    }
    errors.at(expr, format!("`consensus` is a `ConsensusConfig`: write `{CONSENSUS}`"));
    None
}

pub(crate) fn version(expr: &Expr, errors: &mut Errors) -> Option<Expr> {
    match literal(expr) {
        None => return Some(expr.clone()),
        Some(Lit::Int(int)) if !matches!(expr, Expr::Unary(_)) => match int.base10_parse::<u32>() {
            Ok(_) => return Some(expr.clone()),
            Err(_) => errors.at(expr, "a version fits in 32 bits"),
        },
        Some(_) => errors.at(expr, format!("`version` is a whole number: write `{VERSION}`")),
    }
    None
}
