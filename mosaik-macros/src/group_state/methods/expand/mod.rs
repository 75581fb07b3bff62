//! Writes the methods out: the block as it was, the types that travel, the machine and the handle.

mod enums;
mod handle;
mod machine;
mod shards;

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{Generics, Ident, parse_quote};

use super::model::{Kind, Model};
use crate::{generics::travelling, group_state::hints};

pub(super) fn expand(model: &Model) -> TokenStream {
    let block = &model.block;
    let rest = model.sound.then(|| {
        let names = Names::of(&model.name);
        let enums = enums::expand(model, &names);
        let machine = machine::expand(model, &names);
        let handle = handle::expand(model, &names);
        let hints = hints(model);
        let shards = model.is_sharded().then(|| shards::expand(model, &names));
        hints::only_block(&model.name, &quote!(#hints #enums #machine #handle #shards))
    });

    // The order of a hash table differs between members. The block's own attributes follow, and so win.
    quote!(#[warn(clippy::iter_over_hash_type)] #block #rest)
}

/// The names of the generated items.
struct Names {
    command: Ident,
    query: Ident,
    reply: Ident,
    answer: Ident,
    handle: Ident,
}

impl Names {
    fn of(state: &Ident) -> Self {
        Self {
            command: format_ident!("{state}Command"),
            query: format_ident!("{state}Query"),
            reply: format_ident!("{state}Reply"),
            answer: format_ident!("{state}Answer"),
            handle: format_ident!("{state}Handle"),
        }
    }

    /// Returns the names of the request and the response type.
    fn pair(&self, kind: Kind) -> (&Ident, &Ident) {
        match kind {
            Kind::Command => (&self.command, &self.reply),
            Kind::Query => (&self.query, &self.answer),
        }
    }
}

fn hints(model: &Model) -> TokenStream {
    let private = model.krate.private();
    let state = &model.block.self_ty;
    let (impl_generics, _, bounds) = model.generics().split_for_impl();
    let of_client = hints::missing_methods(
        &format_ident!("Write_ClientOf_instead_of_Client_to_call_{}", model.name),
        &quote!(#private::groups::Client<__T>),
        &quote!(#private::groups::StateMachine + #private::groups::Write_ClientOf_instead_of_Client),
        model.methods.iter().map(|method| &method.name),
    );

    quote! {
        #[allow(deprecated)]
        impl #impl_generics #private::groups::Keep_one_group_state_impl_block_and_call_plain_impl_blocks_from_it
            for #state #bounds {}

        #of_client
    }
}

/// The parameters with all bounds that a state has, and for parameters that the other half is there:
/// without any, a bound would be reported wherever it is needed.
fn bounded(model: &Model) -> Generics {
    let private = model.krate.private();
    let mut generics = travelling(model.generics(), &private);
    for parameter in generics.type_params_mut() {
        parameter.bounds.push(parse_quote!(#private::core::marker::Sync));
        parameter.bounds.push(parse_quote!(#private::core::clone::Clone));
    }

    if generics.type_params().next().is_some() {
        let state = &model.block.self_ty;
        let bound = parse_quote!(#state: #private::groups::GroupStateStruct);
        generics.make_where_clause().predicates.push(bound);
    }
    generics
}

/// The lints of an item that repeats the user's methods.
fn allowed_lints() -> TokenStream {
    quote! {
        #[allow(
            dead_code,
            deprecated,
            missing_docs,
            private_bounds,
            private_interfaces,
            unreachable_patterns,
            unreachable_pub,
            rustdoc::broken_intra_doc_links,
            clippy::all,
            clippy::pedantic,
        )]
    }
}
