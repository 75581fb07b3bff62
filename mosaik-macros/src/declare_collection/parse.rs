//! Reads `$crate, ATTR* VIS? SIDE? NAME GENERICS? = TYPE, ID (, OPTION: VALUE)*`.

use proc_macro2::TokenStream;
use syn::{
    Attribute, Expr, Generics, Ident, Lit, LitStr, Path, Result, Token, Type, Visibility,
    parse::{ParseStream, Parser},
};

use crate::{
    crate_path::CratePath,
    errors::Errors,
    group_state::{definition::outbox::limit, options},
    intent::Id,
    values,
};

const REQUIRE_TICKET: &str = "require_ticket: StaffOnly";
const MIGRATE: &str = "migrate: Map<u32, u64> => from_v0";

pub(super) struct Declaration {
    pub(super) krate: CratePath,
    pub(super) attrs: Vec<Attribute>,
    pub(super) vis: Visibility,
    /// The only public side, unless both are public.
    pub(super) side: Option<Side>,
    pub(super) name: Ident,
    pub(super) generics: Generics,
    pub(super) collection: Type,
    pub(super) id: CollectionId,
    pub(super) require_ticket: Vec<Expr>,
    pub(super) zone: Option<Expr>,
    pub(super) ready: Option<bool>,
    /// The name of the runtime's variant.
    pub(super) upgrade: Option<TokenStream>,
    pub(super) version: Option<Expr>,
    /// Variants of the runtime's `Keep`.
    pub(super) keep: Vec<TokenStream>,
    /// The type of each earlier version and its conversion to the next, oldest first.
    pub(super) migrations: Vec<(Type, Expr)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Reader,
    Writer,
}

pub(super) enum CollectionId {
    /// Hashed here.
    Named(Id, LitStr),
    /// Checked by the compiler.
    Expr(Expr),
    /// Reported.
    Unknown,
}

/// `None` after an error in the part that names things.
pub(super) fn parse(tokens: TokenStream, errors: &mut Errors) -> Option<Declaration> {
    let whole = |input: ParseStream| head_and_tail(input, errors);
    match whole.parse2(tokens) {
        Ok(declaration) => Some(declaration),
        Err(error) => {
            errors.push(error);
            None
        }
    }
}

fn head_and_tail(input: ParseStream, errors: &mut Errors) -> Result<Declaration> {
    let mut declaration = head(input)?;
    if let Err(error) = tail(input, &mut declaration, errors) {
        errors.push(error);
        input.parse::<TokenStream>()?;
    }
    Ok(declaration)
}

fn head(input: ParseStream) -> Result<Declaration> {
    let path = input.call(Path::parse_mod_style)?;
    input.parse::<Token![,]>()?;

    let attrs = input.call(Attribute::parse_outer)?;
    let vis = input.parse()?;
    // A name may be a side word itself: only a word before the name is a side.
    let side = if input.peek2(syn::Ident) { side_word(input) } else { None };
    if side.is_some() {
        input.parse::<Ident>()?;
    }

    let name = input.parse()?;
    let generics = input.parse()?;
    input.parse::<Token![=]>()?;
    Ok(Declaration {
        krate: CratePath::new(Some(&path)),
        attrs,
        vis,
        side,
        name,
        generics,
        collection: input.parse()?,
        id: CollectionId::Unknown,
        require_ticket: Vec::new(),
        zone: None,
        ready: None,
        upgrade: None,
        version: None,
        keep: Vec::new(),
        migrations: Vec::new(),
    })
}

fn side_word(input: ParseStream) -> Option<Side> {
    let word = input.fork().parse::<Ident>().ok()?;
    match word.to_string().as_str() {
        "reader" => Some(Side::Reader),
        "writer" => Some(Side::Writer),
        _ => None,
    }
}

fn tail(input: ParseStream, declaration: &mut Declaration, errors: &mut Errors) -> Result<()> {
    if input.is_empty() {
        errors.at(
            &declaration.name,
            "a collection needs an id: write `, \"some.name\"` after its type",
        );
        return Ok(());
    }

    input.parse::<Token![,]>()?;
    declaration.id = id(&input.parse()?, errors);

    while !input.is_empty() {
        input.parse::<Token![,]>()?;
        if input.is_empty() {
            break;
        }

        let key = input.parse::<Ident>()?;
        input.parse::<Token![:]>()?;
        if key == "migrate" {
            declaration.migrations.push(migration(input).map_err(|error| {
                syn::Error::new(
                    error.span(),
                    format!(
                        "`migrate` names the previous type and a function of its state: `{MIGRATE}`"
                    ),
                )
            })?);
            continue;
        }

        let value = input.parse::<Expr>()?;
        match key.to_string().as_str() {
            "require_ticket" => {
                let validator = values::validator(&value, "require_ticket", REQUIRE_TICKET, errors);
                declaration.require_ticket.extend(validator.cloned());
            }
            "zone" => declaration.zone = values::zone(&value, "zone: \"billing\"", errors).cloned(),
            "ready" => declaration.ready = values::boolean(&value, "ready", errors),
            "upgrade" => declaration.upgrade = options::upgrade(&value, errors),
            "keep" => declaration.keep.extend(limit(&value, errors)),
            "version" => declaration.version = options::version(&value, errors),
            _ => {
                let known = "require_ticket, zone, ready, keep, upgrade, version, migrate";
                errors.at(&key, format!("unknown option `{key}`; expected: {known}"));
            }
        }
    }

    if let (None, Some((_, convert))) = (&declaration.version, declaration.migrations.last()) {
        errors.at(convert, "`migrate` needs a version above the previous one: add `version: 1`");
    }
    Ok(())
}

fn migration(input: ParseStream) -> Result<(Type, Expr)> {
    let previous = input.parse()?;
    input.parse::<Token![=>]>()?;
    Ok((previous, input.parse()?))
}

fn id(expr: &Expr, errors: &mut Errors) -> CollectionId {
    match values::literal(expr) {
        Some(Lit::Str(text)) => match Id::read(text, "id", errors) {
            Some(id) => CollectionId::Named(id, text.clone()),
            None => CollectionId::Unknown,
        },
        Some(other) => {
            errors.at(other, "an id is a string literal, or an expression such as a const's path");
            CollectionId::Unknown
        }
        None => CollectionId::Expr(expr.clone()),
    }
}
