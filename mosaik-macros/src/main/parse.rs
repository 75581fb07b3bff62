//! Reads `#[main(…)]` and its function.

use proc_macro2::TokenStream;
use syn::{Expr, Ident, LitStr};

use crate::{
    crate_path::CratePath,
    entry_fn::EntryFn,
    errors::Errors,
    options::{Key, Options, Spec},
    values,
};

pub(super) const ATTRIBUTE: &str = "mosaik::main";
pub(super) const FORM: &str = "async fn main(network: Network)";

pub(super) const ROLES: &str = "roles(api = 2, server = 3, mailer)";
const TAGS: &str = "tags = [\"matcher\"]";
const LABELS: &str = "labels = [\"zone=eu\"]";
const FLAVOR: &str = "flavor = \"current_thread\"";
const DATA_DIR: &str = "data_dir = path()";
const OFFLINE: &str = "offline = true";
const OPEN: &str = "open = true";
const LOG: &str = "log = \"warn\"";
const WORKER_THREADS: &str = "worker_threads = 4";

const SPEC: Spec = Spec {
    attribute: ATTRIBUTE,
    intent: true,
    keys: &[
        Key::expr("worker_threads", WORKER_THREADS),
        Key::expr("flavor", FLAVOR),
        Key::expr("tags", TAGS),
        Key::expr("labels", LABELS),
        Key::expr("offline", OFFLINE),
        Key::expr("open", OPEN),
        Key::expr("data_dir", DATA_DIR),
        Key::expr("log", LOG),
        Key::names("roles", ROLES),
        Key::expr("default_env", "default_env = Args::default_env"),
        Key::expr("storage_key", "storage_key = fetch_key"),
        Key::CRATE,
    ],
};

pub(super) struct Input {
    pub(super) krate: CratePath,
    pub(super) network: Option<LitStr>,
    pub(super) worker_threads: Option<Expr>,
    pub(super) flavor: Option<LitStr>,
    pub(super) tags: Vec<Expr>,
    pub(super) labels: Vec<Expr>,
    pub(super) offline: Option<bool>,
    pub(super) open: Option<bool>,
    pub(super) data_dir: Option<Expr>,
    pub(super) log: Option<LitStr>,
    pub(super) roles: Vec<(Ident, Option<Expr>)>,
    pub(super) default_env: Option<Expr>,
    pub(super) storage_key: Option<Expr>,
    pub(super) function: EntryFn,
}

pub(super) fn parse(
    attribute: TokenStream,
    item: TokenStream,
    errors: &mut Errors,
) -> Option<Input> {
    let options = Options::read(attribute, &SPEC, errors);
    let function = EntryFn::read(item, ATTRIBUTE, FORM, errors)?;

    let worker_threads = options
        .expr("worker_threads")
        .and_then(|expr| values::count(expr, "worker_threads", WORKER_THREADS, errors).cloned());
    let flavor =
        options.expr("flavor").and_then(|expr| values::text(expr, FLAVOR, errors).cloned());

    let mut list = |key, example| {
        let elements = options.expr(key).map(|expr| values::array(expr, example, errors).cloned());
        elements.into_iter().flatten().collect::<Vec<_>>()
    };
    let tags = list("tags", TAGS);
    let labels = list("labels", LABELS);
    let offline = options.expr("offline").and_then(|expr| values::boolean(expr, "offline", errors));
    let open = options.expr("open").and_then(|expr| values::boolean(expr, "open", errors));
    let log = options.expr("log").and_then(|expr| values::text(expr, LOG, errors).cloned());

    if let Some(key) = options.key("roles")
        && options.names("roles").next().is_none()
    {
        errors.at(key, format!("name at least one role: write `{ROLES}`"));
    }
    if let Some(key) = options.key("default_env")
        && options.lacks("roles")
    {
        errors.at(key, format!("`default_env` chooses among roles: add `{ROLES}`"));
    }

    Some(Input {
        krate: CratePath::new(options.crate_path()),
        network: options.intent.clone(),
        worker_threads,
        flavor,
        tags,
        labels,
        offline,
        open,
        data_dir: options.expr("data_dir").cloned(),
        log,
        roles: options.names("roles").cloned().collect(),
        default_env: options.expr("default_env").cloned(),
        storage_key: options.expr("storage_key").cloned(),
        function,
    })
}
