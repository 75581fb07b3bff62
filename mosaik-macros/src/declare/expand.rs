//! Writes a declaration out: a type without values, and the ends of its stream.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};
use syn::{Attribute, GenericParam, Generics, Ident, Visibility};

use super::model::Model;
use crate::crate_path::CratePath;

pub(super) fn expand(model: &Model) -> TokenStream {
    let Model { attrs, channel } = model;
    let marker = marker(&channel.krate, attrs, &channel.vis, &channel.name, &channel.generics);
    let channel = channel.expand();
    quote!(#marker #channel)
}

/// A type without values that stands for what is declared.
pub(crate) fn marker(
    krate: &CratePath,
    attrs: &[Attribute],
    vis: &Visibility,
    name: &Ident,
    generics: &Generics,
) -> TokenStream {
    let private = krate.private();
    // A parameter has to be mentioned; constants need not be.
    let mentioned = generics.params.iter().filter_map(|parameter| match parameter {
        GenericParam::Lifetime(lifetime) => {
            let lifetime = &lifetime.lifetime;
            Some(quote!(&#lifetime ()))
        }
        GenericParam::Type(ty) => Some(ty.ident.to_token_stream()),
        GenericParam::Const(_) => None,
    });
    let fields = (!generics.params.is_empty())
        .then(|| quote!((#private::core::marker::PhantomData<fn() -> (#(#mentioned,)*)>)));

    quote! {
        #(#attrs)*
        #[allow(non_camel_case_types, missing_debug_implementations, missing_copy_implementations)]
        #vis struct #name #generics #fields;
    }
}
