//! Writes a replicated struct out: the plain value, the two handles, what a transaction sees.

mod client;
mod command;

use proc_macro2::{Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::{Generics, Ident, ext::IdentExt, spanned::Spanned};

use super::model::{Field, Model};
use crate::{group_state::options::Quorum, lockable::lockable};

pub(super) fn expand(model: &Model) -> TokenStream {
    if !model.sound {
        return model.written.clone();
    }

    let state = state(model);
    let open = open(model);
    let writer = writer(model);
    let reader = reader(model);
    let tx = transaction(model);
    let command = command::expand(model);
    let client = client::expand(model);
    let lockable = lockable_impl(model);
    let checks = quorum_checks(model);
    let types = &model.checks;
    quote!(#types #state #open #writer #reader #tx #command #client #lockable #checks)
}

/// Refuses a strict kind in a struct that is not strict. One under another name is refused when it is opened.
fn quorum_checks(model: &Model) -> TokenStream {
    if !matches!(model.settings.quorum, Quorum::Elastic { .. }) {
        return TokenStream::new();
    }

    let private = model.krate.private();
    let mut checks = TokenStream::new();
    for Field { ty, .. } in &model.fields {
        let may_be_strict = ["Topic", "Locks"].iter().any(|name| ty.to_string().contains(name));
        if may_be_strict {
            checks.extend(quote_spanned! {ty.span()=>
                const _: () = #private::core::assert!(
                    !#private::collections::is_strict::<#ty>(),
                    "a topic and locks need a strict struct, since their writes cannot be replayed: write `quorum = 3`",
                );
            });
        }
    }
    checks
}

fn lockable_impl(model: &Model) -> TokenStream {
    let Model { krate, name, intent, .. } = model;
    let private = krate.private();
    let text = intent.text_tokens(krate);
    let id = intent.id_tokens(krate);
    let declaration = quote!(#private::lock::LockDeclaration::replicated::<Self>(#text, #id));
    lockable(krate, name, &Generics::default(), &declaration)
}

/// The plain value.
fn state(model: &Model) -> TokenStream {
    let Model { attributes, derives, vis, name, .. } = model;
    let private = model.krate.private();
    let fields = model.fields.iter().map(|Field { name, vis, docs, ty, .. }| {
        quote!(#(#docs)* #vis #name: #private::collections::StateOf<#ty>)
    });
    let derives = derives.iter().map(|derive| match derive == "Clone" {
        true => quote!(#private::core::clone::Clone),
        false => quote!(#private::core::default::Default),
    });

    quote! {
        #(#attributes)*
        #[derive(#(#derives),*)]
        #vis struct #name { #(#fields,)* }
    }
}

/// Generates the code that opens the struct.
fn open(model: &Model) -> TokenStream {
    let Model { vis, name, writer, reader, .. } = model;
    let private = model.krate.private();
    let [network, role, open, snapshot] = ["network", "role", "open", "snapshot"].map(local);
    let id = model.intent.id_tokens(&model.krate);
    let version = model.settings.version.as_ref().map_or_else(|| quote!(0), |n| quote!(#n));
    let config = config(model);

    let specs = model.fields.iter().map(|Field { name, ty, .. }| {
        let text = syn::ext::IdentExt::unraw(name).to_string();
        quote!(#private::collections::field::<#ty>(#text))
    });
    let writers = field_handles(model, &open, "writer");
    let readers = field_handles(model, &open, "reader");
    let states = (0_u32..).zip(&model.fields).map(|(number, field)| {
        let Field { name, ty, .. } = field;
        quote!(#name: #snapshot.state::<#ty>(#number))
    });
    let pushes = model.fields.iter().map(|Field { name, ty, .. }| {
        let state = quote!(#private::core::clone::Clone::clone(&self.#name));
        quote!(.push::<<#ty as #private::collections::Collection>::Kind>(#state))
    });
    let migrate = model.settings.migrate.iter();

    quote! {
        #[automatically_derived]
        #[allow(dead_code, deprecated, private_interfaces, clippy::all, clippy::pedantic)]
        impl #name {
            /// Opens the struct for reading and writing. All nodes of the network that open it share
            /// it; on one node all handles share one replica.
            #[must_use]
            #vis fn writer(#network: &#private::Network) -> #writer {
                let #open = Self::__mosaik_open(#network, #private::collections::StoreRole::Writer);
                #writer { #writers __mosaik: #open }
            }

            /// Opens the struct for reading only: this node never votes, and is online only while
            /// there are writers.
            #[must_use]
            #vis fn reader(#network: &#private::Network) -> #reader {
                let #open = Self::__mosaik_open(#network, #private::collections::StoreRole::Reader);
                #reader { #readers __mosaik: #open }
            }

            fn __mosaik_open(
                #network: &#private::Network,
                #role: #private::collections::StoreRole,
            ) -> #private::collections::Replicated {
                #private::collections::Replicated::open(
                    #network,
                    #id,
                    &<Self as #private::collections::ReplicatedStruct>::declaration(),
                    &#config,
                    #role,
                )
            }
        }

        #[automatically_derived]
        #[allow(deprecated, clippy::all, clippy::pedantic)]
        impl #private::collections::ReplicatedStruct for #name {
            fn declaration() -> #private::collections::StructDeclaration {
                #private::collections::StructDeclaration::new(#version, &[#(#specs),*])
                    #(.migrate::<_, Self>(#migrate))*
            }

            fn of(#snapshot: &#private::collections::Snapshot) -> Self {
                Self { #(#states,)* }
            }

            fn fields(&self) -> #private::collections::MigratedFields {
                <#private::collections::MigratedFields as #private::core::default::Default>::default()
                    #(#pushes)*
            }
        }
    }
}

/// The initializers of a handle's fields. `side` names the method of `open` that makes each.
fn field_handles(model: &Model, open: &Ident, side: &str) -> TokenStream {
    let side = Ident::new(side, Span::call_site());
    let fields = (0_u32..).zip(&model.fields).map(|(number, field)| {
        let Field { name, ty, .. } = field;
        quote!(#name: #open.#side::<#ty>(#number))
    });
    quote!(#(#fields,)*)
}

/// The calls on the configuration.
fn config(model: &Model) -> TokenStream {
    let private = model.krate.private();
    let settings = &model.settings;
    let quorum = settings.quorum.calls(&private);

    let expected_founders = settings.expected_founders.iter();
    let max_voters = settings.max_voters.iter();
    let snapshot_every = settings.snapshot_every.iter();
    let consensus = settings.consensus.iter();
    let require_ticket = &settings.require_ticket;
    let zone = settings.zone.iter();
    let storage = settings.storage.iter();
    let clients = &settings.clients;
    let require_cursor_ticket = &settings.require_cursor_ticket;
    let ready = settings.ready.iter();
    let upgrade = settings.upgrade.iter();
    let member_timeout = settings.member_timeout.iter();

    let name = model.intent.text_tokens(&model.krate);
    let default_name = model.intent.default_name_call(&model.krate);
    let keep = model.fields.iter().filter_map(|Field { name, ty, keep, .. }| {
        let name = name.unraw().to_string();
        let keep = keep.as_ref()?;
        Some(quote!(.__keep::<#ty>(#name, &[#(#private::groups::Keep::#keep),*])))
    });

    quote! {
        <#private::collections::CollectionConfig as #private::core::default::Default>::default()
            #quorum
            #(.with_storage(#private::groups::Storage::#storage))*
            #(.with_max_voters(#max_voters))*
            #(.with_expected_founders(#expected_founders))*
            #(.with_consensus_config(#consensus))*
            #(.snapshot_every(#snapshot_every))*
            #(.require_ticket(#require_ticket))*
            #(.admit_clients(#clients))*
            #(.require_cursor_ticket(#require_cursor_ticket))*
            #(.zone(#zone))*
            #(.with_member_timeout(#member_timeout))*
            #(#keep)*
            #(.with_readiness(#ready))*
            #(.with_upgrade(#private::groups::Upgrade::#upgrade))*
            .with_name(#name)
            #default_name
    }
}

/// Generates the methods that both handles have.
fn common(model: &Model, handle: &Ident, side: &str) -> TokenStream {
    let Model { vis, name, .. } = model;
    let private = model.krate.private();
    let side = Ident::new(side, Span::call_site());

    let accessors = model.fields.iter().map(|Field { name, vis, docs, ty, .. }| {
        quote! {
            #(#docs)*
            #[must_use]
            #vis fn #name(&self) -> &<#ty as #private::collections::Collection>::#side {
                &self.#name
            }
        }
    });

    let [look, f] = ["look", "f"].map(local);
    let of = quote!(<#name as #private::collections::ReplicatedStruct>::of);

    // They came later than fields of these names.
    let is_free = |name: &str| model.fields.iter().all(|field| field.name.unraw() != name);
    let events = is_free("events").then(|| {
        quote! {
            /// Subscribes to its events, such as the loss of too many writers.
            #[must_use]
            #vis fn events(&self) -> #private::collections::CollectionEvents {
                self.__mosaik.events()
            }
        }
    });
    let watch = is_free("watch").then(|| {
        quote! {
            /// Streams a closure's result over all fields at one version: now, and after each change of
            /// that result. The closure runs when the stream is polled.
            #vis fn watch<T>(
                &self,
                #look: impl #private::core::ops::Fn(&#name) -> T + #private::core::marker::Send + 'static,
            ) -> #private::groups::Watching<T>
            where
                T: #private::core::clone::Clone
                    + #private::core::cmp::PartialEq
                    + #private::core::marker::Send
                    + 'static,
            {
                self.__mosaik.watch(move |snapshot| #look(&#of(snapshot)))
            }
        }
    });

    quote! {
        #[automatically_derived]
        #[allow(dead_code, deprecated, private_interfaces, clippy::all, clippy::pedantic)]
        impl #handle {
            #(#accessors)*

            /// Reads all fields at one version. Two successive accessors may see different versions.
            #vis fn read<R>(&self, #look: impl #private::core::ops::FnOnce(&#name) -> R) -> R {
                #look(&#of(&self.__mosaik.snapshot()))
            }

            /// Returns the conditions that can be awaited, such as being online.
            #[must_use]
            #vis fn when(&self) -> &#private::collections::When {
                self.__mosaik.when()
            }

            #events

            #watch

            /// Returns the version of the local replica.
            #[must_use]
            #vis fn version(&self) -> #private::collections::Version {
                self.__mosaik.version()
            }

            /// Returns the id of the group that replicates it.
            #[must_use]
            #vis fn group_id(&self) -> &#private::Digest {
                self.__mosaik.group_id()
            }
        }

        #[automatically_derived]
        impl #private::core::fmt::Debug for #handle {
            fn fmt(&self, #f: &mut #private::core::fmt::Formatter<'_>) -> #private::core::fmt::Result {
                #private::core::fmt::Debug::fmt(&self.__mosaik, #f)
            }
        }
    }
}

fn handle(model: &Model, handle: &Ident, side: &str, doc: &str) -> TokenStream {
    let vis = &model.vis;
    let private = model.krate.private();
    let common = common(model, handle, side);
    let [open, timeout] = ["__open", "__timeout"].map(local);
    let timed_fields = field_handles(model, &open, &side.to_lowercase());
    let side = Ident::new(side, Span::call_site());
    let fields = model.fields.iter().map(
        |Field { name, ty, .. }| quote!(#name: <#ty as #private::collections::Collection>::#side),
    );

    quote! {
        #[doc = #doc]
        #[derive(#private::core::clone::Clone)]
        #[allow(dead_code)]
        #vis struct #handle {
            #(#fields,)*
            __mosaik: #private::collections::Replicated,
        }

        #common

        #[automatically_derived]
        #[allow(deprecated)]
        impl #private::groups::WithTimeout for #handle {
            fn with_timeout(&self, #timeout: #private::core::time::Duration) -> Self {
                let #open = self.__mosaik.with_timeout(#timeout);
                Self { #timed_fields __mosaik: #open }
            }
        }
    }
}

fn writer(model: &Model) -> TokenStream {
    let Model { vis, name, writer, tx, .. } = model;
    let execute = command::methods(model);
    let private = model.krate.private();
    let handle = handle(
        model,
        writer,
        "Writer",
        &format!("Reads and writes a replicated [`{name}`]. Clones share the replica."),
    );
    let [run, core] = ["run", "core"].map(local);

    quote! {
        #handle

        #[automatically_derived]
        #[allow(dead_code, deprecated, private_interfaces, clippy::all, clippy::pedantic)]
        impl #writer {
            #execute

            /// Changes several fields atomically.
            ///
            /// The closure sees a consistent state and its own writes. The values that it reads must
            /// be unchanged when the transaction is applied, in the order of all writes; otherwise
            /// the closure runs again on the newer state, up to 8 times. Transactions that read
            /// nothing never conflict. An `Abort` ends it without effect, once its reads are
            /// confirmed.
            ///
            /// Dropping the future does not cancel an attempt that is under way.
            ///
            /// # Errors
            /// `TxError::Aborted` with the message of the `Abort`, `TxError::Conflict` after 8 tries,
            /// `TxError::Timeout`, after which the same future can be awaited again; see there for the
            /// others.
            #vis fn transaction<R>(
                &self,
                #run: impl #private::core::ops::Fn(
                    &#tx<'_>,
                ) -> #private::core::result::Result<R, #private::collections::Abort>,
            ) -> #private::collections::Transaction<
                R,
                impl #private::core::ops::Fn(
                    &#private::collections::TxCore,
                ) -> #private::core::result::Result<R, #private::collections::Abort>,
            > {
                self.__mosaik.transaction(move |#core: &#private::collections::TxCore| {
                    #run(&#tx { __mosaik: #core })
                })
            }
        }
    }
}

