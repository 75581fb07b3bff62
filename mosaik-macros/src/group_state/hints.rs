//! Items whose only purpose is the compiler's message for a common mistake.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote};
use syn::Ident;

/// Declares methods that `receiver` lacks. No `__T` meets `bound`, so they hide no other method, and the
/// compiler reports a call with the name of that trait. In another module it shows the `name`.
pub(super) fn missing_methods<'a>(
    name: &Ident,
    receiver: &TokenStream,
    bound: &TokenStream,
    methods: impl Iterator<Item = &'a Ident>,
) -> TokenStream {
    // With the macro's span, lints pass over them.
    let methods = methods.cloned().map(|mut method| {
        method.set_span(Span::call_site());
        method
    });
    let methods = std::collections::BTreeSet::from_iter(methods);

    quote! {
        #[doc(hidden)]
        #[allow(dead_code, non_camel_case_types, unreachable_pub, clippy::all, clippy::pedantic)]
        pub(crate) trait #name {
            #(fn #methods(&self) {})*
        }

        impl<__T: #bound> #name for #receiver {}
    }
}

/// Makes a second block of methods one error, whose name explains it. `generated` is then expanded only
/// for the first.
pub(super) fn only_block(state: &Ident, generated: &TokenStream) -> TokenStream {
    let name = format_ident!(
        "{state}_has_two_group_state_impl_blocks__keep_one_and_call_plain_impl_blocks_from_it"
    );

    let site = proc_macro::is_available().then(proc_macro::Span::call_site);
    // The name of a macro must not meet that of an outer scope, so this is only for the top of a file.
    let Some((site, text)) = site.zip(site.and_then(file_if_at_top_level)) else {
        return quote! {
            #[doc(hidden)]
            #[allow(dead_code, missing_debug_implementations, non_camel_case_types, unreachable_pub, clippy::all, clippy::pedantic)]
            pub struct #name;

            #generated
        };
    };

    // A hash of its path would differ between checkouts.
    let file = &blake3::hash(text.as_bytes()).to_hex()[..8];
    let name = format_ident!("{name}__{file}");
    let block = format_ident!("__mosaik_{file}_{}", site.line());
    quote! {
        macro_rules! #block {
            (#block $($generated:tt)*) => { $($generated)* };
            ($($second:tt)*) => {};
        }
        use #block as #name;
        #name! { #block #generated }
    }
}

/// A macro does not learn its scope, so this goes by the indentation, if the file has one throughout.
fn file_if_at_top_level(site: proc_macro::Span) -> Option<String> {
    if site.column() != 1 {
        return None;
    }
    let text = std::fs::read_to_string(site.local_file()?).ok()?;

    let lines = || text.lines().filter(|line| !line.is_empty());
    let opens = |line: &str| {
        line.matches('{').count() > line.matches('}').count() && !line.starts_with("//")
    };
    let is_indented = lines()
        .zip(lines().skip(1))
        .all(|(line, next)| !opens(line) || next.starts_with([' ', '\t', '}']));
    is_indented.then_some(text)
}
