//! Reads `#[function(…)]` and its function.

use proc_macro2::TokenStream;
use syn::{Expr, LitStr, parse_quote};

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
const REQUIRE: &str = "require = |peer| peer.tags().contains(&TRUSTED)";
const REQUIRE_TICKET: &str = "require_ticket = StaffOnly";
const ZONE: &str = "zone = \"billing\"";
const PREFER: &str = "prefer = Preference::Nearest";
const ONLINE_WHEN: &str = "online_when = |c| c.minimum_of(2)";
const ERRORS: &str = "errors = \"text\"";

/// The options that may also be given for one side alone.
const SIDE: &[Key] =
    &[Key::exprs("require", REQUIRE), Key::exprs("require_ticket", REQUIRE_TICKET)];

const SPEC: Spec = Spec {
    attribute: ATTRIBUTE,
    intent: true,
    keys: &[
        Key::expr("id", "id = SHOUT"),
        Key::expr("timeout", TIMEOUT),
        Key::expr("concurrency", CONCURRENCY),
        Key::expr("idempotent", "idempotent = true"),
        Key::exprs("require", REQUIRE),
        Key::exprs("require_ticket", REQUIRE_TICKET),
        Key::group("caller", SIDE, "caller(require_ticket = StaffOnly)"),
        Key::group("handler", SIDE, "handler(require_ticket = StaffOnly)"),
        Key::expr("zone", ZONE),
        Key::exprs("prefer", PREFER),
        Key::expr("online_when", ONLINE_WHEN),
        Key::expr("only", "only = \"caller\""),
        Key::expr("errors", ERRORS),
        Key::CRATE,
    ],
};

pub(super) struct Input {
    pub(super) krate: CratePath,
    pub(super) intent: Option<LitStr>,
    /// Takes the place of the intent.
    pub(super) id: Option<Expr>,
    /// The name of the one side that is declared.
    pub(super) only: Option<&'static str>,
    pub(super) online_when: Option<Expr>,
    pub(super) timeout: Option<Expr>,
    pub(super) concurrency: Option<Expr>,
    pub(super) idempotent: bool,
    pub(super) of_callers: Requirements,
    pub(super) of_handlers: Requirements,
    pub(super) zone: Option<Expr>,
    pub(super) prefer: Vec<Expr>,
    /// True if the function's error is sent as text.
    pub(super) errors_as_text: bool,
    pub(super) function: EntryFn,
}

/// The predicates and the validators that the nodes of one side must pass.
#[derive(Clone, Default)]
pub(super) struct Requirements {
    pub(super) predicates: Vec<Expr>,
    pub(super) validators: Vec<Expr>,
}

impl Requirements {
    /// Adds those of a list of options.
    fn with(mut self, options: Option<&Options>, errors: &mut Errors) -> Self {
        let Some(options) = options else { return self };

        for expr in options.exprs("require_ticket") {
            let validator = values::validator(expr, "require_ticket", REQUIRE_TICKET, errors);
            self.validators.extend(validator.cloned());
        }
        for expr in options.exprs("require") {
            self.predicates.extend(values::callable(expr, "require", REQUIRE, errors).cloned());
        }
        self
    }
}

pub(super) fn parse(
    attribute: TokenStream,
    item: TokenStream,
    errors: &mut Errors,
) -> Option<Input> {
    let options = Options::read(attribute, &SPEC, errors);
    let function = EntryFn::read(item, ATTRIBUTE, FORM, errors)?;

    let krate = CratePath::new(options.crate_path());
    let timeout = options.expr("timeout").and_then(|expr| timeout(expr, &krate, errors));
    let online_when = options
        .expr("online_when")
        .and_then(|expr| values::callable(expr, "online_when", ONLINE_WHEN, errors).cloned());
    let concurrency = options
        .expr("concurrency")
        .and_then(|expr| values::count(expr, "concurrency", CONCURRENCY, errors).cloned());
    let idempotent =
        options.expr("idempotent").and_then(|expr| values::boolean(expr, "idempotent", errors));

    let of_both = Requirements::default().with(Some(&options), errors);
    let of_callers = of_both.clone().with(options.group("caller"), errors);
    let of_handlers = of_both.with(options.group("handler"), errors);
    let prefer = options.exprs("prefer").filter_map(|expr| preference(expr, errors)).collect();

    let errors_as_text = options.expr("errors").is_some_and(|expr| errors_as_text(expr, errors));

    Some(Input {
        krate,
        intent: options.intent.clone(),
        id: options.id(errors),
        only: options.only(["caller", "handler"], errors),
        online_when,
        timeout,
        concurrency,
        idempotent: idempotent.unwrap_or(false),
        of_callers,
        of_handlers,
        zone: options.expr("zone").and_then(|expr| values::zone(expr, ZONE, errors)).cloned(),
        prefer,
        errors_as_text,
        function,
    })
}

/// Returns an expression of the type `Duration`.
fn timeout(expr: &Expr, krate: &CratePath, errors: &mut Errors) -> Option<Expr> {
    if values::literal(expr).is_none() {
        return Some(expr.clone());
    }

    let private = krate.private();
    let millis = values::duration(expr, TIMEOUT, errors)?.as_millis();
    let millis = u64::try_from(millis).unwrap_or(u64::MAX);
    Some(parse_quote!(#private::core::time::Duration::from_millis(#millis)))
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
