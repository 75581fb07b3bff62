//! Attributes of methods and arguments: what goes where else.

use syn::{
    Attribute, Expr, FnArg, Ident, Lit, Meta, PatType, Signature, Token, parse_quote,
    punctuated::Punctuated,
};

use crate::{errors::Errors, serde_attrs::serde_metas, values::literal, variant::variant};

/// Documentation of arguments is not legal on a function; here it goes to the fields.
pub(super) fn take_argument_docs(sig: &mut Signature) -> Vec<Vec<Attribute>> {
    sig.inputs.iter_mut().map(take_docs).collect()
}

fn take_docs(input: &mut FnArg) -> Vec<Attribute> {
    let FnArg::Typed(PatType { attrs, .. }) = input else { return Vec::new() };
    let docs = named(attrs, &["doc"]);
    attrs.retain(|attr| !attr.path().is_ident("doc"));
    docs
}

/// Takes `#[serde(alias)]` off a method, and returns it for the method's variants.
pub(super) fn take_aliases(attrs: &mut Vec<Attribute>, errors: &mut Errors) -> Vec<Attribute> {
    let mut aliases = Vec::new();
    for meta in take_serde(attrs) {
        match alias(&meta).map(|name| variant(&name, "Method").to_string()) {
            Some(name) => aliases.push(parse_quote!(#[serde(alias = #name)])),
            None => errors.at(meta, "a method takes only `#[serde(alias = \"earlier_name\")]`"),
        }
    }
    aliases
}

fn alias(meta: &Meta) -> Option<Ident> {
    match literal(&meta.require_name_value().ok()?.value)? {
        Lit::Str(name) if meta.path().is_ident("alias") => name.parse().ok(),
        _ => None,
    }
}

/// Takes each `#[require_ticket(validator)]` off a method.
pub(super) fn take_validators(attrs: &mut Vec<Attribute>, errors: &mut Errors) -> Vec<Expr> {
    let mut validators = Vec::new();
    for attr in attrs.extract_if(.., |attr| attr.path().is_ident("require_ticket")) {
        match attr.parse_args() {
            Ok(validator) => validators.push(validator),
            Err(_) => errors.at(&attr, "name one validator: `#[require_ticket(staff())]`"),
        }
    }
    validators
}

/// Takes serde's attributes off each argument, and returns them for its field.
pub(super) fn take_argument_serde(sig: &mut Signature, errors: &mut Errors) -> Vec<Vec<Attribute>> {
    sig.inputs.iter_mut().map(|input| take_field_serde(input, errors)).collect()
}

fn take_field_serde(input: &mut FnArg, errors: &mut Errors) -> Vec<Attribute> {
    let FnArg::Typed(PatType { attrs, .. }) = input else { return Vec::new() };
    let is_known =
        |meta: &Meta| ["alias", "default", "with"].iter().any(|name| meta.path().is_ident(name));
    let (known, others): (Vec<_>, Vec<_>) = take_serde(attrs).into_iter().partition(is_known);
    for meta in others {
        errors.at(meta, "a parameter takes only serde's `alias`, `default` and `with`");
    }
    known.iter().map(|meta| parse_quote!(#[serde(#meta)])).collect()
}

fn take_serde(attrs: &mut Vec<Attribute>) -> Vec<Meta> {
    let taken: Vec<_> = attrs.extract_if(.., |attr| attr.path().is_ident("serde")).collect();
    serde_metas(&taken).collect()
}

pub(super) fn named(attrs: &[Attribute], names: &[&str]) -> Vec<Attribute> {
    let is_named = |attr: &&Attribute| names.iter().any(|name| attr.path().is_ident(name));
    attrs.iter().filter(is_named).cloned().collect()
}

/// The method's attributes for the compiler and for its callers apply to the handle's method too.
/// An expected lint need not fire there, though.
pub(super) fn lints(attrs: &[Attribute]) -> Vec<Attribute> {
    let mut lints = named(attrs, &["deprecated", "must_use", "allow", "expect"]);
    for attr in &mut lints {
        if let Meta::List(list) = &mut attr.meta
            && list.path.is_ident("expect")
        {
            list.path = parse_quote!(allow);
        }
    }
    lints
}

/// The conditions under which something is there: `cfg`, also inside of `cfg_attr`.
pub(super) fn cfgs(attrs: &[Attribute]) -> Vec<Attribute> {
    attrs
        .iter()
        .filter_map(|attr| {
            let meta = condition(&attr.meta)?;
            Some(parse_quote!(#[#meta]))
        })
        .collect()
}

fn condition(meta: &Meta) -> Option<Meta> {
    let Meta::List(list) = meta else { return None };
    if list.path.is_ident("cfg") {
        return Some(meta.clone());
    }
    if !list.path.is_ident("cfg_attr") {
        return None;
    }

    let parts = list.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated).ok()?;
    let when = parts.first()?;
    let rest = parts.iter().skip(1).filter_map(condition);
    let rest = rest.collect::<Vec<_>>();
    (!rest.is_empty()).then(|| parse_quote!(cfg_attr(#when, #(#rest),*)))
}
