//! Reads and checks `#[pipeline(…)]` and its declaration.

use std::time::Duration;

use proc_macro2::TokenStream;
use syn::{Expr, FnArg, Ident, PatType, Path};

use crate::{
    crate_path::CratePath,
    entry_fn::EntryFn,
    errors::Errors,
    intent::Intent,
    options::{Key, Options, Spec},
    values,
};

const ATTRIBUTE: &str = "mosaik::pipeline";
const FORM: &str = "async fn admit(tx: Tx) -> Result<Height, Invalid>;";

const KEY: &str = "key = tx.from";
const INTO: &str = "into = Chain::submit";
const RETRY_FOR: &str = "retry_for = \"5m\"";

const SPEC: Spec = Spec {
    attribute: ATTRIBUTE,
    intent: true,
    keys: &[
        Key::expr("key", KEY),
        Key::paths("through", "through(check, price)"),
        Key::expr("into", INTO),
        Key::expr("retry_for", RETRY_FOR),
        Key::CRATE,
    ],
};

pub(super) struct Input {
    pub(super) krate: CratePath,
    pub(super) intent: Intent,
    pub(super) key: Option<Expr>,
    pub(super) retry_for: Option<Duration>,
    pub(super) stages: Vec<Path>,
    pub(super) end: Path,
    /// The only parameter.
    pub(super) item: PatType,
    pub(super) function: EntryFn,
}

impl Input {
    /// Returns the state and the method if the end is a command. Only its capital letter tells a type from
    /// a module.
    pub(super) fn command(&self) -> Option<(Path, Ident)> {
        let mut state = self.end.clone();
        let method = state.segments.pop()?.ident;
        state.segments.pop_punct();

        let is_type = state.segments.last()?.ident.to_string().starts_with(char::is_uppercase);
        is_type.then_some((state, method))
    }
}

pub(super) fn parse(
    attribute: TokenStream,
    item: TokenStream,
    errors: &mut Errors,
) -> Option<Input> {
    let options = Options::read(attribute, &SPEC, errors);
    let function = EntryFn::read(item, ATTRIBUTE, FORM, errors)?;
    let name = &function.sig.ident;

    function.check(ATTRIBUTE, FORM, errors);
    if function.body.to_string() != ";" {
        errors
            .at(&function.body, "a pipeline has no body, since its stages do the work: write `;`");
    }

    let item = match Vec::from_iter(&function.sig.inputs)[..] {
        [FnArg::Typed(item)] => Some(item.clone()),
        _ => {
            errors.at(name, format!("a pipeline has one parameter, its item: write `{FORM}`"));
            None
        }
    };

    // A literal would compile, and give all items one key.
    let key = options.expr("key").cloned();
    if key
        .as_ref()
        .is_some_and(|key| values::literal(key).is_some() || matches!(key, Expr::Closure(_)))
    {
        errors.at(&key, format!("`key` is an expression of the parameter: write `{KEY}`"));
    }

    if options.lacks("into") {
        errors.at(name, format!("a pipeline needs an end: write `{INTO}`, or name a function"));
    }
    let end = options.expr("into").and_then(|expr| end(expr, errors));

    let input = Input {
        krate: CratePath::new(options.crate_path()),
        intent: Intent::of(options.intent.as_ref(), "intent", name, errors),
        key,
        retry_for: options
            .expr("retry_for")
            .and_then(|expr| values::duration(expr, RETRY_FOR, errors)),
        stages: options.paths("through").cloned().collect(),
        end: end?,
        item: item?,
        function,
    };
    (errors.count() == 0).then_some(input)
}

fn end(expr: &Expr, errors: &mut Errors) -> Option<Path> {
    match expr {
        Expr::Group(group) => end(&group.expr, errors),
        Expr::Path(end) if end.qself.is_none() => Some(end.path.clone()),
        _ => {
            errors.at(expr, format!("`into` names a command or a function: write `{INTO}`"));
            None
        }
    }
}
