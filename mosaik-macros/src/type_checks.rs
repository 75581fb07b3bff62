//! Checks each of the user's types once, however often an expansion names it.
//!
//! The expansion names the type through a constant that compiles only if the type has its traits. The
//! compiler reports that constant, and nothing that depends on it. A recursive type would be a cycle here,
//! which is why structs and enums have a [`Mirror`](crate::mirror::Mirror) instead.

use proc_macro2::{TokenStream, TokenTree};
use quote::{ToTokens, format_ident, quote};
use syn::Ident;

use crate::crate_path::CratePath;

/// The words of types that need no check.
const STANDARD: &str = "bool char f32 f64 i8 i16 i32 i64 i128 isize u8 u16 u32 u64 u128 usize String Option \
    Vec VecDeque Box BTreeMap BTreeSet HashMap HashSet Duration Outbox";

pub(crate) fn may_lack_serde(ty: &impl ToTokens) -> bool {
    mentions(ty.to_token_stream(), &|word| {
        !STANDARD.split_whitespace().any(|standard| standard == word)
    })
}

/// Returns true if a word or a literal in the tokens is the one.
pub(crate) fn mentions(tokens: TokenStream, is_it: &dyn Fn(&str) -> bool) -> bool {
    tokens.into_iter().any(|token| match token {
        TokenTree::Group(group) => mentions(group.stream(), is_it),
        TokenTree::Punct(_) => false,
        word => is_it(&word.to_string()),
    })
}

/// The constants of one item. Its tokens declare them.
pub(crate) struct TypeChecks {
    owner: Ident,
    module: TokenStream,
    checks: Vec<TokenStream>,
}

impl TypeChecks {
    pub(crate) fn new(owner: &Ident, krate: &CratePath) -> Self {
        let private = krate.private();
        Self { owner: owner.clone(), module: quote!(#private::checks), checks: Vec::new() }
    }

    /// Returns another name for the type. `check` is a function of the runtime's `private::checks`.
    pub(crate) fn checked(&mut self, check: &str, ty: &impl ToTokens) -> TokenStream {
        if !may_lack_serde(ty) {
            return ty.to_token_stream();
        }

        let check = format_ident!("{check}");
        let call = quote!(#check::<#ty>());
        let known = self.checks.iter().position(|earlier| earlier.to_string() == call.to_string());
        let name = self.name(known.unwrap_or(self.checks.len()));
        if known.is_none() {
            self.checks.push(call);
        }

        let module = &self.module;
        quote!(#module::Checked<#ty, #name>)
    }

    fn name(&self, number: usize) -> Ident {
        format_ident!("__MOSAIK_{}_{number}", self.owner, span = proc_macro2::Span::call_site())
    }
}

impl ToTokens for TypeChecks {
    fn to_tokens(&self, tokens: &mut TokenStream) {
        let module = &self.module;
        let checks = &self.checks;
        let names = (0..checks.len()).map(|number| self.name(number));
        tokens.extend(quote! {#(
            #[allow(dead_code, deprecated)]
            const #names: ::core::primitive::bool = #module::#checks;
        )*});
    }
}
