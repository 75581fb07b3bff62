//! `#[timer(…)]` on a method.

use std::time::Duration;

use proc_macro2::TokenTree;
use syn::{Attribute, Expr, Meta};

use crate::{
    errors::Errors,
    options::{Key, Options, Spec},
    values,
};

const AT: &str = "at = self.next_deadline()";
const EVERY: &str = "every = \"1h\"";

const SPEC: Spec = Spec {
    attribute: "timer",
    intent: false,
    keys: &[Key::expr("at", AT), Key::expr("every", EVERY)],
};

pub(super) enum TimerDue {
    At(Box<Expr>),
    Every(Duration),
}

/// Takes the attribute off a method. One that names neither option belongs to another macro.
pub(super) fn take(attrs: &mut Vec<Attribute>, errors: &mut Errors) -> Option<TimerDue> {
    let timers: Vec<_> = attrs.extract_if(.., |attr| is_timer(attr)).collect();
    let tokens = timers.first()?.meta.require_list().ok()?.tokens.clone();
    let options = Options::read(tokens, &SPEC, errors);

    match (options.expr("at"), options.expr("every"), timers.len()) {
        (Some(at), None, 1) if values::literal(at).is_some() => {
            errors.at(at, format!("`at` is an `Option<Timestamp>` from the state: write `{AT}`"));
            None
        }
        (Some(at), None, 1) => Some(TimerDue::At(Box::new(at.clone()))),
        (None, Some(every), 1) => values::duration(every, EVERY, errors).map(TimerDue::Every),
        (None, None, 1) => None,
        _ => {
            errors.at(
                timers.last(),
                "a method has one timer, with `at` or with `every`: remove the other",
            );
            None
        }
    }
}

fn is_timer(attr: &Attribute) -> bool {
    let Meta::List(list) = &attr.meta else { return false };
    let first = list.tokens.clone().into_iter().next();
    list.path.is_ident("timer")
        && matches!(first, Some(TokenTree::Ident(word)) if word == "at" || word == "every")
}
