//! Resolves the conditions that the compiler leaves inside an item: a `cfg_attr` around one of mosaik's own
//! attributes, and a `cfg` on a parameter or a `Mail` field.
//!
//! A macro cannot know whether a condition holds. So it repeats the item, with its attribute, once for each
//! answer, and the compiler expands only one of the two.

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::{
    Attribute, DeriveInput, Field, FnArg, Ident, ItemImpl, Meta, Signature, Token, Visibility,
    parse::{ParseStream, Parser},
    parse_quote,
    punctuated::Punctuated,
    visit_mut::{self, VisitMut},
};

use crate::{crate_path::CratePath, group_state::definition::is_mail};

/// The attributes that mosaik's macros take off fields and methods.
const OWN: [&str; 5] = ["key", "mail", "outbox", "require_ticket", "timer"];

/// Returns both forms of an item for its first open condition. Without one, returns its expansion.
pub(crate) fn expand(
    name: &str,
    attribute: TokenStream,
    item: TokenStream,
    expand: fn(TokenStream, TokenStream) -> TokenStream,
) -> TokenStream {
    let (with, Some(condition)) = resolve(&item, true) else { return expand(attribute, item) };
    let (without, _) = resolve(&item, false);

    let krate = CratePath::new(crate_option(&attribute).as_ref());
    let (krate, name) = (krate.path(), Ident::new(name, Span::call_site()));
    quote! {
        #[cfg(#condition)] #[#krate::#name(#attribute)] #with
        #[cfg(not(#condition))] #[#krate::#name(#attribute)] #without
    }
}

fn crate_option(attribute: &TokenStream) -> Option<syn::Path> {
    let tokens = Vec::from_iter(attribute.clone());
    let mut options = tokens.split(is_comma);
    options.find_map(|option| match option {
        [TokenTree::Ident(key), TokenTree::Punct(is), path @ ..]
            if key == "crate" && is.as_char() == '=' =>
        {
            syn::parse2(path.iter().cloned().collect()).ok()
        }
        _ => None,
    })
}

/// Returns the item as it is if its first open condition `holds`, and that condition.
fn resolve(item: &TokenStream, holds: bool) -> (TokenStream, Option<TokenStream>) {
    let mut resolver = Resolver { holds, condition: None };
    let resolved = if let Ok(mut definition) = syn::parse2::<DeriveInput>(item.clone()) {
        resolver.visit_derive_input_mut(&mut definition);
        definition.into_token_stream()
    } else if let Ok(mut methods) = syn::parse2::<ItemImpl>(item.clone()) {
        resolver.visit_item_impl_mut(&mut methods);
        methods.into_token_stream()
    } else {
        (|input: ParseStream| resolver.function(input)).parse2(item.clone()).unwrap_or_default()
    };
    (resolved, resolver.condition)
}

/// Resolves the first open condition that it meets, at that one place.
struct Resolver {
    holds: bool,
    condition: Option<TokenStream>,
}

impl Resolver {
    /// Resolves a function, which may lack its body.
    fn function(&mut self, input: ParseStream) -> syn::Result<TokenStream> {
        let attrs = input.call(Attribute::parse_outer)?;
        let visibility: Visibility = input.parse()?;
        let mut signature: Signature = input.parse()?;
        let body: TokenStream = input.parse()?;

        for mut parameter in std::mem::take(&mut signature.inputs) {
            let stays = match &mut parameter {
                FnArg::Typed(typed) => self.keeps(&mut typed.attrs),
                FnArg::Receiver(_) => true,
            };
            signature.inputs.extend(stays.then_some(parameter));
        }
        Ok(quote!(#(#attrs)* #visibility #signature #body))
    }

    /// Takes a `cfg` off a parameter or a field. Returns false if that removes it.
    fn keeps(&mut self, attrs: &mut Vec<Attribute>) -> bool {
        let is_cfg =
            |attr: &Attribute| matches!(&attr.meta, Meta::List(list) if list.path.is_ident("cfg"));
        match attrs.iter().position(is_cfg) {
            Some(at) if self.condition.is_none() => {
                self.condition =
                    attrs.remove(at).meta.require_list().ok().map(|list| list.tokens.clone());
                self.holds
            }
            _ => true,
        }
    }

    fn keep_fields(&mut self, fields: &mut Punctuated<Field, Token![,]>) {
        for mut field in std::mem::take(fields) {
            if !is_mail(&field.ty) || self.keeps(&mut field.attrs) {
                fields.push(field);
            }
        }
    }

    /// Replaces a `cfg_attr` that has one of mosaik's attributes by its content, or by nothing.
    fn unwrap_own(&mut self, attrs: &mut Vec<Attribute>) {
        for attr in std::mem::take(attrs) {
            match conditional(&attr.meta) {
                Some((condition, inner))
                    if self.condition.is_none() && inner.iter().any(is_own) =>
                {
                    self.condition = Some(condition);
                    if self.holds {
                        attrs.extend(
                            inner.iter().map(|meta| -> Attribute { parse_quote!(#[#meta]) }),
                        );
                    }
                }
                _ => attrs.push(attr),
            }
        }
    }
}

impl VisitMut for Resolver {
    fn visit_fields_named_mut(&mut self, fields: &mut syn::FieldsNamed) {
        self.keep_fields(&mut fields.named);
        visit_mut::visit_fields_named_mut(self, fields);
    }

    fn visit_fields_unnamed_mut(&mut self, fields: &mut syn::FieldsUnnamed) {
        self.keep_fields(&mut fields.unnamed);
        visit_mut::visit_fields_unnamed_mut(self, fields);
    }

    fn visit_field_mut(&mut self, field: &mut Field) {
        self.unwrap_own(&mut field.attrs);
    }

    fn visit_impl_item_fn_mut(&mut self, method: &mut syn::ImplItemFn) {
        self.unwrap_own(&mut method.attrs);
    }
}

/// Returns the condition and the attributes of a `cfg_attr`.
fn conditional(meta: &Meta) -> Option<(TokenStream, Punctuated<Meta, Token![,]>)> {
    let list = meta.require_list().ok().filter(|list| list.path.is_ident("cfg_attr"))?;
    let mut tokens = list.tokens.clone().into_iter();
    let condition = tokens.by_ref().take_while(|token| !is_comma(token));
    Some((condition.collect(), Punctuated::parse_terminated.parse2(tokens.collect()).ok()?))
}

fn is_own(meta: &Meta) -> bool {
    match conditional(meta) {
        Some((_, inner)) => inner.iter().any(is_own),
        None => OWN.iter().any(|name| meta.path().is_ident(name)),
    }
}

fn is_comma(token: &TokenTree) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == ',')
}
