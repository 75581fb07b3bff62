//! Writes a declaration out: a type without values, and how its collection is opened.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote};
use syn::{Generics, Ident, parse_quote};

use super::parse::{CollectionId, Declaration, Side};
use crate::{
    declare::marker,
    lockable::{lockable, type_name},
};

pub(super) fn expand(declaration: &Declaration) -> TokenStream {
    let Declaration { krate, attrs, vis, name, generics, .. } = declaration;
    let reader = side(declaration, Side::Reader);
    let writer = side(declaration, Side::Writer);
    let marker = marker(krate, attrs, vis, name, generics);
    let lockable = lockable_impl(declaration);
    let client = client(declaration);
    quote!(#marker #reader #writer #client #lockable)
}

/// The type may be a parameter with another bound. `for<'_>` defers the check to the impl's use.
fn bounded(declaration: &Declaration) -> Generics {
    let Declaration { krate, collection, .. } = declaration;
    let private = krate.private();
    let mut generics = declaration.generics.clone();
    let bound = parse_quote!(for<'__lazy> #collection: #private::collections::Collection);
    generics.make_where_clause().predicates.push(bound);
    generics
}

/// A client can write, so a declaration that lets other crates only read has none.
fn client(declaration: &Declaration) -> Option<TokenStream> {
    if declaration.side == Some(Side::Reader) {
        return None;
    }

    let Declaration { krate, name, collection, .. } = declaration;
    let private = krate.private();
    let network = Ident::new("network", Span::mixed_site());
    let id = id(declaration);
    let config = config(declaration);
    let generics = bounded(declaration);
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
    let Declaration { krate, name, collection, .. } = declaration;
    let private = krate.private();
    let id = id(declaration);
    let text = match &declaration.id {
        CollectionId::Named(_, text) => quote!(#text),
        CollectionId::Expr(_) | CollectionId::Unknown => type_name(name),
    };

    let generics = bounded(declaration);
    let config = versioned_config(declaration);
    let declaration =
        quote!(#private::lock::LockDeclaration::collection::<#collection>(#text, #id, &#config));
    lockable(krate, name, &generics, &declaration)
}

/// Generates one side: a public trait impl, or two crate-private functions.
fn side(declaration: &Declaration, side: Side) -> TokenStream {
    let Declaration { krate, name, generics, collection, .. } = declaration;
    let private = krate.private();
    let network = Ident::new("network", Span::mixed_site());

    let (low, high) = match side {
        Side::Reader => ("reader", "Reader"),
        Side::Writer => ("writer", "Writer"),
    };
    let open = format_ident!("{low}");
    let online = format_ident!("online_{low}");
    let with_config = format_ident!("{low}_with_config");
    let handle = format_ident!("{high}");
    let declared = format_ident!("Collection{high}");

    let id = id(declaration);
    let config = config(declaration);
    let (impl_generics, type_generics, bounds) = generics.split_for_impl();
    let opened = quote!(<#collection as #private::collections::CollectionFromDef>::#handle);

    let public = declaration.side.is_none_or(|only| only == side);
    let vis = if public { quote!() } else { quote!(pub(crate)) };
    let doc = match side {
        Side::Reader => "Opens the collection for reading.",
        Side::Writer => "Opens the collection for reading and writing.",
    };
    let functions = quote! {
        #[doc = #doc]
        #vis fn #open(#network: &#private::Network) -> #opened {
            <#collection as #private::collections::CollectionFromDef>::#with_config(
                #network,
                #id,
                #config,
            )
        }

        /// Opens the struct, and waits until it is online.
        #vis fn #online(
            #network: &#private::Network,
        ) -> impl #private::core::future::Future<Output = #opened>
        + #private::core::marker::Send
        + #private::core::marker::Sync
        + 'static {
            #private::collections::online(
                <#collection as #private::collections::CollectionFromDef>::#with_config(
                    #network,
                    #id,
                    #config,
                ),
            )
        }
    };

    if public {
        quote! {
            #[automatically_derived]
            impl #impl_generics #private::collections::#declared for #name #type_generics #bounds {
                type #handle = #opened;
                #functions
            }
        }
    } else {
        quote! {
            #[automatically_derived]
            #[allow(dead_code)]
            impl #impl_generics #name #type_generics #bounds {
                #functions
            }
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
