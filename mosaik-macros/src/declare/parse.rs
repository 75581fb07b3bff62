//! Reads `$crate, ATTR* VIS? SIDE? NAME GENERICS? = TYPE (-> TYPE)? (, ID)? (, SIDE? KEY: EXPR)*`, for streams and
//! for functions.

use proc_macro2::TokenStream;
use syn::{
    Attribute, Expr, Generics, Ident, Path, Result, Token, Type, Visibility,
    parse::{ParseStream, Parser},
};

use crate::{crate_path::CratePath, errors::Errors};

/// The kind of declaration.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum What {
    Stream,
    Function,
}

pub(crate) struct Declaration {
    pub(crate) krate: CratePath,
    pub(crate) attrs: Vec<Attribute>,
    pub(crate) vis: Visibility,
    /// The only side that is declared, if not both.
    pub(crate) side: Option<Side>,
    pub(crate) name: Ident,
    pub(crate) generics: Generics,
    /// The item type, or a function's request type.
    pub(crate) datum: Type,
    /// A function's return type.
    pub(crate) returned: Option<Type>,
    pub(crate) id: Option<Expr>,
    pub(crate) entries: Vec<Entry>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Producer,
    Consumer,
    Handler,
    Caller,
}

impl Side {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Producer => "producer",
            Self::Consumer => "consumer",
            Self::Handler => "handler",
            Self::Caller => "caller",
        }
    }

    pub(crate) fn other(self) -> Self {
        match self {
            Self::Producer => Self::Consumer,
            Self::Consumer => Self::Producer,
            Self::Handler => Self::Caller,
            Self::Caller => Self::Handler,
        }
    }
}

impl What {
    fn sides(self) -> [Side; 2] {
        match self {
            Self::Stream => [Side::Producer, Side::Consumer],
            Self::Function => [Side::Handler, Side::Caller],
        }
    }
}

/// `side key: value`.
pub(crate) struct Entry {
    pub(crate) side: Option<(Side, Ident)>,
    pub(crate) key: Ident,
    pub(crate) value: Expr,
}

/// `None` after an error in the part that names things. An error among the entries is reported,
/// and those before it stand.
pub(crate) fn parse(what: What, tokens: TokenStream, errors: &mut Errors) -> Option<Declaration> {
    let whole = |input: ParseStream| head_and_tail(what, input, errors);
    match whole.parse2(tokens) {
        Ok(declaration) => Some(declaration),
        Err(error) => {
            errors.push(error);
            None
        }
    }
}

fn head_and_tail(what: What, input: ParseStream, errors: &mut Errors) -> Result<Declaration> {
    let mut declaration = head(what, input)?;
    if let Err(error) = tail(what, input, &mut declaration) {
        errors.push(error);
        input.parse::<TokenStream>()?;
    }
    Ok(declaration)
}

fn head(what: What, input: ParseStream) -> Result<Declaration> {
    let path = input.call(Path::parse_mod_style)?;
    input.parse::<Token![,]>()?;

    let attrs = input.call(Attribute::parse_outer)?;
    let vis = input.parse()?;
    // A name may be a side word itself: only a word before the name is a side.
    let side = if side_word(what, input).is_some() && input.peek2(syn::Ident) {
        take_side(what, input)?.map(|(side, _)| side)
    } else {
        None
    };

    let name = input.parse()?;
    let generics = input.parse()?;
    input.parse::<Token![=]>()?;
    let datum = input.parse()?;
    let returned = match what {
        What::Stream => None,
        What::Function => {
            input.parse::<Token![->]>()?;
            Some(input.parse()?)
        }
    };

    let krate = CratePath::new(Some(&path));
    let id = None;
    let entries = Vec::new();
    Ok(Declaration { krate, attrs, vis, side, name, generics, datum, returned, id, entries })
}

fn tail(what: What, input: ParseStream, declaration: &mut Declaration) -> Result<()> {
    while !input.is_empty() {
        input.parse::<Token![,]>()?;
        if input.is_empty() {
            break;
        }

        if starts_entry(what, input) {
            let side = if starts_key(input) { None } else { take_side(what, input)? };
            let key = input.parse()?;
            input.parse::<Token![:]>()?;
            declaration.entries.push(Entry { side, key, value: input.parse()? });
        } else if declaration.id.is_none() && declaration.entries.is_empty() {
            declaration.id = Some(input.parse()?);
        } else {
            return Err(input.error("expected `key: value`"));
        }
    }
    Ok(())
}

/// `key:`, and not the first segment of a path; syn takes the `:` of `::` for one.
fn starts_key(input: ParseStream) -> bool {
    input.peek(syn::Ident) && input.peek2(Token![:]) && !input.peek2(Token![::])
}

fn starts_entry(what: What, input: ParseStream) -> bool {
    starts_key(input) || side_word(what, input).is_some() && input.peek2(syn::Ident)
}

fn side_word(what: What, input: ParseStream) -> Option<Side> {
    let word = input.fork().parse::<Ident>().ok()?;
    what.sides().into_iter().find(|side| word == side.name())
}

fn take_side(what: What, input: ParseStream) -> Result<Option<(Side, Ident)>> {
    match side_word(what, input) {
        Some(side) => Ok(Some((side, input.parse()?))),
        None => Ok(None),
    }
}
