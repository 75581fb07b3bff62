//! What `#[key]` and `#[mail]` add: the client of all shards, and the sending and handling of mail.

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::Ident;

use super::{
    super::{
        model::{Argument, Kind, Method, Model},
        routing::{Routing, hidden_name},
    },
    Names, enums,
    machine::{local, value},
};
use crate::group_state::hints;

pub(super) fn expand(model: &Model, names: &Names) -> TokenStream {
    let private = model.krate.private();
    let state = &model.block.self_ty;
    let client = format_ident!("{}Shards", model.name);
    let mail = format_ident!("{}Mail", model.name);
    let mailer = format_ident!("{}Mailer", model.name);

    let declaration = client_declaration(model, &client);
    let methods = client_methods(model, names, &client);
    let (mail_items, mail_constants) = match model.handlers.is_empty() {
        true => (None, quote!(type Mailer = #private::shards::Mailbox<()>;)),
        false => {
            let enumeration = enums::mail(model, &mail);
            let sending = mailer_items(model, &mail, &mailer);
            let receiving = mail_commands(model, &mail);
            let constant = mail_methods(model, names, &mail);
            (
                Some(quote!(#enumeration #sending #receiving)),
                quote!(type Mailer = #mailer; #constant),
            )
        }
    };
    let [commands, queries] = [Kind::Command, Kind::Query].map(|kind| routes(model, names, kind));
    let call = local("call");

    quote! {
        #declaration
        #methods
        #mail_items

        #[automatically_derived]
        #[allow(deprecated, unreachable_patterns, clippy::all, clippy::pedantic)]
        impl #private::shards::ShardedMethods for #state {
            type Client = #client<Self>;
            #mail_constants

            fn __client(client: #private::shards::ShardedClient<Self>) -> Self::Client {
                #client(client)
            }

            fn __shard_of_command(#call: &Self::Command) -> #private::core::option::Option<#private::u32> {
                match #call { #commands }
            }

            fn __shard_of_query(#call: &Self::Query) -> #private::core::option::Option<#private::u32> {
                match #call { #queries }
            }
        }
    }
}

/// The arms that return the shard of a command or a query.
fn routes(model: &Model, names: &Names, kind: Kind) -> TokenStream {
    let private = model.krate.private();
    let (question, _) = names.pair(kind);
    let arms = model.of_kind(kind).filter_map(|Method { cfgs, variant, routing, .. }| {
        let key = &routing.as_ref()?.key;
        let value = value(key);
        Some(quote! {
            #(#cfgs)*
            #question::#variant { #key: #value, .. } => #private::shards::route::<Self>(#value),
        })
    });
    quote!(#(#arms)* _ => #private::core::option::Option::None,)
}

/// Generic over the state, as the handle is, so that no impl names a type that may be private.
fn client_declaration(model: &Model, client: &Ident) -> TokenStream {
    let private = model.krate.private();
    let state = &model.block.self_ty;
    let doc = format!(
        "A client of all shards of [`{}`]: its commands and queries as methods.",
        model.name
    );
    let any = quote!(__M: #private::shards::ShardedStruct);

    quote! {
        #[doc = #doc]
        #[allow(dead_code, deprecated, private_bounds, private_interfaces, unreachable_pub, rustdoc::broken_intra_doc_links)]
        pub struct #client<__M: #private::shards::ShardedMethods = #state>(#private::shards::ShardedClient<__M>);

        #[automatically_derived]
        impl<#any> #private::core::ops::Deref for #client<__M> {
            type Target = #private::shards::ShardedClient<__M>;

            fn deref(&self) -> &Self::Target {
                &self.0
            }
        }

        #[automatically_derived]
        impl<#any> #private::core::clone::Clone for #client<__M> {
            fn clone(&self) -> Self {
                Self(#private::core::clone::Clone::clone(&self.0))
            }
        }

        #[automatically_derived]
        impl<#any> #private::groups::WithTimeout for #client<__M> {
            fn with_timeout(&self, __timeout: #private::core::time::Duration) -> Self {
                Self(#private::groups::WithTimeout::with_timeout(&self.0, __timeout))
            }
        }

        #[automatically_derived]
        impl<#any> #private::core::fmt::Debug for #client<__M> {
            fn fmt(&self, __f: &mut #private::core::fmt::Formatter<'_>) -> #private::core::fmt::Result {
                #private::core::fmt::Debug::fmt(&self.0, __f)
            }
        }
    }
}

fn client_methods(model: &Model, names: &Names, client: &Ident) -> TokenStream {
    let private = model.krate.private();
    let state = &model.block.self_ty;
    let public = model.methods.iter().filter(|method| !method.is_hidden());
    let (keyless, offered): (Vec<_>, Vec<_>) =
        public.partition(|method| method.kind == Kind::Command && method.routing.is_none());

    let methods = offered.iter().map(|method| client_method(model, names, method));
    let hints = hints::missing_methods(
        &format_ident!("Give_this_command_of_{}_a_key_or_call_it_on_one_shard", model.name),
        &quote!(#private::shards::ShardedClient<__T>),
        &quote!(#private::shards::ShardedMethods + #private::shards::Give_this_command_a_key_or_call_it_on_one_shard),
        keyless.iter().map(|method| &method.name),
    );

    let allowed = super::allowed_lints();
    quote! {
        #[automatically_derived]
        #allowed
        impl #client<#state> {
            #(#methods)*
        }

        #hints
    }
}

/// `from: Player, amount: u64,` and `from, amount,`.
fn parameters_and_fields(method: &Method) -> (TokenStream, TokenStream) {
    let arguments = &method.arguments;
    let parameters =
        arguments.iter().map(|Argument { cfgs, field, ty, .. }| quote!(#(#cfgs)* #field: #ty));
    let fields = arguments.iter().map(|Argument { cfgs, field, .. }| quote!(#(#cfgs)* #field));
    (quote!(#(#parameters,)*), quote!(#(#fields,)*))
}

/// Calls a function of the runtime with the key. The compiler reports a key of another type at the attribute.
fn with_key(model: &Model, function: &str, Routing { key, .. }: &Routing) -> TokenStream {
    let private = model.krate.private();
    let state = &model.block.self_ty;
    let function = format_ident!("{function}");
    quote_spanned!(key.span()=> #private::shards::#function::<#state, _>(&#key))
}

fn client_method(model: &Model, names: &Names, method: &Method) -> TokenStream {
    let private = model.krate.private();
    let state = &model.block.self_ty;
    let Method { cfgs, docs, lints, vis, name, variant, output, .. } = method;
    let (question, result) = names.pair(method.kind);
    let (parameters, fields) = parameters_and_fields(method);
    let value = local("value");

    let shard = method.routing.iter().map(|routing| with_key(model, "shard", routing));
    let (call, error, output) = match (method.kind, &method.routing) {
        (Kind::Command, _) => (quote!(command), quote!(CommandError), quote!(#output)),
        (Kind::Query, Some(_)) => (quote!(query), quote!(QueryError), quote!(#output)),
        (Kind::Query, None) => {
            (quote!(query_all), quote!(QueryError), quote!(#private::std::vec::Vec<#output>))
        }
    };

    quote! {
        #(#cfgs)*
        #(#docs)*
        #(#lints)*
        #vis fn #name(&self, #parameters) -> impl #private::core::future::Future<
            Output = #private::core::result::Result<#output, #private::groups::#error<#state>>,
        > + #private::core::marker::Send + #private::core::marker::Sync + 'static + use<> {
            #private::shards::#call(
                &self.0,
                #(#shard,)*
                #question::#variant { #fields },
                |#value| match #value {
                    #result::#variant(#value) => #private::core::option::Option::Some(#value),
                    _ => #private::core::option::Option::None,
                },
            )
        }
    }
}

/// The type to which the state's `Mail` dereferences, with a method that sends for each handler.
fn mailer_items(model: &Model, mail: &Ident, mailer: &Ident) -> TokenStream {
    let private = model.krate.private();
    let mailbox = quote!(#private::shards::Mailbox<#mail>);
    let doc = format!("Sends the mail of [`{}`].", model.name);

    let methods = model.handlers.iter().map(|handler| {
        let Method { cfgs, docs, lints, name, variant, .. } = handler;
        let (parameters, fields) = parameters_and_fields(handler);
        let receiver = handler.routing.iter().map(|routing| with_key(model, "receiver", routing));
        quote! {
            #(#cfgs)*
            #(#docs)*
            #(#lints)*
            pub(crate) fn #name(&mut self, #parameters) {
                self.0.send(#(#receiver,)* #mail::#variant { #fields });
            }
        }
    });

    quote! {
        #[doc = #doc]
        #[derive(#private::core::fmt::Debug)]
        #[allow(unreachable_pub, rustdoc::broken_intra_doc_links)]
        pub struct #mailer(#mailbox);

        #[automatically_derived]
        #[allow(dead_code, deprecated, private_interfaces, clippy::all, clippy::pedantic)]
        impl #mailer {
            #(#methods)*
        }

        #[automatically_derived]
        impl #private::shards::Mailer for #mailer {
            type Item = #mail;

            fn new(__mailbox: #mailbox) -> Self {
                Self(__mailbox)
            }

            fn mailbox(&self) -> &#mailbox {
                &self.0
            }

            fn mailbox_mut(&mut self) -> &mut #mailbox {
                &mut self.0
            }
        }
    }
}

/// The functions of the two generated commands, and in each handler's place one that explains itself.
fn mail_commands(model: &Model, mail: &Ident) -> TokenStream {
    let private = model.krate.private();
    let state = &model.block.self_ty;
    let [sender, items, context] = ["sender", "items", "context"].map(local);

    let refusals = model.handlers.iter().map(|handler| {
        let Method { cfgs, name, .. } = handler;
        let (parameters, _) = parameters_and_fields(handler);
        let context = handler.context.then(|| quote!(_: &#private::groups::ApplyContext));
        quote! {
            #(#cfgs)*
            fn #name(&mut self, #parameters #context)
            where
                for<'__lazy> Self: #private::shards::CalledByMail,
            {
            }
        }
    });

    quote! {
        #[automatically_derived]
        #[allow(dead_code, deprecated, unused_variables, clippy::all, clippy::pedantic)]
        impl #state {
            fn __deliver_mail(
                &mut self,
                #sender: #private::u32,
                #items: #private::shards::MailItems<#mail>,
                #context: &#private::groups::ApplyContext,
            ) {
                #private::shards::deliver(self, #sender, #items, #context);
            }

            fn __keep_up_mail(
                &mut self,
                #items: #private::shards::MailUpkeep,
                #context: &#private::groups::ApplyContext,
            ) {
                #private::shards::upkeep(self, #items, #context);
            }

            #(#refusals)*
        }
    }
}

fn mail_methods(model: &Model, names: &Names, mail: &Ident) -> TokenStream {
    let private = model.krate.private();
    let command = &names.command;
    let [state, item, sender, context] = ["state", "item", "sender", "context"].map(local);

    let arms = model.handlers.iter().map(|handler| {
        let Method { cfgs, name, variant, arguments, .. } = handler;
        let (fields, values): (Vec<_>, Vec<_>) = arguments
            .iter()
            .map(|Argument { cfgs, field, .. }| {
                let value = value(field);
                (quote!(#(#cfgs)* #field: #value), quote!(#(#cfgs)* #value))
            })
            .unzip();
        let function = hidden_name(name);
        let passed = handler.context.then_some(&context);
        quote!(#(#cfgs)* #mail::#variant { #(#fields,)* } => #state.#function(#(#values,)* #passed),)
    });

    quote! {
        #[allow(unused_variables)]
        const __MAIL: #private::core::option::Option<#private::shards::MailMethods<Self>> =
            #private::core::option::Option::Some(#private::shards::MailMethods {
                handle: |#state, #item, #context| match #item { #(#arms)* },
                deliver: |#sender, #item| #command::__DeliverMail { sender: #sender, items: #item },
                upkeep: |#item| #command::__KeepUpMail { upkeep: #item },
            });
    }
}
