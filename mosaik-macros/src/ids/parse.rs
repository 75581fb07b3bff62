//! Reads `$crate, name, "text"`.

use proc_macro2::{Span, TokenStream};
use syn::{
    Ident, LitStr, Path, Token,
    parse::{ParseStream, Parser},
};

use crate::{crate_path::CratePath, errors::Errors, intent::Id};

pub(super) struct Input {
    pub(super) krate: CratePath,
    pub(super) text: Text,
}

pub(super) enum Text {
    /// To be hashed now.
    Known(Id),
    /// With variables in braces.
    Formatted(LitStr),
}

/// Returns true if there is a variable in braces. Other braces are a part of the text.
fn has_variables(text: &str) -> bool {
    let starts_name =
        |rest: &str| rest.starts_with(|first: char| first == '_' || first.is_alphabetic());
    text.split('{').skip(1).any(starts_name)
}

/// `None` after an error.
pub(super) fn parse(tokens: TokenStream, errors: &mut Errors) -> Option<Input> {
    let (path, name, rest) = match front.parse2(tokens) {
        Ok(parts) => parts,
        Err(error) => {
            errors.push(error);
            return None;
        }
    };

    let Ok(text) = syn::parse2::<LitStr>(rest.clone()) else {
        let message = format!("`{name}!` takes one string literal: `{name}!(\"prices\")`");
        if rest.is_empty() {
            errors.at_span(Span::call_site(), message);
        } else {
            errors.at(rest, message);
        }
        return None;
    };

    let what = if name == "tag" { "tag" } else { "id" };
    let text = match name == "tag" && has_variables(&text.value()) {
        true => Text::Formatted(text),
        false => Text::Known(Id::read(&text, what, errors)?),
    };
    Some(Input { krate: CratePath::new(Some(&path)), text })
}

/// Returns the path of mosaik, the name of the calling macro, and the user's tokens.
fn front(input: ParseStream) -> syn::Result<(Path, Ident, TokenStream)> {
    let path = input.call(Path::parse_mod_style)?;
    input.parse::<Token![,]>()?;
    let name = input.parse::<Ident>()?;
    input.parse::<Token![,]>()?;
    Ok((path, name, input.parse::<TokenStream>()?))
}
