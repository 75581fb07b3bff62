//! The handle: a `Group`, a `Client` or a `GroupReader` with a method for each command and query.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote};
use syn::{Ident, parse_quote};

use super::{
    super::model::{Argument, Kind, Method, Model},
    Names, bounded,
};

pub(super) fn expand(model: &Model, names: &Names) -> TokenStream {
    let declaration = declaration(model, names);
    let commands = methods(model, names, Kind::Command);
    let queries = methods(model, names, Kind::Query);
    let impls = impls(model, names);
    quote!(#declaration #commands #queries #impls)
}

/// Generic over the machine, with the state as the default: so no impl names the state's type,
/// which may be private while the handle is not.
fn declaration(model: &Model, names: &Names) -> TokenStream {
    let private = model.krate.private();
    let handle = &names.handle;
    let state = &model.block.self_ty;
    let doc = format!(
        "A handle to the group of [`{name}`]: its commands and queries as methods of the same \
         names.\n\nIt is also a [`Group`]({krate}::groups::Group), with all of its methods. That of a client is a [`Client`]({krate}::groups::Client) instead.",
        name = model.name,
        krate = model.krate.path().to_token_stream().to_string().replace(' ', ""),
    );
    let default = model.generics().params.is_empty().then(|| quote!(= #state));

    quote! {
        #[doc = #doc]
        #[allow(
            dead_code,
            deprecated,
            private_bounds,
            private_interfaces,
            unreachable_pub,
            rustdoc::broken_intra_doc_links,
        )]
        pub struct #handle<
            __M: #private::groups::StateMachine #default,
            __L: #private::groups::QueryLink<State = __M> = #private::groups::Group<__M>,
        >(__L);
    }
}

/// Commands and queries stand in separate blocks, since a reader has only the latter.
fn methods(model: &Model, names: &Names, kind: Kind) -> TokenStream {
    let handle = &names.handle;
    let state = &model.block.self_ty;
    let private = model.krate.private();
    let mut generics = bounded(model);
    generics.params.push(match kind {
        Kind::Command => parse_quote!(__L: #private::groups::GroupLink<Machine = #state>),
        Kind::Query => parse_quote!(__L: #private::groups::QueryLink<State = #state>),
    });
    let (impl_generics, _, bounds) = generics.split_for_impl();

    let methods = model
        .methods
        .iter()
        .filter(|method| method.kind == kind && !method.is_hidden())
        // The handle of one shard could take a key to the wrong one.
        .filter(|method| kind == Kind::Query || method.routing.is_none())
        .map(|method| self::method(model, names, method));

    let allowed = super::allowed_lints();
    quote! {
        #[automatically_derived]
        #allowed
        impl #impl_generics #handle<#state, __L> #bounds {
            #(#methods)*
        }
    }
}

/// Not an `async fn`: the request is submitted when the method is called, so calls keep their
/// order.
fn method(model: &Model, names: &Names, method: &Method) -> TokenStream {
    let private = model.krate.private();
    let state = &model.block.self_ty;
    let Method { cfgs, docs, lints, vis, name, variant, arguments, output, .. } = method;
    let (question, result) = names.pair(method.kind);
    let (call, route, error) = match method.kind {
        Kind::Command => (quote!(command), quote!(GroupLink::__route), quote!(CommandError)),
        Kind::Query => (quote!(query), quote!(QueryLink::__query_route), quote!(QueryError)),
    };

    let parameters =
        arguments.iter().map(|Argument { cfgs, field, ty, .. }| quote!(#(#cfgs)* #field: #ty));
    let fields = arguments.iter().map(|Argument { cfgs, field, .. }| quote!(#(#cfgs)* #field));

    // Without `&self`, so that the future outlives the handle that `once` returns.
    let generics = model.generics();
    let captured = generics
        .type_params()
        .map(|parameter| &parameter.ident)
        .chain(generics.const_params().map(|parameter| &parameter.ident));
    let value = Ident::new("value", Span::mixed_site());

    quote! {
        #(#cfgs)*
        #(#docs)*
        #(#lints)*
        #vis fn #name(
            &self,
            #(#parameters,)*
        ) -> impl #private::core::future::Future<
            Output = #private::core::result::Result<#output, #private::groups::#error<#state>>,
        > + #private::core::marker::Send + #private::core::marker::Sync + 'static + use<#(#captured,)* __L> {
            #private::groups::#call(
                #private::groups::#route(&self.0),
                #question::#variant { #(#fields,)* },
                |#value| match #value {
                    #result::#variant(#value) => #private::core::option::Option::Some(#value),
                    _ => #private::core::option::Option::None,
                },
            )
        }
    }
}

fn impls(model: &Model, names: &Names) -> TokenStream {
    let private = model.krate.private();
    let handle = &names.handle;
    let state = &model.block.self_ty;
    let generics = bounded(model);
    let (impl_generics, _, bounds) = generics.split_for_impl();
    let any =
        quote!(__M: #private::groups::StateMachine, __L: #private::groups::QueryLink<State = __M>);
    let timeout = Ident::new("__timeout", Span::mixed_site());

    quote! {
        #[automatically_derived]
        impl #impl_generics #private::groups::GroupStateImplBlock for #state #bounds {
            type Handle = #handle<Self>;

            fn open(group: #private::groups::Group<Self>) -> Self::Handle {
                #handle(group)
            }

            type HandleOver<__L: #private::groups::QueryLink<State = Self>> = #handle<Self, __L>;

            fn __over<__L: #private::groups::QueryLink<State = Self>>(link: __L) -> Self::HandleOver<__L> {
                #handle(link)
            }
        }

        #[automatically_derived]
        impl<#any> #private::core::ops::Deref for #handle<__M, __L> {
            type Target = __L;

            fn deref(&self) -> &Self::Target {
                &self.0
            }
        }

        #[automatically_derived]
        impl<__M: #private::groups::StateMachine>
            #private::core::convert::From<#private::groups::Group<__M>> for #handle<__M>
        {
            fn from(group: #private::groups::Group<__M>) -> Self {
                Self(group)
            }
        }

        #[automatically_derived]
        impl<#any> #private::core::clone::Clone for #handle<__M, __L> {
            fn clone(&self) -> Self {
                Self(#private::core::clone::Clone::clone(&self.0))
            }
        }

        #[automatically_derived]
        impl<#any + #private::groups::WithTimeout> #private::groups::WithTimeout for #handle<__M, __L> {
            fn with_timeout(&self, #timeout: #private::core::time::Duration) -> Self {
                Self(#private::groups::WithTimeout::with_timeout(&self.0, #timeout))
            }
        }

        #[automatically_derived]
        impl<#any> #private::core::fmt::Debug for #handle<__M, __L> {
            fn fmt(
                &self,
                f: &mut #private::core::fmt::Formatter<'_>,
            ) -> #private::core::fmt::Result {
                #private::core::fmt::Debug::fmt(&self.0, f)
            }
        }

        #[automatically_derived]
        impl<__M: #private::groups::StateMachine> #private::core::fmt::Display for #handle<__M> {
            fn fmt(
                &self,
                f: &mut #private::core::fmt::Formatter<'_>,
            ) -> #private::core::fmt::Result {
                #private::core::fmt::Display::fmt(&self.0, f)
            }
        }
    }
}
