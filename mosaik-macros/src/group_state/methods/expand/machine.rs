//! The state machine: every member calls the methods by it.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote};
use syn::{Ident, ext::IdentExt};

use super::{
    super::{
        model::{Argument, Kind, Method, Model},
        timer::TimerDue,
    },
    Names, bounded,
};

pub(super) fn expand(model: &Model, names: &Names) -> TokenStream {
    let private = model.krate.private();
    let Names { command, query, reply, answer, .. } = names;
    let generics = bounded(model);
    let (impl_generics, _, bounds) = generics.split_for_impl();
    let (_, types, _) = model.generics().split_for_impl();
    let state = &model.block.self_ty;

    let [asked, context] = ["asked", "context"].map(local);
    let apply = calls(model, names, Kind::Command, &asked, &context);
    let apply = match model.handlers.is_empty() {
        true => apply,
        false => with_mail_time(model, &apply, &context),
    };
    let answers = calls(model, names, Kind::Query, &asked, &context);
    let methods = model.of_kind(Kind::Command).map(|Method { cfgs, name, .. }| {
        let name = name.unraw().to_string();
        quote!(#(#cfgs)* #name)
    });
    let other_half = quote!(<Self as #private::groups::GroupStateStruct>);
    let (deadlines, timers) = timers(model, names).unzip();
    let validators = validators(model);

    quote! {
        #deadlines

        #[automatically_derived]
        #[allow(deprecated, unreachable_code, unused_variables, clippy::all, clippy::pedantic)]
        impl #impl_generics #private::groups::StateMachine for #state #bounds {
            type Command = #command #types;
            type Response = #reply #types;
            type Query = #query #types;
            type QueryResult = #answer #types;

            fn signature(&self) -> #private::UniqueId {
                #other_half::ID
            }

            fn version(&self) -> #private::u32 {
                #other_half::VERSION
            }

            fn apply(
                &mut self,
                #asked: Self::Command,
                #context: &#private::groups::ApplyContext,
            ) -> Self::Response {
                #apply
            }

            fn query(&self, #asked: Self::Query) -> Self::QueryResult {
                #answers
            }

            fn snapshot(
                &self,
            ) -> #private::core::result::Result<#private::Bytes, #private::EncodeError> {
                #other_half::snapshot(self)
            }

            fn restore(
                bytes: &[#private::u8],
            ) -> #private::core::result::Result<Self, #private::DecodeError> {
                #other_half::restore(bytes)
            }

            fn snapshot_into(
                &self,
                #asked: &mut #private::groups::SnapshotWriter<'_>,
            ) -> #private::core::result::Result<(), #private::EncodeError> {
                #other_half::__snapshot_into(self, #asked)
            }

            fn restore_from(
                #asked: &mut #private::groups::SnapshotReader<'_>,
            ) -> #private::core::result::Result<Self, #private::DecodeError> {
                #other_half::__restore_from(#asked)
            }

            fn digest(
                &self,
            ) -> #private::core::result::Result<#private::Digest, #private::EncodeError> {
                #other_half::digest(self)
            }

            fn rebuild(
                #asked: &Self,
            ) -> #private::core::option::Option<#private::std::vec::Vec<Self::Command>> {
                #private::groups::rebuild(#other_half::__rebuild(#asked))
            }

            fn __methods() -> &'static [&'static #private::str] {
                &[#(#methods),*]
            }

            fn __name() -> #private::core::option::Option<&'static #private::str> {
                #private::core::option::Option::Some(
                    <Self as #private::groups::GroupStateStruct>::INTENT,
                )
            }

            fn __zone() -> #private::core::option::Option<#private::ZoneRef> {
                <Self as #private::groups::GroupStateStruct>::__declared_zone()
            }

            fn __options() -> #private::core::option::Option<
                #private::std::boxed::Box<dyn #private::core::any::Any>,
            > {
                #private::groups::options(#other_half::__declare)
            }

            fn migration() -> #private::core::option::Option<#private::groups::Migration<Self>> {
                <Self as #private::groups::GroupStateStruct>::__migration()
            }

            fn __compatible_with() -> #private::core::option::Option<#private::u32> {
                <Self as #private::groups::GroupStateStruct>::__COMPATIBLE_WITH
            }

            fn __on_upgrade() -> #private::core::option::Option<fn(&mut Self)> {
                <Self as #private::groups::GroupStateStruct>::__ON_UPGRADE
            }

            #timers

            #validators

            fn __outboxes() -> &'static [#private::groups::OutboxField<Self>] {
                #other_half::__OUTBOXES
            }

            fn __state_schema() -> #private::core::option::Option<
                #private::std::sync::Arc<#private::Schema>,
            > {
                #private::core::option::Option::Some(#other_half::schema())
            }
        }
    }
}

