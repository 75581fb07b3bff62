//! Derives serde's traits on a hidden copy of a type, and forwards the type's own impls to that.
//!
//! The impls can then choose JSON. And all requirements on the fields meet in one place, so that a type
//! without serde is one error, where serde's derives give four for each field.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote, quote_spanned};
use syn::{
    Attribute, Data, DeriveInput, Field, Meta, Path, Token, Type, parse_quote,
    punctuated::Punctuated, visit_mut::VisitMut,
};

use crate::{
    crate_path::CratePath,
    serde_attrs::serde_metas,
    type_checks::{may_lack_serde, mentions},
    type_item::NameSelf,
};

/// Serde's attributes that leave a field to the impls of its type.
const PLAIN: [&str; 8] = [
    "alias",
    "crate",
    "default",
    "deny_unknown_fields",
    "other",
    "rename",
    "rename_all",
    "rename_all_fields",
];

pub(crate) enum Mirror {
    Data,
    Json,
    /// Also implements `Clone`, by this expression of `__value`, so that its lack is the same error.
    Message(TokenStream),
}

/// Returns true if a type has a field to check, and nothing that a copy would change.
pub(crate) fn is_needed(item: &DeriveInput) -> bool {
    let changes = |word: &str| word == "packed" || word.contains("Self");
    item.generics.params.is_empty()
        && is_plain(&item.attrs)
        && !mentions(item.to_token_stream(), &changes)
        && checked_types(item).iter().any(may_lack_serde)
}

fn is_plain(attrs: &[Attribute]) -> bool {
    serde_metas(attrs).all(|meta| PLAIN.iter().any(|name| meta.path().is_ident(name)))
        && !attrs.iter().any(|attr| attr.path().is_ident("cfg") || attr.path().is_ident("cfg_attr"))
}

fn checked_types(item: &DeriveInput) -> Vec<&Type> {
    let fields: Vec<&Field> = match &item.data {
        Data::Struct(data) => data.fields.iter().collect(),
        Data::Enum(data) => data
            .variants
            .iter()
            .filter(|variant| is_plain(&variant.attrs))
            .flat_map(|variant| &variant.fields)
            .collect(),
        Data::Union(_) => Vec::new(),
    };

    // A bound with a lifetime can be ambiguous, and serde cannot parse `$crate`.
    let is_unsupported = |word: &str| word == "static" || word == "$crate";
    fields
        .into_iter()
        .filter(|field| is_plain(&field.attrs))
        .map(|field| &field.ty)
        .filter(|ty| !mentions(ty.to_token_stream(), &is_unsupported))
        .collect()
}

