//! The generic parameters of declarations.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};
use syn::{GenericParam, Generics, Ident, parse_quote};

/// The parameters with all bounds that impls need: those that travel must be named and carried
/// like the type itself.
pub(crate) fn travelling(generics: &Generics, private: &TokenStream) -> Generics {
    let mut generics = generics.clone();
    for parameter in generics.type_params_mut() {
        parameter.bounds.push(parse_quote!(#private::Identity));
        parameter.bounds.push(parse_quote!(#private::serde::Serialize));
        parameter.bounds.push(parse_quote!(#private::serde::de::DeserializeOwned));
        parameter.bounds.push(parse_quote!(#private::core::marker::Send));
        parameter.bounds.push(parse_quote!('static));
    }
    generics
}

/// The id of a generic type is that of its name with those of its parameters.
pub(crate) fn folded(generics: &Generics, private: &TokenStream, id: TokenStream) -> TokenStream {
    if generics.params.is_empty() {
        return id;
    }
    let types = generics.type_params().map(|parameter| &parameter.ident);
    let consts = generics.const_params().map(|parameter| &parameter.ident);
    quote! {
        #id.fold(&[
            #(<#types as #private::Identity>::TYPE_ID,)*
            #(#private::const_id(#consts as #private::u128),)*
        ])
    }
}

/// Lets a type be a parameter of a generic stream or state.
pub(crate) fn identity_impl(
    name: &Ident,
    generics: &Generics,
    private: &TokenStream,
    id: TokenStream,
) -> TokenStream {
    let id = folded(generics, private, id);
    let generics = travelling(generics, private);
    let (impl_generics, type_generics, bounds) = generics.split_for_impl();
    quote! {
        #[automatically_derived]
        #[allow(deprecated)]
        impl #impl_generics #private::Identity for #name #type_generics #bounds {
            #[allow(clippy::cast_lossless, clippy::cast_sign_loss)]
            const TYPE_ID: #private::UniqueId = #id;
        }
    }
}

/// The names of the type and const parameters.
pub(crate) fn arguments(generics: &Generics) -> Vec<&Ident> {
    let types = generics.type_params().map(|parameter| &parameter.ident);
    types.chain(generics.const_params().map(|parameter| &parameter.ident)).collect()
}

/// The field by which a type without values uses its parameters, if it has any.
pub(crate) fn phantom(generics: &Generics, private: &TokenStream) -> Option<TokenStream> {
    if generics.params.is_empty() {
        return None;
    }

    let used = generics.params.iter().filter_map(|parameter| match parameter {
        GenericParam::Lifetime(lifetime) => {
            let lifetime = &lifetime.lifetime;
            Some(quote!(&#lifetime ()))
        }
        GenericParam::Type(ty) => Some(ty.ident.to_token_stream()),
        GenericParam::Const(_) => None,
    });
    Some(quote!(#private::core::marker::PhantomData<fn() -> (#(#used,)*)>))
}
