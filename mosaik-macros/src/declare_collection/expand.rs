//! Writes a declaration out: a type without values, and how its collection is opened.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, format_ident, quote};
use syn::Ident;

use super::parse::{CollectionId, Declaration, Side};
use crate::{
    generics::phantom,
    lockable::{lockable, type_name},
};

pub(super) fn expand(declaration: &Declaration) -> TokenStream {
    let Declaration { krate, attrs, vis, name, generics, .. } = declaration;
    let reader = side(declaration, Side::Reader);
    let writer = side(declaration, Side::Writer);
    let lockable = lockable_impl(declaration);
    let client = client(declaration);
    let field = phantom(generics, &krate.private()).map(|phantom| quote!((#phantom)));
    let (impl_generics, type_generics, bounds) = generics.split_for_impl();

    quote! {
        #(#attrs)*
        #[allow(non_camel_case_types, missing_debug_implementations, missing_copy_implementations)]
        #vis struct #name #generics #field;

        #[automatically_derived]
        #[allow(dead_code, private_interfaces)]
        impl #impl_generics #name #type_generics #bounds {
            #reader
            #writer
        }

        #client
        #lockable
    }
}

/// A client can write, so a declaration that lets other crates only read has none.
fn client(declaration: &Declaration) -> Option<TokenStream> {
    if declaration.side == Some(Side::Reader) {
        return None;
    }

    let Declaration { krate, name, generics, collection, .. } = declaration;
    let private = krate.private();
    let network = Ident::new("network", Span::mixed_site());
    let id = id(declaration);
    let config = config(declaration);
    let (impl_generics, type_generics, bounds) = generics.split_for_impl();

    Some(quote! {
        #[automatically_derived]
        impl #impl_generics #private::collections::ConnectStruct for #name #type_generics #bounds {
            type Client = #private::collections::CollectionClient<
                <#collection as #private::collections::Collection>::Writer,
            >;

            fn client(#network: &#private::Network) -> Self::Client {
                #private::collections::declared_client::<#collection>(#network, #id, #config)
            }
        }
    })
}

fn lockable_impl(declaration: &Declaration) -> TokenStream {
    let Declaration { krate, name, generics, collection, .. } = declaration;
    let private = krate.private();
    let id = id(declaration);
    let text = match &declaration.id {
        CollectionId::Named(_, text) => quote!(#text),
        CollectionId::Expr(_) | CollectionId::Unknown => type_name(name),
    };

    let config = versioned_config(declaration);
    let declaration =
        quote!(#private::lock::LockDeclaration::collection::<#collection>(#text, #id, &#config));
    lockable(krate, name, generics, &declaration)
}

/// Generates the two functions of a side. Other crates get only those of the declared one.
fn side(declaration: &Declaration, side: Side) -> TokenStream {
    let Declaration { krate, collection, .. } = declaration;
    let private = krate.private();
    let network = Ident::new("network", Span::mixed_site());

    let (name, handle, purpose) = match side {
        Side::Reader => ("reader", quote!(Reader), "reading"),
        Side::Writer => ("writer", quote!(Writer), "reading and writing"),
    };
    let open = format_ident!("{name}");
    let online = format_ident!("online_{name}");
    let declared = format_ident!("declared_{name}");
    let opened = quote!(<#collection as #private::collections::Collection>::#handle);

    let id = id(declaration);
    let config = config(declaration);
    let is_public = declaration.side.is_none_or(|only| only == side);
    let vis = if is_public { declaration.vis.to_token_stream() } else { quote!(pub(crate)) };
    let doc = format!("Opens the collection for {purpose}.");

    quote! {
        #[doc = #doc]
        #[must_use]
        #vis fn #open(#network: &#private::Network) -> #opened {
            #private::collections::#declared::<#collection>(#network, #id, #config)
        }

        #[doc = #doc]
        /// Waits until it is online, and for ever if it has ended, since it would read as empty.
        #vis fn #online(
            #network: &#private::Network,
        ) -> impl #private::core::future::Future<Output = #opened>
        + #private::core::marker::Send
        + #private::core::marker::Sync
        + 'static {
            #private::collections::online(Self::#open(#network))
        }
    }
}

fn id(declaration: &Declaration) -> TokenStream {
    let private = declaration.krate.private();
    match &declaration.id {
        CollectionId::Named(id, _) => id.tokens(&declaration.krate),
        CollectionId::Expr(expr) => quote!(#expr),
        CollectionId::Unknown => quote!(#private::UniqueId::zero()),
    }
}

fn config(declaration: &Declaration) -> TokenStream {
    let private = declaration.krate.private();
    let require_ticket = &declaration.require_ticket;
    let zone = declaration.zone.iter();
    let ready = declaration.ready.iter();
    let upgrade = declaration.upgrade.iter();
    let versioned = versioned_config(declaration);
    let keep = &declaration.keep;
    let name = match &declaration.id {
        CollectionId::Named(_, text) => Some(text),
        CollectionId::Expr(_) | CollectionId::Unknown => None,
    }
    .into_iter();

    quote! {
        #versioned
            #(.require_ticket(#require_ticket))*
            #(.zone(#zone))*
            #(.keep(#private::groups::Keep::#keep))*
            #(.with_readiness(#ready))*
            #(.with_upgrade(#private::groups::Upgrade::#upgrade))*
            #(.with_name(#name))*
    }
}

/// The configuration with only the version and the migrations.
fn versioned_config(declaration: &Declaration) -> TokenStream {
    let private = declaration.krate.private();
    let Declaration { version, migrations, collection, .. } = declaration;
    let next = migrations.iter().skip(1).map(|(previous, _)| previous).chain([collection]);
    let steps = migrations.iter().zip(next).zip((1..=migrations.len() as u32).rev());
    let migrations = steps.filter_map(|(((previous, convert), next), back)| {
        let version = version.as_ref()?;
        let from = quote!(#private::core::primitive::u32::saturating_sub(#version, #back));
        Some(quote!(.with_migration::<#previous, #next>(#from, #convert)))
    });

    let version = version.iter();
    quote! {
        <#private::collections::CollectionConfig as #private::core::default::Default>::default()
            #(.with_version(#version))*
            #(#migrations)*
    }
}
