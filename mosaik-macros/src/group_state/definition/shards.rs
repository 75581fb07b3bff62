//! The part of a type's expansion that `shards` adds.

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::{Data, DeriveInput, Member, Type, spanned::Spanned};

use super::{super::options::Sharding, model::Model, outbox::OutboxField};
use crate::errors::Errors;

/// Finds the field by the last part of its type's path. If that misses it, the expansion does not compile.
pub(super) fn mail_field(item: &DeriveInput, errors: &mut Errors) -> Option<Member> {
    let Data::Struct(data) = &item.data else { return None };
    let mut fields =
        data.fields.members().zip(&data.fields).filter(|(_, field)| is_mail(&field.ty));
    let (member, _) = fields.next()?;
    for (_, other) in fields {
        errors.at(&other.ty, "one `Mail` field carries all mail: remove this one");
    }
    Some(member)
}

pub(crate) fn is_mail(ty: &Type) -> bool {
    let Type::Path(ty) = ty else { return false };
    ty.path.segments.last().is_some_and(|last| last.ident == "Mail" && !last.arguments.is_none())
}

pub(super) fn expand(model: &Model, Sharding { shards, key, retain }: &Sharding) -> TokenStream {
    let private = model.krate.private();
    let name = &model.item.input.ident;
    let mail = model.mail.iter();
    let retain = retain.iter();
    let checks = checks(model, shards);
    let outboxes = outbox_methods(model);

    quote! {
        #[automatically_derived]
        #[allow(deprecated)]
        impl #private::shards::ShardedStruct for #name {
            const SHARDS: #private::u32 = #shards;
            type Key = #key;
            #(
                const __RETAIN: #private::core::option::Option<fn(&mut Self, &#private::shards::Split<Self>)> =
                    #private::core::option::Option::Some(#retain);
            )*

            #(
                fn __mail(&self) -> #private::core::option::Option<&#private::shards::Mail<Self>> {
                    #private::core::option::Option::Some(&self.#mail)
                }

                fn __mail_mut(&mut self) -> #private::core::option::Option<&mut #private::shards::Mail<Self>> {
                    #private::core::option::Option::Some(&mut self.#mail)
                }
            )*
        }

        #[automatically_derived]
        #[diagnostic::do_not_recommend]
        impl #private::shards::KeyOf<#name> for #key {}

        #checks
        #outboxes
    }
}

fn checks(model: &Model, shards: &syn::Expr) -> TokenStream {
    let private = model.krate.private();
    let name = &model.item.input.ident;
    let has_field = model.mail.is_some();
    let mismatch = match has_field {
        true => {
            "the `Mail` field needs a method with `#[mail(parameter)]`: add one, or remove the field"
        }
        false => "`#[mail]` needs a field that carries it: add `mail: mosaik::shards::Mail<Self>`",
    };

    let count = quote_spanned! {shards.span()=>
        const _: () = #private::core::assert!(
            #private::core::matches!(#shards, 1..=#private::shards::MAX_SHARDS),
            "`shards` is from 1 to 1024",
        );
    };
    let mail = quote_spanned! {name.span()=>
        const _: () = #private::core::assert!(
            <#name as #private::shards::ShardedMethods>::__MAIL.is_some() == #has_field,
            #mismatch,
        );
    };
    quote!(#count #mail)
}

/// Adds a method for each outbox to the client, which the other half defines.
fn outbox_methods(model: &Model) -> Option<TokenStream> {
    let private = model.krate.private();
    let DeriveInput { vis, ident: name, .. } = &model.item.input;
    let client = format_ident!("{name}Shards");

    let methods = model.outboxes.iter().enumerate().map(|(position, outbox)| {
        let OutboxField { ident, ty, docs, .. } = outbox;
        quote! {
            #(#docs)*
            #[must_use]
            #vis fn #ident(&self) -> #private::shards::ShardedOutbox<<#ty as #private::groups::OutboxType>::Item> {
                #private::shards::outbox::<#name, #ty>(self, #position)
            }
        }
    });
    (!model.outboxes.is_empty()).then(|| quote! {
        #[automatically_derived]
        #[allow(dead_code, deprecated, missing_docs, private_bounds, private_interfaces, unreachable_pub, clippy::all, clippy::pedantic)]
        impl #client<#name> {
            #(#methods)*
        }
    })
}
