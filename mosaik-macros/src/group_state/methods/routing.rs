//! `#[key(…)]` and `#[mail(…)]` on a method.

use quote::format_ident;
use syn::{Attribute, Ident, Meta, ReturnType, ext::IdentExt};

use super::parse::Function;
use crate::errors::Errors;

/// The way in which a call finds its shard.
pub(super) struct Routing {
    /// The parameter that holds the key.
    pub(super) key: Ident,
    /// True for a handler of mail.
    pub(super) is_mail: bool,
}

/// Takes the attribute off a method. One that does not name exactly one word belongs to another macro, unless it
/// is bare.
pub(super) fn take(attrs: &mut Vec<Attribute>, errors: &mut Errors) -> Option<Routing> {
    let taken = Vec::from_iter(attrs.extract_if(.., |attr| is_ours(attr)));
    if let Some(second) = taken.get(1) {
        errors.at(second, "a method has one key, in `#[key]` or in `#[mail]`: remove this one");
    }

    let attr = taken.first()?;
    let is_mail = attr.path().is_ident("mail");
    let Ok(key) = attr.parse_args() else {
        let name = if is_mail { "mail" } else { "key" };
        errors.at(attr, format!("name the parameter that chooses the shard: `#[{name}(player)]`"));
        return None;
    };
    Some(Routing { key, is_mail })
}

fn is_ours(attr: &Attribute) -> bool {
    (attr.path().is_ident("key") || attr.path().is_ident("mail"))
        && (matches!(attr.meta, Meta::Path(_)) || attr.parse_args::<Ident>().is_ok())
}

/// Checks the signature of a `#[mail]`, apart from its parameters.
pub(super) fn check_handler(
    function: &Function,
    is_private: bool,
    is_mutable: bool,
    errors: &mut Errors,
) {
    if !is_private {
        errors.at(&function.vis, "only mail calls a handler: remove `pub`");
    }
    if !is_mutable {
        errors.at(&function.sig.ident, "a mail handler takes `&mut self`");
    }
    if let ReturnType::Type(_, ty) = &function.sig.output {
        errors.at(
            ty,
            "mail cannot be refused, and has no caller to return a value to: remove the return type, \
             and send another mail back",
        );
    }
}

/// Returns the name that a handler gets, so that a direct call does not find it.
pub(super) fn hidden_name(handler: &Ident) -> Ident {
    format_ident!("__mail_{}", handler.unraw())
}
