//! `#[pipeline]`: items that pass through functions into a group.

mod expand;
mod parse;

use proc_macro2::TokenStream;
use quote::quote;

use crate::errors::Errors;

pub(crate) fn pipeline(attribute: TokenStream, item: TokenStream) -> TokenStream {
    let mut errors = Errors::default();
    let expanded = parse::parse(attribute, item, &mut errors).map(|input| expand::expand(&input));
    let errors = errors.into_tokens();
    quote!(#expanded #errors)
}