fn with_mail_time(model: &Model, apply: &TokenStream, context: &Ident) -> TokenStream {
    let private = model.krate.private();
    let response = local("response");
    quote! {
        #private::shards::set_time(self, #private::core::option::Option::Some(#context));
        let #response = #apply;
        #private::shards::set_time(self, #private::core::option::Option::None);
        #response
    }
}

/// Returns the functions that evaluate the timers' deadlines, and the list of the timers.
fn timers(model: &Model, names: &Names) -> Option<(TokenStream, TokenStream)> {
    let private = model.krate.private();
    let state = &model.block.self_ty;
    let command = &names.command;

    let mut deadlines = Vec::new();
    let mut timers = Vec::new();
    for Method { cfgs, name, variant, timer, .. } in &model.methods {
        let due = match timer {
            None => continue,
            Some((TimerDue::At(at), this)) => {
                let deadline = deadline(name);
                deadlines.push(quote! {
                    #(#cfgs)*
                    fn #deadline(&#this) -> #private::core::option::Option<
                        #private::groups::Timestamp,
                    > {
                        #at
                    }
                });
                quote!(At(Self::#deadline))
            }
            Some((TimerDue::Every(period), _)) => {
                let millis = u64::try_from(period.as_millis()).unwrap_or(u64::MAX);
                quote!(Every(#private::core::time::Duration::from_millis(#millis)))
            }
        };

        let name = name.unraw().to_string();
        timers.push(quote! {
            #(#cfgs)*
            #private::groups::Timer {
                name: #name,
                command: #command::#variant {},
                due: #private::groups::TimerDue::#due,
            }
        });
    }
    if timers.is_empty() {
        return None;
    }

    let (impl_generics, _, bounds) = model.generics().split_for_impl();
    let functions = quote!(impl #impl_generics #state #bounds { #(#deadlines)* });
    let list = quote! {
        fn __timers() -> #private::std::vec::Vec<#private::groups::Timer<Self>> {
            #private::std::vec::Vec::from([#(#timers),*])
        }
    };
    Some((functions, list))
}

fn validators(model: &Model) -> Option<TokenStream> {
    if model.methods.iter().all(|method| method.validators.is_empty()) {
        return None;
    }

    let private = model.krate.private();
    let list = quote!(#private::std::vec::Vec);
    let each = model.of_kind(Kind::Command).map(|Method { cfgs, validators, .. }| {
        quote!(#(#cfgs)* #list::from([#(#private::groups::method_validator(#validators)),*]))
    });
    Some(quote! {
        fn __method_validators() -> #list<#list<#private::groups::MethodValidator>> {
            #list::from([#(#each),*])
        }
    })
}

fn deadline(timer: &Ident) -> Ident {
    format_ident!("__mosaik_deadline_of_{}", timer.unraw())
}

/// `match asked { LedgerCommand::Deposit { amount: amount_ } => LedgerReply::Deposit(…), … }`
fn calls(model: &Model, names: &Names, kind: Kind, asked: &Ident, context: &Ident) -> TokenStream {
    let (question, _) = names.pair(kind);
    let arms = model.of_kind(kind).map(|method| arm(model, names, method, context));
    let any_types = model.generics().type_params().next().is_some();
    let unused = any_types.then(|| quote!(#question::__Unused(_, never) => match never {},));
    quote! {
        match #asked {
            #(#arms)*
            #unused
        }
    }
}

/// The arm of [`calls`] that runs one method.
fn arm(model: &Model, names: &Names, method: &Method, context: &Ident) -> TokenStream {
    let private = model.krate.private();
    let Method { cfgs, name, variant, arguments, .. } = method;
    let (question, result) = names.pair(method.kind);

    let fields = arguments.iter().map(|Argument { cfgs, field, .. }| {
        let value = value(field);
        quote!(#(#cfgs)* #field: #value)
    });
    let values = arguments.iter().map(|Argument { cfgs, field, .. }| {
        let value = value(field);
        quote!(#(#cfgs)* #value)
    });

    let passed = method.context.then_some(context);
    let call = quote!(self.#name(#(#values,)* #passed));
    let call = match &method.timer {
        None => call,
        Some((TimerDue::At(_), _)) => {
            let deadline = deadline(name);
            quote!(if #private::groups::is_due(#context, || self.#deadline()) { #call })
        }
        Some((TimerDue::Every(_), _)) => {
            quote!(if #private::groups::is_timer(#context) { #call })
        }
    };

    quote! {
        #(#cfgs)*
        #question::#variant { #(#fields,)* } => {
            #result::#variant(#call)
        }
    }
}

/// The variable that holds an argument, under a name that nothing of the user's can be.
pub(super) fn value(field: &Ident) -> Ident {
    local(&format_ident!("{}_", field.unraw()).to_string())
}

pub(super) fn local(name: &str) -> Ident {
    Ident::new(name, Span::mixed_site())
}
