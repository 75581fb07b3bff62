//! The validated form of a declaration: assigns each entry to the side that it configures.

use syn::{Expr, GenericArgument, Ident, Lit, PathArguments, Type, parse_quote};

use crate::{
    declare::{
        parse::{Declaration, Entry, Side},
        set,
    },
    errors::Errors,
    intent::Intent,
    values,
};

const KEYS: &str = "require, require_ticket, zone, online_when, timeout, max_concurrent";

pub(super) struct Model {
    pub(super) declaration: Declaration,
    pub(super) response: Type,
    pub(super) error: Type,
    pub(super) id: FunctionId,
    pub(super) options: Options,
}

/// The source of the function's id.
pub(super) enum FunctionId {
    /// The names of its types.
    OfTypes,
    Named(Intent),
    /// Whatever this evaluates to.
    Expr(Expr),
}

/// The options that the entries set.
#[derive(Default)]
pub(super) struct Options {
    /// The handler's requirements on callers, and theirs on it.
    pub(super) require_of_caller: Vec<Expr>,
    pub(super) require_of_handler: Vec<Expr>,
    pub(super) caller_tickets: Vec<Expr>,
    pub(super) handler_tickets: Vec<Expr>,
    pub(super) zone: Option<Expr>,
    pub(super) online_when: Option<Expr>,
    pub(super) timeout: Option<Expr>,
    pub(super) max_concurrent: Option<Expr>,
}

pub(super) fn model(mut declaration: Declaration, errors: &mut Errors) -> Model {
    let mut options = Options::default();
    for entry in std::mem::take(&mut declaration.entries) {
        options.apply(entry, errors);
    }

    let name = &declaration.name;
    let id = match declaration.id.take() {
        Some(expr) => match values::literal(&expr) {
            Some(Lit::Str(text)) => FunctionId::Named(Intent::of(Some(text), "id", name, errors)),
            Some(other) => {
                errors.at(
                    other,
                    "an id is a string literal, or an expression such as a const's path",
                );
                FunctionId::OfTypes
            }
            None => FunctionId::Expr(expr),
        },
        None => FunctionId::OfTypes,
    };

    // It was parsed as that of a function.
    let returned = declaration.returned.take().unwrap_or_else(|| parse_quote!(()));
    let (response, error) = parts(returned);
    Model { declaration, response, error, id, options }
}

/// `Result<T, E>`, written so, has a typed error; anything else is the response.
fn parts(returned: Type) -> (Type, Type) {
    if let Type::Path(path) = &returned
        && path.qself.is_none()
        && path.path.segments.len() == 1
        && path.path.segments[0].ident == "Result"
        && let PathArguments::AngleBracketed(arguments) = &path.path.segments[0].arguments
        && let [GenericArgument::Type(response), GenericArgument::Type(error)] =
            &arguments.args.iter().collect::<Vec<_>>()[..]
    {
        return (response.clone(), error.clone());
    }
    (returned, parse_quote!(()))
}

impl Options {
    fn apply(&mut self, entry: Entry, errors: &mut Errors) {
        let Entry { side, key, value } = entry;
        let written = side.as_ref().map(|(side, _)| *side);
        let concerns = |side: Side| written.is_none_or(|written| written == side);

        match key.to_string().as_str() {
            "require" => {
                let example = "require: |peer| peer.tags().contains(&TRUSTED)";
                let value = values::callable(&value, "require", example, errors);
                let Some(value) = value else { return };
                if concerns(Side::Caller) {
                    self.require_of_caller.push(value.clone());
                }
                if concerns(Side::Handler) {
                    self.require_of_handler.push(value.clone());
                }
            }
            "require_ticket" => {
                let example = "require_ticket: StaffOnly";
                let value = values::validator(&value, "require_ticket", example, errors);
                let Some(value) = value else { return };
                if concerns(Side::Caller) {
                    self.caller_tickets.push(value.clone());
                }
                if concerns(Side::Handler) {
                    self.handler_tickets.push(value.clone());
                }
            }
            "zone" => {
                if let Some(value) = values::zone(&value, "zone: \"billing\"", errors) {
                    set(&mut self.zone, value.clone(), &key, errors);
                }
            }
            "online_when" if owned(&key, side.as_ref(), Side::Caller, errors) => {
                let example = "online_when: |c| c.minimum_of(2)";
                if let Some(value) = values::callable(&value, "online_when", example, errors) {
                    set(&mut self.online_when, value.clone(), &key, errors);
                }
            }
            "timeout" if owned(&key, side.as_ref(), Side::Caller, errors) => {
                set(&mut self.timeout, value, &key, errors);
            }
            "max_concurrent" if owned(&key, side.as_ref(), Side::Handler, errors) => {
                let example = "max_concurrent: 8";
                if let Some(value) = values::count(&value, "max_concurrent", example, errors) {
                    set(&mut self.max_concurrent, value.clone(), &key, errors);
                }
            }
            "online_when" | "timeout" | "max_concurrent" => {}
            _ => errors.at(&key, format!("unknown key `{key}`; expected one of: {KEYS}")),
        }
    }
}

/// Returns true if an entry that belongs to one side has a valid prefix.
fn owned(key: &Ident, side: Option<&(Side, Ident)>, owner: Side, errors: &mut Errors) -> bool {
    match side {
        Some((written, word)) if *written != owner => {
            let owner = owner.name();
            errors.at(word, format!("`{key}` configures the {owner}: remove `{word}`"));
            false
        }
        _ => true,
    }
}
