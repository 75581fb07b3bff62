//! Reads `$crate, ATTR* VIS? SIDE? NAME GENERICS? = TYPE, ID (, require_ticket: EXPR)*`.

use proc_macro2::TokenStream;
use syn::{
    Attribute, Expr, Generics, Ident, Lit, LitStr, Path, Result, Token, Type, Visibility,
    parse::{ParseStream, Parser},
};

use crate::{crate_path::CratePath, errors::Errors, intent::Id, values};

const REQUIRE_TICKET: &str = "require_ticket: StaffOnly";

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
    let whole = |input: ParseStream| {
        let mut declaration = head(input)?;
        if let Err(error) = tail(input, &mut declaration, errors) {
            errors.push(error);
            input.parse::<TokenStream>()?;
        }
        Ok(declaration)
    };
    match whole.parse2(tokens) {
        Ok(declaration) => Some(declaration),
        Err(error) => {
            errors.push(error);
            None
        }
    }
}

fn head(input: ParseStream) -> Result<Declaration> {
    let path = input.call(Path::parse_mod_style)?;
    input.parse::<Token![,]>()?;
    let attrs = input.call(Attribute::parse_outer)?;
    let vis = input.parse()?;
    // A name may be a side word itself: only a word before the name is a side.
    let side = side_word(input).filter(|_| input.peek2(syn::Ident));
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
        let value = input.parse::<Expr>()?;
        if key == "require_ticket" {
            let validator = values::validator(&value, "require_ticket", REQUIRE_TICKET, errors);
            declaration.require_ticket.extend(validator.cloned());
        } else if key == "zone" {
            declaration.zone = values::zone(&value, "zone: \"billing\"", errors).cloned();
        } else if key == "ready" {
            declaration.ready = values::boolean(&value, "ready", errors);
        } else {
            errors
                .at(&key, format!("unknown option `{key}`; expected: require_ticket, zone, ready"));
        }
    }
    Ok(())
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
