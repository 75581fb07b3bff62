//! Reads `#[replicated(…)]` and its struct.

use proc_macro2::TokenStream;
use syn::{Expr, LitStr};

use crate::{
    crate_path::CratePath,
    errors::Errors,
    group_state::options::{
        self, CONSENSUS, MAX_VOTERS, QUORUM, Quorum, REQUIRE_TICKET, SNAPSHOT_EVERY, STORAGE,
        VERSION, ZONE,
    },
    options::{Key, Options, Spec},
    type_item::TypeItem,
    values,
};

const MEMBER_TIMEOUT: &str = "member_timeout = Duration::from_secs(30)";

const SPEC: Spec = Spec {
    attribute: "mosaik::replicated",
    intent: true,
    keys: &[
        Key::expr("quorum", QUORUM),
        Key::expr("on_rivals", options::ON_RIVALS),
        Key::expr("storage", STORAGE),
        Key::expr("max_voters", MAX_VOTERS),
        Key::expr("expected_founders", options::EXPECTED_FOUNDERS),
        Key::expr("snapshot_every", SNAPSHOT_EVERY),
        Key::exprs("require_ticket", REQUIRE_TICKET),
        Key::exprs("clients", options::CLIENTS),
        Key::exprs("require_cursor_ticket", options::REQUIRE_CURSOR_TICKET),
        Key::expr("zone", ZONE),
        Key::expr("consensus", CONSENSUS),
        Key::expr("member_timeout", MEMBER_TIMEOUT),
        Key::expr("version", VERSION),
        Key::expr("migrate", options::MIGRATE),
        Key::expr("upgrade", options::UPGRADE),
        Key::expr("ready", options::READY),
        Key::CRATE,
    ],
};

pub(super) struct Input {
    pub(super) krate: CratePath,
    pub(super) intent: Option<LitStr>,
    pub(super) settings: Settings,
    pub(super) item: TypeItem,
}

/// The options of the attribute on the struct.
pub(super) struct Settings {
    pub(super) quorum: Quorum,
    pub(super) storage: Option<options::Storage>,
    pub(super) max_voters: Option<Expr>,
    pub(super) expected_founders: Option<Expr>,
    pub(super) snapshot_every: Option<Expr>,
    pub(super) require_ticket: Vec<Expr>,
    pub(super) clients: Vec<Expr>,
    pub(super) require_cursor_ticket: Vec<Expr>,
    pub(super) zone: Option<Expr>,
    pub(super) consensus: Option<Expr>,
    pub(super) member_timeout: Option<Expr>,
    pub(super) version: Option<Expr>,
    pub(super) migrate: Option<Expr>,
    /// The name of the runtime's variant.
    pub(super) upgrade: Option<TokenStream>,
    pub(super) ready: Option<bool>,
}

pub(super) fn parse(
    attribute: TokenStream,
    item: TokenStream,
    errors: &mut Errors,
) -> Option<Input> {
    let options = Options::read(attribute, &SPEC, errors);
    let count = |name, example, errors: &mut Errors| {
        values::count(options.expr(name)?, name, example, errors).cloned()
    };

    let max_voters = count("max_voters", MAX_VOTERS, errors);
    let quorum = options::quorum(&options, max_voters.as_ref(), errors);
    let settings = Settings {
        expected_founders: options::expected_founders(&options, &quorum, errors),
        quorum,
        storage: options.expr("storage").and_then(|expr| options::storage(expr, errors)),
        snapshot_every: count("snapshot_every", SNAPSHOT_EVERY, errors),
        require_ticket: options::validators(&options, "require_ticket", REQUIRE_TICKET, errors),
        clients: options::clients(&options, errors),
        require_cursor_ticket: options::validators(
            &options,
            "require_cursor_ticket",
            options::REQUIRE_CURSOR_TICKET,
            errors,
        ),
        zone: options.expr("zone").and_then(|expr| values::zone(expr, ZONE, errors)).cloned(),
        consensus: options.expr("consensus").and_then(|expr| options::consensus(expr, errors)),
        member_timeout: options.expr("member_timeout").cloned(),
        version: options.expr("version").and_then(|expr| options::version(expr, errors)),
        migrate: options::migrate(&options, errors),
        upgrade: options.expr("upgrade").and_then(|expr| options::upgrade(expr, errors)),
        ready: options.expr("ready").and_then(|expr| values::boolean(expr, "ready", errors)),
        max_voters,
    };

    Some(Input {
        krate: CratePath::new(options.crate_path()),
        intent: options.intent.clone(),
        settings,
        item: TypeItem::read(item, SPEC.attribute, errors)?,
    })
}