impl Mirror {
    /// Returns the item, which has no derives of serde, with its impls.
    pub(crate) fn expand(&self, item: &DeriveInput, krate: &CratePath) -> TokenStream {
        let private = krate.private();
        let serde = krate.serde();
        let name = &item.ident;

        let has = |key: &str| serde_metas(&item.attrs).any(|meta| meta.path().is_ident(key));
        let set_crate = (!has("crate")).then(|| quote!(#[serde(crate = #serde)]));
        let text = name.to_string();
        let rename = (!has("rename")).then(|| text.trim_start_matches("r#")).into_iter();
        let copy = self.copy(item, krate);
        let impls = self.impls(item, krate);

        // Any other `allow` could conflict with the user's `forbid`.
        let lints = item.attrs.iter().filter_map(|attr| allowed(&attr.meta));
        let mut lints = Vec::from_iter(lints.map(|lint| quote!(#[#lint])));
        if mentions(item.to_token_stream(), &|word| word == "deprecated") {
            lints.push(quote!(#[allow(deprecated)]));
        }
        let mark = matches!(self, Self::Json).then(|| quote!(#[__mosaik_json]));

        quote! {
            #[derive(#private::__SerdeAttributes)]
            #set_crate
            #mark
            #item

            #(#lints)*
            const _: () = {
                #[doc(hidden)]
                #[derive(#private::serde::Serialize, #private::serde::Deserialize)]
                #[serde(remote = #text #(, rename = #rename)*)]
                #set_crate
                #copy

                #impls
            };
        }
    }

    /// `for<'__lazy>` defers the check of each bound to the one use of the copy.
    fn bounds(&self, item: &DeriveInput, krate: &CratePath) -> Vec<syn::WherePredicate> {
        let private = krate.private();
        let required = match self {
            Self::Data => quote!(Data),
            Self::Message(_) => quote!(Message),
            Self::Json => return Vec::new(),
        };
        checked_types(item)
            .iter()
            .map(|ty| parse_quote!(for<'__lazy> #ty: #private::mirror::#required))
            .collect()
    }

    fn copy(&self, item: &DeriveInput, krate: &CratePath) -> DeriveInput {
        let name = &item.ident;
        let (_, types, _) = item.generics.split_for_impl();
        let mut copy = DeriveInput { ident: parse_quote!(__MosaikMirror), ..item.clone() };
        NameSelf(&parse_quote!(#name #types)).visit_derive_input_mut(&mut copy);
        SerdeOnly.visit_derive_input_mut(&mut copy);
        // With the macro's span, lints on public types pass over the copy.
        if let syn::Visibility::Public(token) = &mut copy.vis {
            *token = Default::default();
        }

        let bounds = self.bounds(item, krate);
        if !bounds.is_empty() {
            // Not on the copy itself, whose every mention would repeat the error.
            let text = quote!(#(#bounds),*).to_string();
            copy.attrs.push(parse_quote!(#[serde(bound = #text)]));
        }
        copy
    }

    fn impls(&self, item: &DeriveInput, krate: &CratePath) -> TokenStream {
        let private = krate.private();
        let name = &item.ident;
        let serde = quote!(#private::serde);
        let core = quote!(#private::core);
        let mirror = quote!(#private::mirror);

        let mut generics = item.generics.clone();
        for parameter in generics.type_params_mut() {
            parameter.bounds.push(parse_quote!(#mirror::Data));
        }
        let (parameters, types, bounds) = generics.split_for_impl();

        let mut checked = generics.clone();
        checked.make_where_clause().predicates.extend(self.bounds(item, krate));
        let checked = checked.where_clause;

        let mut with_input = generics.clone();
        with_input.params.insert(0, parse_quote!('__de));
        let (with_input, ..) = with_input.split_for_impl();

        let (write, read) = match self {
            Self::Json => (quote!(serialize_json), quote!(deserialize_json)),
            _ => (quote!(serialize), quote!(deserialize)),
        };
        let clone = if let Self::Message(clone) = self { vec![clone] } else { Vec::new() };
        let clone_impl = (!clone.is_empty()).then(|| {
            quote! {
                #[automatically_derived]
                impl #core::clone::Clone for #name {
                    fn clone(&self) -> Self {
                        #mirror::clone(self)
                    }
                }
            }
        });
        let checked_copy = quote_spanned!(name.span()=> __MosaikMirror);

        quote! {
            impl #parameters #mirror::Mirror<#name #types> for __MosaikMirror #types #checked {
                fn write<__S: #serde::Serializer>(__value: &#name #types, __out: __S) -> #core::result::Result<__S::Ok, __S::Error> {
                    Self::serialize(__value, __out)
                }

                fn read<'__de, __D: #serde::Deserializer<'__de>>(__input: __D) -> #core::result::Result<#name #types, __D::Error> {
                    Self::deserialize(__input)
                }

                #(fn copy(__value: &#name) -> #core::option::Option<#name> {
                    #core::option::Option::Some(#clone)
                })*
            }

            impl #parameters #mirror::Mirrored for #name #types #bounds {
                type __Mirror = #checked_copy #types;
            }

            #[automatically_derived]
            impl #parameters #serde::Serialize for #name #types #bounds {
                #[inline]
                fn serialize<__S: #serde::Serializer>(&self, __out: __S) -> #core::result::Result<__S::Ok, __S::Error> {
                    #mirror::#write(self, __out)
                }
            }

            #[automatically_derived]
            impl #with_input #serde::Deserialize<'__de> for #name #types #bounds {
                #[inline]
                fn deserialize<__D: #serde::Deserializer<'__de>>(__input: __D) -> #core::result::Result<Self, __D::Error> {
                    #mirror::#read(__input)
                }
            }

            #clone_impl
        }
    }
}

/// Removes all that neither serde's derives nor lints read.
struct SerdeOnly;

impl VisitMut for SerdeOnly {
    fn visit_attributes_mut(&mut self, attrs: &mut Vec<Attribute>) {
        attrs.retain_mut(|attr| {
            let Some(meta) = for_serde(&attr.meta) else { return false };
            attr.meta = meta;
            true
        });
    }

    fn visit_variant_mut(&mut self, variant: &mut syn::Variant) {
        variant.discriminant = None;
        syn::visit_mut::visit_variant_mut(self, variant);
    }
}

fn allowed(meta: &Meta) -> Option<Meta> {
    let syn::MetaList { path, tokens, .. } = meta.require_list().ok()?;
    (path.is_ident("allow") || path.is_ident("expect")).then(|| parse_quote!(allow(#tokens)))
}

fn for_serde(meta: &Meta) -> Option<Meta> {
    let list = meta.require_list().ok()?;
    if list.path.is_ident("serde") || list.path.is_ident("cfg") {
        return Some(meta.clone());
    }
    if !list.path.is_ident("cfg_attr") {
        return allowed(meta);
    }

    let parts = list.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated).ok()?;
    let when = parts.first()?;
    let kept = Vec::from_iter(parts.iter().skip(1).filter_map(for_serde));
    (!kept.is_empty()).then(|| parse_quote!(cfg_attr(#when, #(#kept),*)))
}

/// Takes serde's derives off an item. Returns uses of their paths, which keep their imports in use.
pub(crate) fn take_derives(item: &mut DeriveInput) -> TokenStream {
    let mut taken = Vec::new();
    for attr in item.attrs.iter_mut().filter(|attr| attr.path().is_ident("derive")) {
        let Ok(paths) = attr.parse_args_with(Punctuated::<Path, Token![,]>::parse_terminated)
        else {
            continue;
        };
        let (serde, others): (Vec<_>, Vec<_>) = paths.into_iter().partition(is_serde_derive);
        *attr = parse_quote!(#[derive(#(#others),*)]);
        taken.extend(serde);
    }
    quote!(#(const _: () = { #[allow(unused_imports)] use #taken as _; };)*)
}

fn is_serde_derive(path: &Path) -> bool {
    let last = path.segments.last();
    last.is_some_and(|last| last.ident == "Serialize" || last.ident == "Deserialize")
}
