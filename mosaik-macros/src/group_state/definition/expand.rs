//! Writes a group's state out: the type as it was, its name, and how to join.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::{Data, Field, Generics, Ident, Type, parse_quote, spanned::Spanned};

use super::{model::Model, outbox::OutboxField, shards};
use crate::{
    generics::{folded, travelling},
    group_state::hints,
};

pub(super) fn expand(model: &Model) -> TokenStream {
    let item = model.derives.apply(&model.item, &model.krate);
    let rest = model.sound.then(|| {
        let generics = bounded(model);
        let state = state_impl(model, &generics);
        let join = join(model, &generics);
        let outboxes = outbox_methods(model, &generics);
        let unmarked = unmarked_outboxes(model);
        let multiplicity = match &model.settings.sharding {
            Some(sharding) => shards::expand(model, sharding),
            None => single_group(model, &generics),
        };
        quote!(#state #multiplicity #join #outboxes #unmarked)
    });
    quote!(#item #rest)
}

/// Parameters travel in snapshots and in commands.
fn bounded(model: &Model) -> Generics {
    let private = model.krate.private();
    let mut generics = travelling(&model.item.input.generics, &private);
    for parameter in generics.type_params_mut() {
        parameter.bounds.push(parse_quote!(#private::core::marker::Sync));
        parameter.bounds.push(parse_quote!(#private::core::clone::Clone));
    }
    generics
}

/// Generates the impl that the other half, which sees only the methods, requires.
fn state_impl(model: &Model, generics: &Generics) -> TokenStream {
    let private = model.krate.private();
    let name = &model.item.input.ident;
    let (impl_generics, type_generics, bounds) = generics.split_for_impl();
    let text = model.intent.text_tokens(&model.krate);
    let id = model.intent.id_tokens(&model.krate);
    let id = folded(&model.item.input.generics, &private, id);

    let version = model.settings.version.as_ref().map_or_else(|| quote!(0), |n| quote!(#n));
    let rebuild = model.settings.rebuild.iter();
    let state = local("state");
    let zone = model.settings.zone.iter();
    let migrate = model.settings.migrate.iter();
    let lowest = model.settings.compatible_with.iter();
    let on_upgrade = model.settings.on_upgrade.iter();
    let [hook, builder] = ["hook", "builder"].map(local);
    let outboxes = outbox_fields(model);
    let (shards, key): (Vec<_>, Vec<_>) =
        model.settings.sharding.iter().map(|sharding| (&sharding.shards, &sharding.key)).unzip();

    quote! {
        #[automatically_derived]
        #[allow(deprecated)]
        impl #impl_generics #private::groups::GroupStateStruct for #name #type_generics #bounds {
            const INTENT: &'static #private::str = #text;
            #[allow(clippy::cast_lossless, clippy::cast_sign_loss)]
            const ID: #private::UniqueId = #id;
            const VERSION: #private::u32 = #version;
            #(const __COMPATIBLE_WITH: #private::core::option::Option<#private::u32> = {
                #private::core::assert!(#version > #lowest, "`compatible_with` must be below `version`");
                #private::core::option::Option::Some(#lowest)
            };)*
            #(const __ON_UPGRADE: #private::core::option::Option<fn(&mut Self)> = {
                let #hook: fn(&mut Self) = #on_upgrade;
                #private::core::option::Option::Some(#hook)
            };)*

            #outboxes

            fn __declare(#builder: #private::groups::GroupBuilder<'_>) -> #private::groups::GroupBuilder<'_> {
                Self::__mosaik_declare(#builder)
            }

            #(fn __shards() -> #private::core::option::Option<
                (#private::u32, #private::std::sync::Arc<#private::Schema>),
            > {
                #private::core::option::Option::Some((#shards, #private::checked_schema_of::<#key>()))
            })*

            #(fn __declared_zone() -> #private::core::option::Option<#private::ZoneRef> {
                #private::core::option::Option::Some(#private::core::convert::Into::into(#zone))
            })*

            #(fn __migration() -> #private::core::option::Option<#private::groups::Migration<Self>> {
                #private::groups::migration(#migrate)
            })*

            #(fn __rebuild(#state: &Self) -> #private::core::option::Option<
                #private::std::boxed::Box<dyn #private::core::any::Any>,
            > {
                #private::groups::restate(#state, #rebuild)
            })*

            fn snapshot(
                &self,
            ) -> #private::core::result::Result<#private::Bytes, #private::EncodeError> {
                #private::groups::encode_state(self)
            }

            fn restore(
                bytes: &[#private::u8],
            ) -> #private::core::result::Result<Self, #private::DecodeError> {
                #private::groups::decode_state(bytes)
            }

            fn __snapshot_into(
                &self,
                #state: &mut #private::groups::SnapshotWriter<'_>,
            ) -> #private::core::result::Result<(), #private::EncodeError> {
                #private::groups::SnapshotWriter::encode(#state, self)
            }

            fn __restore_from(
                #state: &mut #private::groups::SnapshotReader<'_>,
            ) -> #private::core::result::Result<Self, #private::DecodeError> {
                #private::groups::SnapshotReader::decode(#state)
            }

            fn digest(
                &self,
            ) -> #private::core::result::Result<#private::Digest, #private::EncodeError> {
                #private::groups::digest_state(self)
            }

            fn schema() -> #private::std::sync::Arc<#private::Schema> {
                #private::checked_schema_of::<Self>()
            }
        }
    }
}

