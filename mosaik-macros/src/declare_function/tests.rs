use insta::assert_snapshot;
use proc_macro2::TokenStream;
use quote::quote;

use super::function;
use crate::testing::{messages, pretty};

fn declare(declaration: TokenStream) -> TokenStream {
    function(quote!(::mosaik, #declaration))
}

#[test]
fn a_function_with_everything() {
    assert_snapshot!(pretty(declare(quote! {
        /// Says it louder.
        pub Shout<T> = T -> Result<String, Fault>, "text.shout",
        caller require: |peer| peer.tags().contains(&A),
        handler require_ticket: StaffOnly,
        zone: "billing",
        require_ticket: member(A),
        online_when: |c| c.minimum_of(2),
        timeout: Duration::from_secs(5),
        max_concurrent: 8,
    })));
}

#[test]
fn the_published_forms_are_understood() {
    let forms = [
        quote!(pub Add = (u64, u64) -> u64,),
        quote!(/** doc */ pub(crate) handler Add = Vec<u8> -> m::Result<u8>, ids::ADD),
        quote!(caller = u8 -> u8),
        quote!(pub caller handler = u8 -> u8, make_id(1)),
    ];
    for form in forms {
        let text = form.to_string();
        assert_eq!(messages(declare(form)), Vec::<String>::new(), "{text}");
    }
}

#[test]
fn all_errors_of_a_declaration_are_reported_together() {
    let wrong = declare(quote! {
        X = u8 -> u8, 3,
        timeot: 1,
        handler online_when: |c| c,
        handler timeout: TIME,
        caller max_concurrent: 3,
        max_concurrent: 0,
        require: "x",
        require_ticket: "staff",
        timeout: A,
        timeout: B
    });
    assert_snapshot!(messages(wrong).join("\n"));
}
