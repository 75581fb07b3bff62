//! `#[outbox(…)]` on a field of the state.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};
use syn::{
    Attribute, Data, DeriveInput, Expr, Field, Ident, Lit, Meta, Type, ext::IdentExt, parse_quote,
};

use super::super::options::{Quorum, Settings};
use crate::{
    errors::Errors,
    options::{Key, Options, Spec},
    serde_attrs::serde_metas,
    type_item::TypeItem,
    values::{self, literal},
};

const KEEP: &str = "keep = \"64 MiB\"";
const UNTIL_DONE: &str = "until_done = \"archive\"";
const KEYS: &[Key] = &[Key::exprs("keep", KEEP), Key::exprs("until_done", UNTIL_DONE)];

pub(super) struct OutboxField {
    pub(super) ident: Ident,
    pub(super) ty: Type,
    pub(super) docs: Vec<Attribute>,
    /// Its name for serde, and then its aliases.
    pub(super) names: Vec<String>,
    /// Variants of the runtime's `Keep`.
    pub(super) keep: Vec<TokenStream>,
}

/// Takes the attributes off the item. Each outbox gets a default, so that it can be added to a running group.
pub(super) fn take(
    item: &mut TypeItem,
    settings: &Settings,
    errors: &mut Errors,
) -> Vec<OutboxField> {
    // Read anew: the item has lost the groups around what came from `macro_rules!`.
    let Ok(mut input) = syn::parse2::<DeriveInput>(item.tokens.clone()) else { return Vec::new() };
    let renames_all = serde_metas(&input.attrs).any(|meta| meta.path().is_ident("rename_all"));
    let is_struct = matches!(input.data, Data::Struct(_));
    let fields: Vec<&mut Field> = match &mut input.data {
        Data::Struct(data) => data.fields.iter_mut().collect(),
        Data::Enum(data) => {
            data.variants.iter_mut().flat_map(|variant| &mut variant.fields).collect()
        }
        Data::Union(_) => Vec::new(),
    };

    let mut outboxes = Vec::new();
    let mut is_changed = false;
    for field in fields {
        let attrs: Vec<_> = field.attrs.extract_if(.., |attr| is_ours(attr, &field.ty)).collect();
        let Some(attr) = attrs.first() else { continue };
        is_changed = true;

        let ident = match &field.ident {
            Some(ident) if is_struct => ident.clone(),
            _ => {
                errors.at(attr, "`#[outbox]` goes on a named field of a struct");
                continue;
            }
        };
        if matches!(settings.quorum, Quorum::Elastic { .. }) {
            errors.at(
                attr,
                "an outbox needs a strict group, since a replay would renumber its items: write `quorum = 3`",
            );
        }
        if let Some(cfg) = field.attrs.iter().find(|attr| attr.path().is_ident("cfg")) {
            errors.at(cfg, "all members must have the outbox: remove the condition");
        }

        let renamed = serde_texts(field, "rename").next();
        if renames_all && renamed.is_none() {
            errors.at(attr, "with `rename_all`, name the outbox with `#[serde(rename = \"…\")]`");
        }
        let name = renamed.unwrap_or_else(|| ident.unraw().to_string());
        outboxes.push(OutboxField {
            names: [name].into_iter().chain(serde_texts(field, "alias")).collect(),
            keep: attrs.iter().flat_map(|attr| limits(attr, "outbox", errors)).collect(),
            docs: field.attrs.iter().filter(|attr| attr.path().is_ident("doc")).cloned().collect(),
            ty: field.ty.clone(),
            ident,
        });

        if settings.serde && !serde_metas(&field.attrs).any(|meta| meta.path().is_ident("default"))
        {
            // A plain `default` would make serde require `Default` of the items.
            field.attrs.push(parse_quote!(#[serde(default = "::core::default::Default::default")]));
        }
    }

    if is_changed && let Some(changed) = TypeItem::read(input.into_token_stream(), "outbox", errors)
    {
        *item = changed;
    }
    outboxes
}

/// Another derive may have an attribute of this name.
fn is_ours(attr: &Attribute, ty: &Type) -> bool {
    let mentions = |tokens: TokenStream, word| tokens.to_string().contains(word);
    attr.path().is_ident("outbox")
        && (mentions(ty.to_token_stream(), "Outbox")
            || ["keep", "until_done"].iter().any(|key| mentions(attr.to_token_stream(), key)))
}

fn serde_texts(field: &Field, key: &str) -> impl Iterator<Item = String> {
    serde_metas(&field.attrs).filter(move |meta| meta.path().is_ident(key)).filter_map(|meta| {
        match literal(&meta.require_name_value().ok()?.value)? {
            Lit::Str(text) => Some(text.value()),
            _ => None,
        }
    })
}

/// Reads the attribute of this name into variants of the runtime's `Keep`.
pub(crate) fn limits(
    attr: &Attribute,
    attribute: &'static str,
    errors: &mut Errors,
) -> Vec<TokenStream> {
    let tokens = match &attr.meta {
        Meta::Path(_) => TokenStream::new(),
        Meta::List(list) => list.tokens.clone(),
        Meta::NameValue(_) => {
            errors.at(attr, format!("write `#[{attribute}({KEEP})]`"));
            return Vec::new();
        }
    };

    if tokens.is_empty() {
        errors.at(
            attr,
            format!(
                "say how long its items stay: `#[{attribute}({UNTIL_DONE})]` keeps them for that subscriber, \
                 and `#[{attribute}({KEEP})]` drops the oldest, read or not"
            ),
        );
    }

    let spec = Spec { attribute, intent: false, keys: KEYS };
    let options = Options::read(tokens, &spec, errors);
    let mut limits = Vec::from_iter(options.exprs("keep").filter_map(|expr| limit(expr, errors)));

    // Not only a literal, so that a constant can name the subscriber everywhere.
    limits.extend(options.exprs("until_done").map(|name| quote!(UntilDone(#name))));
    limits
}

pub(crate) fn limit(expr: &Expr, errors: &mut Errors) -> Option<TokenStream> {
    let Some(Lit::Str(text)) = literal(expr) else {
        let count = values::count(expr, "keep", "keep = 100_000", errors)?;
        return Some(quote!(Items(#count)));
    };

    let text = text.value();
    let size = [("KiB", 10), ("MiB", 20), ("GiB", 30)].into_iter().find_map(|(unit, shift)| {
        text.strip_suffix(unit)?.trim_end().parse::<u64>().ok()?.checked_mul(1 << shift)
    });
    match (size, values::millis(&text)) {
        (Some(bytes @ 1..), _) => Some(quote!(Bytes(#bytes))),
        (_, Some(millis @ 1..)) => Some(quote!(Age(::core::time::Duration::from_millis(#millis)))),
        _ => {
            errors.at(
                expr,
                format!(
                    "`keep` is a size in `KiB`, `MiB` or `GiB`, an age, or a number of items: write `{KEEP}`, \
                     `keep = \"7d\"` or `keep = 100_000`"
                ),
            );
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attribute_must_say_how_long_items_stay() {
        let count_errors = |attr: Attribute| {
            let mut errors = Errors::default();
            limits(&attr, "outbox", &mut errors);
            errors.count()
        };
        assert_eq!(count_errors(parse_quote!(#[outbox])), 1);
        assert_eq!(count_errors(parse_quote!(#[outbox()])), 1);
        assert_eq!(count_errors(parse_quote!(#[outbox(keep = 5)])), 0);
        assert_eq!(count_errors(parse_quote!(#[outbox(until_done = "mailer")])), 0);
    }
}