fn single_group(model: &Model, generics: &Generics) -> TokenStream {
    let private = model.krate.private();
    let name = &model.item.input.ident;
    let (impl_generics, type_generics, bounds) = generics.split_for_impl();
    quote! {
        #[automatically_derived]
        #[allow(deprecated)]
        impl #impl_generics #private::groups::SingleGroup for #name #type_generics #bounds {}
    }
}

fn outbox_fields(model: &Model) -> Option<TokenStream> {
    if model.outboxes.is_empty() {
        return None;
    }

    let private = model.krate.private();
    let state = local("state");
    let fields = model.outboxes.iter().map(|OutboxField { ident, ty, names, keep, .. }| {
        // The compiler reports a field of another type here.
        let erase = quote_spanned!(ty.span()=> <#ty as #private::groups::OutboxType>);
        quote! {
            #private::groups::OutboxField {
                names: &[#(#names),*],
                keep: &[#(#private::groups::Keep::#keep),*],
                get: |#state| #erase::erase(&#state.#ident),
                get_mut: |#state| #erase::erase_mut(&mut #state.#ident),
            }
        }
    });
    Some(
        quote!(const __OUTBOXES: &'static [#private::groups::OutboxField<Self>] = &[#(#fields),*];),
    )
}

/// Refuses each `Outbox` without its attribute, and explains a call of its method.
fn unmarked_outboxes(model: &Model) -> Option<TokenStream> {
    let private = model.krate.private();
    let input = &model.item.input;
    let Data::Struct(data) = &input.data else { return None };
    let fields = Vec::from_iter(data.fields.iter().filter(|field| is_unmarked(model, field)));
    if fields.is_empty() {
        return None;
    }

    let methods = hints::missing_methods(
        &format_ident!("Put_the_attribute_outbox_on_this_field_of_{}", input.ident),
        &quote!(#private::groups::Group<__T>),
        &quote!(#private::groups::StateMachine + #private::groups::Put_the_attribute_outbox_on_this_field),
        fields.iter().filter_map(|field| field.ident.as_ref()),
    );

    // The inherent constant exists only for mosaik's type of that name.
    let checks = fields.iter().map(
        |Field { ty, .. }| quote_spanned!(ty.span()=> let _: () = <#ty>::__WITHOUT_ATTRIBUTE;),
    );
    let (generics, _, bounds) = input.generics.split_for_impl();

    Some(quote! {
        #methods

        #(#[allow(dead_code, unused_imports, clippy::all)]
        const _: () = {
            use #private::groups::OtherOutbox as _;
            fn check #generics () #bounds { #checks }
        };)*
    })
}

fn is_unmarked(model: &Model, field: &Field) -> bool {
    let Type::Path(ty) = &field.ty else { return false };
    ty.path.segments.last().is_some_and(|last| last.ident == "Outbox")
        && model.outboxes.iter().all(|outbox| Some(&outbox.ident) != field.ident.as_ref())
        && field.attrs.iter().all(|attr| !attr.path().is_ident("cfg"))
}

/// Adds a method for each outbox to the handle, which the other half defines.
fn outbox_methods(model: &Model, generics: &Generics) -> Option<TokenStream> {
    if model.outboxes.is_empty() {
        return None;
    }

    let private = model.krate.private();
    let input = &model.item.input;
    let name = &input.ident;
    let vis = &input.vis;
    let handle = format_ident!("{}Handle", input.ident);

    let (_, types, _) = generics.split_for_impl();
    let mut linked = generics.clone();
    linked.params.push(parse_quote!(__L: #private::groups::QueryLink<State = #name #types>));
    let (impl_generics, _, bounds) = linked.split_for_impl();

    let methods = model.outboxes.iter().enumerate().map(|(position, outbox)| {
        let OutboxField { ident, ty, docs, .. } = outbox;
        quote! {
            #(#docs)*
            #[must_use]
            #vis fn #ident(&self) -> #private::groups::OutboxHandle<<#ty as #private::groups::OutboxType>::Item> {
                #private::groups::outbox::<__L, #ty>(self, #position)
            }
        }
    });
    Some(quote! {
        #[automatically_derived]
        #[allow(dead_code, deprecated, missing_docs, private_bounds, private_interfaces, unreachable_pub, clippy::all, clippy::pedantic)]
        impl #impl_generics #handle<#name #types, __L> #bounds {
            #(#methods)*
        }
    })
}

/// The constructors. `for<'lazy>` keeps a bound that some states do not meet from being checked
/// before any call; the other one is checked, so that a missing half is reported in its place.
fn join(model: &Model, generics: &Generics) -> TokenStream {
    let private = model.krate.private();
    let vis = &model.item.input.vis;
    let name = &model.item.input.ident;
    let (impl_generics, type_generics, bounds) = generics.split_for_impl();
    let [network, key, initial, builder] = ["network", "key", "initial", "builder"].map(local);
    let settings = settings(model);
    let default_name = model.intent.default_name_call(&model.krate);
    let is_sharded = model.settings.sharding.is_some();
    let refusal = is_sharded.then(|| quote!(for<'__lazy> Self: #private::groups::SingleGroup,));

    quote! {
        #[automatically_derived]
        #[allow(dead_code, deprecated, private_interfaces, clippy::all, clippy::pedantic)]
        impl #impl_generics #name #type_generics #bounds {
            fn __mosaik_declare(#builder: #private::groups::GroupBuilder<'_>) -> #private::groups::GroupBuilder<'_> {
                #builder.__declared() #default_name #settings
            }

            /// Joins the group of this state, and begins with its default if there is none yet.
            ///
            /// Members are those nodes of the network that hold the same key. The member stops
            /// when its last handle is dropped; one in memory then leaves the group.
            #[must_use = "the group is left when its last handle is dropped"]
            #vis fn join(
                #network: &#private::Network,
                #key: impl #private::core::convert::Into<#private::groups::GroupKey>,
            ) -> <Self as #private::groups::GroupStateImplBlock>::Handle
            where
                Self: #private::groups::GroupStateImplBlock,
                for<'__lazy> Self: #private::core::default::Default,
                #refusal
            {
                Self::join_with(#network, #key, <Self as #private::core::default::Default>::default())
            }

            /// Joins the group of this state, and begins with `initial` if there is none yet.
            ///
            /// Members may give different values: the founder's counts, and a node that joins a group that
            /// exists takes over its state. `GroupEvent::StartReplaced` reports that the group
            /// began with another value than its own.
            #[must_use = "the group is left when its last handle is dropped"]
            #vis fn join_with(
                #network: &#private::Network,
                #key: impl #private::core::convert::Into<#private::groups::GroupKey>,
                #initial: Self,
            ) -> <Self as #private::groups::GroupStateImplBlock>::Handle
            where
                Self: #private::groups::GroupStateImplBlock,
                #refusal
            {
                <Self as #private::groups::GroupStateImplBlock>::open(
                    Self::__mosaik_declare(#network.groups().with_key(#key))
                        .with_state_machine(#initial)
                        .join(),
                )
            }
        }
    }
}

/// The calls on the builder.
fn settings(model: &Model) -> TokenStream {
    let private = model.krate.private();
    let settings = &model.settings;
    let quorum = settings.quorum.calls(&private);

    let storage = settings.storage.iter();
    let ready = settings.ready.iter();
    let upgrade = settings.upgrade.iter();
    let clients = &settings.clients;
    let require_cursor_ticket = &settings.require_cursor_ticket;
    let expected_founders = settings.expected_founders.iter();
    let max_voters = settings.max_voters.iter();
    let snapshot_every = settings.snapshot_every.iter();
    let consensus = settings.consensus.iter();
    let require_ticket = &settings.require_ticket;
    let family = settings.sharding.as_ref().map(|_| quote!(.__family()));

    quote! {
        #quorum
        #family
        #(.with_storage(#private::groups::Storage::#storage))*
        #(.with_max_voters(#max_voters))*
        #(.with_expected_founders(#expected_founders))*
        #(.with_consensus_config(#consensus))*
        #(.snapshot_every(#snapshot_every))*
        #(.require_ticket(#require_ticket))*
        #(.admit_clients(#clients))*
        #(.require_cursor_ticket(#require_cursor_ticket))*
        #(.with_upgrade(#private::groups::Upgrade::#upgrade))*
        #(.with_readiness(#ready))*
    }
}

/// A parameter that expressions of the user cannot see.
fn local(name: &str) -> Ident {
    Ident::new(name, Span::mixed_site())
}
