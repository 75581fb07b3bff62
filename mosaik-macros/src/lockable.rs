//! The impl by which `assert_compatible!` reads a declaration.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Generics, Ident, ext::IdentExt};

use crate::crate_path::CratePath;

/// `declaration` is an expression of the type `LockDeclaration`. The trait is never in a user's scope, so
/// its function takes no name from them, and `#[inline]` keeps it out of programs that do not call it.
pub(crate) fn lockable(
    krate: &CratePath,
    name: &Ident,
    generics: &Generics,
    declaration: &TokenStream,
) -> TokenStream {
    let private = krate.private();
    let (impl_generics, type_generics, bounds) = generics.split_for_impl();
    quote! {
        #[automatically_derived]
        #[allow(deprecated)]
        impl #impl_generics #private::lock::Lockable<#private::lock::kind::declared>
            for #name #type_generics #bounds
        {
            #[inline]
            fn declaration() -> #private::lock::LockDeclaration {
                #declaration
            }
        }
    }
}

/// Returns the name in a lock file of a declaration without an intent.
pub(crate) fn type_name(name: &Ident) -> TokenStream {
    let name = name.unraw().to_string();
    quote!(#name)
}
