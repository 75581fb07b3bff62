//! Writes a `#[function]` out: the function itself, and a type of its name that serves and calls it.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, format_ident, quote};
use syn::Ident;

use super::model::{Model, Returns};
use crate::{
    generics::{arguments, phantom},
    lockable::{lockable, type_name},
    type_checks::TypeChecks,
    values,
};

pub(super) fn expand(model: &Model) -> TokenStream {
    let function = &model.function;
    if !model.sound {
        return function.unsound(&Ident::new("__mosaik_function", Span::mixed_site()));
    }

    let vis = &function.vis;
    let name = &function.sig.ident;
    let private = model.krate.private();
    let attrs = &function.attrs;
    let sig = &function.sig;
    let body = &function.body;
    let itself = model.has_body.then(|| {
        // It has to be, whatever it does.
        quote!(#(#attrs)* #[allow(clippy::unused_async)] #vis #sig #body)
    });

    let mut checks = TypeChecks::new(name, &model.krate);
    let types = Types::of(model, &mut checks);
    let consts = consts(model);
    let has_handler = model.only != Some("caller");
    let has_caller = model.only != Some("handler");
    let serve = has_handler.then(|| serve(model, &types));
    let serve_with = has_handler.then(|| serve_with(model, &types));
    let callers = has_caller.then(|| callers(model, &types));
    let stage = has_caller.then(|| stage_impl(model, &types));

    let Types { request, response, error, .. } = &types;
    let id = id(model);
    let title = if model.id.is_some() { type_name(name) } else { id.clone() };
    let declaration = quote!(#private::lock::LockDeclaration::function::<#request, #response, #error>(#title, #id));
    let generics = &sig.generics;
    let lockable = lockable(&model.krate, name, generics, &declaration);

    let (impl_generics, type_generics, bounds) = generics.split_for_impl();
    let variant = phantom(generics, &private).map(|phantom| {
        quote!(#[doc(hidden)] __Parameters(#private::core::convert::Infallible, #phantom))
    });
    let doc = format!("Serves and calls the function `{name}`.");

    quote! {
        #itself

        #checks

        #[doc = #doc]
        #[allow(non_camel_case_types, missing_debug_implementations, missing_copy_implementations)]
        #vis enum #name #generics #bounds { #variant }

        #[automatically_derived]
        #[allow(dead_code, deprecated, private_interfaces, clippy::all, clippy::pedantic)]
        impl #impl_generics #name #type_generics #bounds {
            #consts

            #serve

            #serve_with

            #callers
        }

        #stage

        #lockable
    }
}

/// An `id` need not be constant, so a function with one has none of these.
fn consts(model: &Model) -> Option<TokenStream> {
    if model.id.is_some() {
        return None;
    }

    let private = model.krate.private();
    let vis = &model.function.vis;
    let intent = model.intent.text_tokens(&model.krate);
    let id = model.intent.id_tokens(&model.krate);
    Some(quote! {
        /// The name of this function.
        #vis const INTENT: &'static #private::str = #intent;

        /// The id of this function: the hash of its intent.
        #vis const ID: #private::UniqueId = #id;
    })
}

/// The argument of `with_function_id`. An intent is passed as text, so that logs can name the function.
fn id(model: &Model) -> TokenStream {
    match &model.id {
        Some(id) => quote!(#id),
        None => quote!(Self::INTENT),
    }
}

/// The function's request and response types, for remote callers.
struct Types {
    request: TokenStream,
    response: TokenStream,
    error: TokenStream,
    /// The item type, if it returns a stream.
    item: Option<TokenStream>,
}

impl Types {
    fn of(model: &Model, checks: &mut TypeChecks) -> Self {
        let private = model.krate.private();
        // The constant of a check cannot name the function's parameters.
        let is_generic = !model.function.sig.generics.params.is_empty();
        let mut sent = |ty: &dyn ToTokens| match is_generic {
            true => ty.to_token_stream(),
            false => checks.checked("sent", &ty),
        };
        let request = match &Vec::from_iter(model.arguments.iter().map(|ty| sent(ty)))[..] {
            [one] => quote!(#one),
            all => quote!((#(#all,)*)),
        };

        let (response, error, item) = match &model.returns {
            Returns::Value(ty) => (sent(ty), None, None),
            Returns::Result(ty) => {
                let outcome = quote!(<#ty as #private::functions::Outcome>);
                (sent(&quote!(#outcome::Response)), Some(quote!(#outcome::Error)), None)
            }
            Returns::Stream { item, error, .. } => {
                let item = sent(item);
                let error = error.as_ref().map(|error| quote!(#error));
                (quote!(#private::functions::Streamed<#item>), error, Some(item))
            }
        };

        let error = match model.errors_as_text {
            true => quote!(#private::functions::ErrorText),
            false => error.map_or_else(|| quote!(()), |error| sent(&error)),
        };
        Self { request, response, error, item }
    }

    /// `Handler<…>` or `Caller<…>`.
    fn end(&self, private: &TokenStream, name: &str) -> TokenStream {
        let Self { request, response, error, .. } = self;
        let name = Ident::new(name, Span::call_site());
        quote!(#private::functions::#name<#request, #response, #error>)
    }
}

/// Serves the function as it is written, if it is here.
fn serve(model: &Model, types: &Types) -> Option<TokenStream> {
    if !model.has_body {
        return None;
    }

    let private = model.krate.private();
    let vis = &model.function.vis;
    let name = &model.function.sig.ident;
    let request = &types.request;
    let handler = types.end(&private, "Handler");

    let local = |name: &str| Ident::new(name, Span::mixed_site());
    let [whole, context] = ["request", "context"].map(local);
    let parts: Vec<Ident> = (0..model.arguments.len())
        .map(|at| format_ident!("part_{at}", span = whole.span()))
        .collect();
    let taken = match &parts[..] {
        [one] => quote!(let #one = #whole;),
        all => quote!(let (#(#all,)*) = #whole;),
    };

    let given = model.has_context.then(|| quote!(#context));
    let (_, type_generics, _) = model.function.sig.generics.split_for_impl();
    let turbofish = type_generics.as_turbofish();
    let returned = quote!(#name #turbofish (#(#parts,)* #given).await);
    let outcome = match &model.returns {
        Returns::Value(_) | Returns::Stream { is_result: false, .. } => {
            quote!(#private::core::result::Result::Ok(#returned))
        }
        Returns::Result(_) | Returns::Stream { .. } => {
            let as_text = model
                .errors_as_text
                .then(|| quote!(.map_err(|error| #private::functions::ErrorText::of(&error))));
            quote!(#private::functions::Outcome::into_result(#returned) #as_text)
        }
    };

    Some(quote! {
        /// Serves the function until the handle is dropped.
        ///
        /// # Errors
        /// If this node serves the function already, or cannot announce it.
        #vis fn serve(
            network: &#private::Network,
        ) -> #private::core::result::Result<#handler, #private::functions::BuilderError> {
            Self::serve_with(
                network,
                |#whole: #request, #context: #private::functions::CallContext| async move {
                    let _ = &#context;
                    #taken
                    #outcome
                },
            )
        }
    })
}

fn serve_with(model: &Model, types: &Types) -> TokenStream {
    let private = model.krate.private();
    let vis = &model.function.vis;
    let Types { request, response, error, item } = types;
    let handler = types.end(&private, "Handler");
    let require = &model.of_callers.predicates;
    let id = id(model);
    // Both builders name the validators of both sides, since the function's id derives from them.
    let of_callers = &model.of_callers.validators;
    let of_handlers = &model.of_handlers.validators;
    let concurrency = model.concurrency.iter();
    let zone = model.zone.iter();

    // Each item is sent as it comes.
    let (parameter, returned, serve, bound) = match item {
        None => (None, quote!(#response), quote!(serve), None),
        Some(item) => {
            let bound = quote! {
                S: #private::functions::Stream<Item = #item> + #private::core::marker::Send + 'static,
            };
            (Some(quote!(, S)), quote!(S), quote!(serve_stream), Some(bound))
        }
    };

    quote! {
        /// Serves the function with a closure of the same form, until the handle is dropped.
        ///
        /// # Errors
        /// If this node serves the function already, or cannot announce it.
        #vis fn serve_with<F, Fut #parameter>(
            network: &#private::Network,
            serve: F,
        ) -> #private::core::result::Result<#handler, #private::functions::BuilderError>
        where
            F: #private::core::ops::Fn(#request, #private::functions::CallContext) -> Fut
                + #private::core::marker::Send
                + #private::core::marker::Sync
                + 'static,
            Fut: #private::core::future::Future<
                    Output = #private::core::result::Result<#returned, #error>,
                > + #private::core::marker::Send
                + 'static,
            #bound
        {
            network
                .functions()
                .handler()
                .with_function_id(#id)
                #(.with_max_concurrent(#concurrency))*
                #(.require(#require))*
                #(.require_ticket(#of_callers))*
                #(.require_handler_ticket(#of_handlers))*
                #(.zone(#zone))*
                .#serve(serve)
        }
    }
}

fn callers(model: &Model, types: &Types) -> TokenStream {
    let private = model.krate.private();
    let vis = &model.function.vis;
    let caller = types.end(&private, "Caller");
    let require = &model.of_handlers.predicates;
    let id = id(model);
    let of_callers = &model.of_callers.validators;
    let of_handlers = &model.of_handlers.validators;
    let online_when = model.online_when.iter();
    let captured = arguments(&model.function.sig.generics);
    let prefer = &model.prefer;
    let zone = model.zone.iter();
    let timeout = model.timeout.iter();
    let idempotent = model.idempotent.then(|| quote!(.idempotent()));
    let restricted = (!model.of_callers.predicates.is_empty()).then(|| quote!(.__restricted()));

    quote! {
        /// Returns a caller, which reaches any node that serves the function.
        #[must_use]
        #vis fn caller(network: &#private::Network) -> #caller {
            network
                .functions()
                .caller()
                .with_function_id(#id)
                #(.with_call_timeout(#timeout))*
                #(.online_when(#online_when))*
                #idempotent
                #restricted
                #(.prefer(#prefer))*
                #(.require(#require))*
                #(.require_caller_ticket(#of_callers))*
                #(.require_ticket(#of_handlers))*
                #(.zone(#zone))*
                .build()
        }

        /// Returns a caller once a node serves the function.
        #vis fn online_caller(
            network: &#private::Network,
        ) -> impl #private::core::future::Future<Output = #caller>
        + #private::core::marker::Send
        + #private::core::marker::Sync
        + 'static
        + use<#(#captured),*> {
            #private::functions::online(Self::caller(network))
        }
    }
}

/// Lets a pipeline name the function as a stage.
fn stage_impl(model: &Model, types: &Types) -> TokenStream {
    let private = model.krate.private();
    let name = &model.function.sig.ident;
    let (impl_generics, type_generics, bounds) = model.function.sig.generics.split_for_impl();
    let caller = types.end(&private, "Caller");

    let concurrency = model.concurrency.as_ref().and_then(values::literal).map(|calls| {
        quote! {
            const CONCURRENCY: #private::core::option::Option<#private::core::primitive::usize> =
                #private::core::option::Option::Some(#calls);
        }
    });

    quote! {
        #[automatically_derived]
        #[allow(deprecated, private_interfaces)]
        impl #impl_generics #private::pipelines::DeclaredFunction for #name #type_generics #bounds {
            type Caller = #caller;

            #concurrency

            fn caller(network: &#private::Network) -> #caller {
                Self::caller(network)
            }
        }
    }
}
