//! `#[data]`: the serde derives, through mosaik's serde, for types that travel inside others.

mod model;
mod parse;
#[cfg(test)]
mod tests;

use proc_macro2::TokenStream;
use quote::quote;

use self::model::Model;
use crate::{errors::Errors, generics::identity_impl};

pub(crate) fn data(attribute: TokenStream, item: TokenStream) -> TokenStream {
    let mut errors = Errors::default();
    let expanded = match parse::parse(attribute, item.clone(), &mut errors) {
        Some(input) => {
            let Model { krate, item, derives, intent } = model::model(input, &mut errors);
            let identity = intent.map(|intent| {
                identity_impl(
                    &item.input.ident,
                    &item.input.generics,
                    &krate.private(),
                    intent.id_tokens(&krate),
                )
            });
            let item = derives.apply(&item, &krate);
            quote!(#item #identity)
        }
        None => item,
    };

    let errors = errors.into_tokens();
    quote!(#expanded #errors)
}
