//! `unique_id!`, `tag!`: ids hashed at compile time, and tags with variables in them.

mod parse;
#[cfg(test)]
mod tests;

use proc_macro2::TokenStream;
use quote::quote;

use parse::{Input, Text};

use crate::errors::Errors;

/// Called by `macro_rules!` macros of the runtime as `$crate, name, tokens`, which is how the path
/// of a renamed mosaik gets here.
pub(crate) fn id(tokens: TokenStream) -> TokenStream {
    let mut errors = Errors::default();
    match parse::parse(tokens, &mut errors) {
        Some(Input { krate, text: Text::Known(id) }) => id.tokens(&krate),
        Some(Input { krate, text: Text::Formatted(text) }) => {
            let private = krate.private();
            quote!(#private::UniqueId::from(#private::std::format!(#text).as_str()))
        }
        None => errors.into_tokens(),
    }
}
