//! Variants with `#[serde(skip)]` that stand before others.
//!
//! serde counts them when it writes the variants behind them, and not when it reads. Formats with names
//! do not mind; here the next variant would be read instead. So both sides are made to count them: they
//! are kept from being written, and refused when they are read.

use proc_macro2::TokenStream;
use quote::ToTokens;
use syn::{
    Attribute, Data, DeriveInput, LitStr, Meta, Token, Variant, parse_quote, punctuated::Punctuated,
};

use crate::{crate_path::CratePath, errors::Errors, serde_attrs::serde_metas, type_item::TypeItem};

/// Reports what [`count`] cannot do.
pub(crate) fn check(input: &DeriveInput, krate: &CratePath, errors: &mut Errors) {
    if !krate.is_dollar_crate() {
        return;
    }
    for at in uncounted(input) {
        let variant = &variants(input)[at];
        errors.at(
            variant,
            "a skipped variant before others takes a path that serde can read, and `$crate` is none: \
             move it behind all others, or name mosaik by a path that begins with `::`",
        );
    }
}

/// The item with attributes by which both sides count all variants; `None` if they do so already.
pub(crate) fn count(item: &TypeItem, krate: &CratePath) -> Option<TokenStream> {
    let uncounted = uncounted(&item.input);
    if uncounted.is_empty() {
        return None;
    }

    // Read anew: the item has lost the groups around what came from `macro_rules!`.
    let mut input = syn::parse2::<DeriveInput>(item.tokens.clone()).ok()?;
    let Data::Enum(data) = &mut input.data else { return None };

    for at in uncounted {
        let variant = &mut data.variants[at];
        let refuse = LitStr::new(&krate.skipped(), variant.ident.span());
        if is_skipped(&variant.attrs, &["skip"]) {
            // Nothing in there is serde's.
            for field in &mut variant.fields {
                field.attrs.retain(|attr| serde_metas(std::slice::from_ref(attr)).next().is_none());
            }
        }
        for attr in &mut variant.attrs {
            attr.meta = counted(&attr.meta, &refuse);
        }
    }
    Some(input.into_token_stream())
}

fn variants(input: &DeriveInput) -> Vec<&Variant> {
    if let Data::Enum(data) = &input.data { data.variants.iter().collect() } else { Vec::new() }
}

/// The variants that are not read and stand before one that is.
fn uncounted(input: &DeriveInput) -> Vec<usize> {
    const NOT_READ: &[&str] = &["skip", "skip_deserializing"];
    let variants = variants(input);
    // The condition of a `cfg_attr` may be false.
    let may_be_read = |variant: &&Variant| {
        let plain = variant.attrs.iter().filter(|attr| attr.path().is_ident("serde"));
        !is_skipped(&plain.cloned().collect::<Vec<_>>(), NOT_READ)
    };
    let last = variants.iter().rposition(may_be_read).unwrap_or(0);
    (0..last).filter(|at| is_skipped(&variants[*at].attrs, NOT_READ)).collect()
}

fn is_skipped(attrs: &[Attribute], names: &[&str]) -> bool {
    serde_metas(attrs).any(|meta| names.iter().any(|name| meta.path().is_ident(name)))
}

/// The attribute with what `skip` stands for, but for the counting.
fn counted(meta: &Meta, refuse: &LitStr) -> Meta {
    let Meta::List(list) = meta else { return meta.clone() };
    let is_serde = list.path.is_ident("serde");
    let is_cfg = list.path.is_ident("cfg_attr");
    if !is_serde && !is_cfg {
        return meta.clone();
    }
    let nested = list.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated);
    let Ok(nested) = nested else { return meta.clone() };

    let mut list = list.clone();
    let mut metas = Punctuated::<Meta, Token![,]>::new();
    for meta in nested {
        if !is_serde {
            metas.push(counted(&meta, refuse));
        } else if meta.path().is_ident("skip") {
            metas.push(parse_quote!(skip_serializing));
            metas.push(parse_quote!(deserialize_with = #refuse));
        } else if meta.path().is_ident("skip_deserializing") {
            metas.push(parse_quote!(deserialize_with = #refuse));
        } else {
            metas.push(meta);
        }
    }

    list.tokens = metas.into_token_stream();
    Meta::List(list)
}