fn reader(model: &Model) -> TokenStream {
    let doc = format!("Reads a replicated [`{}`]. Clones share the replica.", model.name);
    handle(model, &model.reader, "Reader", &doc)
}

fn transaction(model: &Model) -> TokenStream {
    let Model { vis, name, tx, .. } = model;
    let private = model.krate.private();
    let fields = (0_u32..).zip(&model.fields).map(|(number, field)| {
        let Field { name, vis, docs, ty, .. } = field;
        quote! {
            #(#docs)*
            #[must_use]
            #vis fn #name(&self) -> <#ty as #private::collections::Collection>::Tx<'_> {
                <#ty as #private::collections::Collection>::tx(self.__mosaik, #number)
            }
        }
    });

    let doc = format!("A transaction's view of a [`{name}`].");
    let [condition, message] = ["condition", "message"].map(local);

    quote! {
        #[doc = #doc]
        #[derive(#private::core::fmt::Debug)]
        #[allow(dead_code)]
        #vis struct #tx<'t> {
            __mosaik: &'t #private::collections::TxCore,
        }

        #[automatically_derived]
        #[allow(dead_code, deprecated, private_interfaces, clippy::all, clippy::pedantic)]
        impl #tx<'_> {
            #(#fields)*

            /// Ends the transaction with this message unless the condition holds.
            ///
            /// # Errors
            /// The message.
            #vis fn require(
                &self,
                #condition: #private::bool,
                #message: &#private::str,
            ) -> #private::core::result::Result<(), #private::collections::Abort> {
                self.__mosaik.require(#condition, #message)
            }
        }
    }
}

/// A name that expressions of the user cannot see.
fn local(name: &str) -> Ident {
    Ident::new(name, Span::mixed_site())
}
