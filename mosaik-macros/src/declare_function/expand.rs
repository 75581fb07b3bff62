//! Writes a declaration out: a type without values, and how its function is served and called.

use proc_macro2::{Ident, Span, TokenStream};
use quote::quote;

use super::model::{FunctionId, Model, Options};
use crate::{
    declare::{
        marker,
        parse::{Declaration, Side},
    },
    function::serving,
    lockable::{lockable, type_name},
};

pub(super) fn expand(model: &Model) -> TokenStream {
    let Declaration { krate, attrs, vis, name, generics, side: only, .. } = &model.declaration;
    let marker = marker(krate, attrs, vis, name, generics);
    let is_declared = |side| only.is_none_or(|only| only == side);
    let handler = is_declared(Side::Handler).then(|| handler(model));
    let caller = is_declared(Side::Caller).then(|| caller(model));
    let lockable = lockable(krate, name, generics, &lock_declaration(model));
    quote!(#marker #handler #caller #lockable)
}

fn lock_declaration(model: &Model) -> TokenStream {
    let Model { declaration, response, error, .. } = model;
    let private = declaration.krate.private();
    let request = &declaration.datum;
    let id = id(model);
    let name = match &model.id {
        FunctionId::Named(_) => id.clone(),
        FunctionId::Expr(_) | FunctionId::OfTypes => type_name(&declaration.name),
    };
    quote!(#private::lock::LockDeclaration::function::<#request, #response, #error>(#name, #id))
}

/// `.with_function_id(…)`.
fn named(model: &Model) -> TokenStream {
    let id = id(model);
    quote!(.with_function_id(#id))
}

fn id(model: &Model) -> TokenStream {
    let krate = &model.declaration.krate;
    let request = &model.declaration.datum;
    let response = &model.response;
    let private = krate.private();
    match &model.id {
        // Of the text, so that logs can name the function.
        FunctionId::Named(intent) => intent.text_tokens(krate),
        FunctionId::Expr(expr) => quote!(#expr),
        FunctionId::OfTypes => {
            quote!(#private::functions::id_of::<(Self, #request, #response)>())
        }
    }
}

fn handler(model: &Model) -> TokenStream {
    let Model { declaration, response, error, options, .. } = model;
    let name = &declaration.name;
    let request = &declaration.datum;
    let private = declaration.krate.private();
    let (impl_generics, type_generics, bounds) = declaration.generics.split_for_impl();

    let Options { require_of_caller, caller_tickets, handler_tickets, .. } = options;
    let max_concurrent = options.max_concurrent.iter();
    let named = named(model);
    let zone = options.zone.iter();
    let serves = serving(&private, request, response, error);
    let [network, serve] = ["network", "serve"].map(|name| Ident::new(name, Span::mixed_site()));

    quote! {
        #[automatically_derived]
        #[allow(deprecated, private_interfaces)]
        impl #impl_generics #private::functions::FunctionHandler for #name #type_generics #bounds {
            type Req = #request;
            type Res = #response;
            type Err = #error;
            type Handler = #private::functions::Handler<#request, #response, #error>;

            fn handler<F, Fut>(
                #network: &#private::Network,
                #serve: F,
            ) -> #private::core::result::Result<Self::Handler, #private::functions::BuilderError>
            where
                #serves
            {
                #network
                    .functions()
                    .handler()
                    #named
                    #(.with_max_concurrent(#max_concurrent))*
                    #(.require(#require_of_caller))*
                    #(.require_caller_ticket(#caller_tickets))*
                    #(.require_handler_ticket(#handler_tickets))*
                    #(.zone(#zone))*
                    .serve(#serve)
            }
        }
    }
}

fn caller(model: &Model) -> TokenStream {
    let Model { declaration, response, error, options, .. } = model;
    let name = &declaration.name;
    let request = &declaration.datum;
    let private = declaration.krate.private();
    let (impl_generics, type_generics, bounds) = declaration.generics.split_for_impl();

    let Options { require_of_handler, caller_tickets, handler_tickets, .. } = options;
    let timeout = options.timeout.iter();
    let online_when = options.online_when.iter();
    let zone = options.zone.iter();
    let network = Ident::new("network", Span::mixed_site());
    let named = named(model);

    quote! {
        #[automatically_derived]
        #[allow(deprecated, private_interfaces)]
        impl #impl_generics #private::functions::FunctionCaller for #name #type_generics #bounds {
            type Caller = #private::functions::Caller<#request, #response, #error>;

            fn caller(#network: &#private::Network) -> Self::Caller {
                #network
                    .functions()
                    .caller()
                    #named
                    #(.with_call_timeout(#timeout))*
                    #(.online_when(#online_when))*
                    #(.require(#require_of_handler))*
                    #(.require_caller_ticket(#caller_tickets))*
                    #(.require_handler_ticket(#handler_tickets))*
                    #(.zone(#zone))*
                    .build()
            }

            fn online_caller(
                #network: &#private::Network,
            ) -> impl #private::core::future::Future<Output = Self::Caller>
            + #private::core::marker::Send
            + #private::core::marker::Sync
            + 'static {
                #private::functions::online(
                    <Self as #private::functions::FunctionCaller>::caller(#network),
                )
            }
        }
    }
}
