//! Reads `#[function(…)]` and its function.

use std::time::Duration;

use proc_macro2::TokenStream;
use syn::{Expr, LitStr};

use crate::{
    crate_path::CratePath,
    entry_fn::EntryFn,
    errors::Errors,
    options::{Key, Options, Spec},
    values,
};

pub(super) const ATTRIBUTE: &str = "mosaik::function";
pub(super) const FORM: &str = "async fn shout(text: String) -> Result<String, ShoutError>";

const TIMEOUT: &str = "timeout = \"5s\"";
const CONCURRENCY: &str = "concurrency = 32";
const REQUIRE: &str = "require = |caller| caller.tags().contains(&TRUSTED)";
const REQUIRE_TICKET: &str = "require_ticket = StaffOnly";
const ZONE: &str = "zone = \"billing\"";
const PREFER: &str = "prefer = Preference::Nearest";
const ERRORS: &str = "errors = \"text\"";

const SPEC: Spec = Spec {
    attribute: ATTRIBUTE,
    intent: true,
    keys: &[
        Key::expr("timeout", TIMEOUT),
        Key::expr("concurrency", CONCURRENCY),
        Key::expr("idempotent", "idempotent = true"),
        Key::exprs("require", REQUIRE),
        Key::exprs("require_ticket", REQUIRE_TICKET),
        Key::expr("zone", ZONE),
        Key::exprs("prefer", PREFER),
        Key::expr("errors", ERRORS),
        Key::CRATE,
    ],
};

pub(super) struct Input {
    pub(super) krate: CratePath,
    pub(super) intent: Option<LitStr>,
    pub(super) timeout: Option<Duration>,
    pub(super) concurrency: Option<Expr>,
    pub(super) idempotent: bool,
    /// The predicates that callers must satisfy.
    pub(super) require: Vec<Expr>,
    /// The validators that callers' tickets must pass.
    pub(super) require_ticket: Vec<Expr>,
    pub(super) zone: Option<Expr>,
    pub(super) prefer: Vec<Expr>,
    /// True if the function's error is sent as text.
    pub(super) errors_as_text: bool,
    pub(super) function: EntryFn,
}

pub(super) fn parse(
    attribute: TokenStream,
    item: TokenStream,
    errors: &mut Errors,
) -> Option<Input> {
    let options = Options::read(attribute, &SPEC, errors);
    let function = EntryFn::read(item, ATTRIBUTE, FORM, errors)?;

    let timeout = options.expr("timeout").and_then(|expr| values::duration(expr, TIMEOUT, errors));
    let concurrency = options
        .expr("concurrency")
        .and_then(|expr| values::count(expr, "concurrency", CONCURRENCY, errors).cloned());
    let idempotent =
        options.expr("idempotent").and_then(|expr| values::boolean(expr, "idempotent", errors));

    let require_ticket = options
        .exprs("require_ticket")
        .filter_map(|expr| {
            values::validator(expr, "require_ticket", REQUIRE_TICKET, errors).cloned()
        })
        .collect();
    let require = options
        .exprs("require")
        .filter_map(|expr| values::callable(expr, "require", REQUIRE, errors).cloned())
        .collect();
    let prefer = options.exprs("prefer").filter_map(|expr| preference(expr, errors)).collect();

    let errors_as_text = options.expr("errors").is_some_and(|expr| errors_as_text(expr, errors));

    Some(Input {
        krate: CratePath::new(options.crate_path()),
        intent: options.intent.clone(),
        timeout,
        concurrency,
        idempotent: idempotent.unwrap_or(false),
        require,
        require_ticket,
        zone: options.expr("zone").and_then(|expr| values::zone(expr, ZONE, errors)).cloned(),
        prefer,
        errors_as_text,
        function,
    })
}

fn preference(expr: &Expr, errors: &mut Errors) -> Option<Expr> {
    if values::literal(expr).is_none() {
        return Some(expr.clone());
    }
    errors.at(expr, format!("`prefer` is a `mosaik::functions::Preference`: write `{PREFER}`"));
    None
}

/// Reads the value of `errors`. Any string counts, also one that is reported.
fn errors_as_text(expr: &Expr, errors: &mut Errors) -> bool {
    let Some(text) = values::text(expr, ERRORS, errors) else { return false };
    if text.value() != "text" {
        errors.at(
            text,
            "`errors` is `\"text\"`, or left out if the function's error has serde's traits",
        );
    }
    true
}
