//! Names of variants.

use quote::format_ident;
use syn::{Ident, ext::IdentExt};

/// The variant for something with this name: `open_account` becomes `OpenAccount`; with `prefix` in
/// front if that is no name.
pub(crate) fn variant(of: &Ident, prefix: &str) -> Ident {
    let name = of.unraw().to_string();
    let mut variant = String::with_capacity(name.len());
    for word in name.split('_') {
        let mut letters = word.chars();
        variant.extend(letters.next().into_iter().flat_map(char::to_uppercase));
        variant.push_str(letters.as_str());
    }

    match variant.chars().next() {
        Some(first) if !first.is_ascii_digit() && variant != "Self" => {
            Ident::new(&variant, of.span())
        }
        _ => format_ident!("{prefix}{variant}", span = of.span()),
    }
}
