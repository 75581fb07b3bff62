use insta::assert_snapshot;
use proc_macro2::TokenStream;
use quote::quote;

use super::collection;
use crate::testing::{messages, pretty};

fn declare(declaration: TokenStream) -> TokenStream {
    collection(quote!(::mosaik, #declaration))
}

#[test]
fn both_sides() {
    assert_snapshot!(pretty(declare(quote!(pub Scores = Map<String, u64>, "scores"))));
}

#[test]
fn one_side_with_everything() {
    assert_snapshot!(pretty(declare(quote! {
        /// Scores of one kind.
        pub reader Scores<T: Value, const N: usize> = Map<String, [T; N]>, ids::SCORES,
        require_ticket: StaffOnly,
        zone: "billing",
        require_ticket: member(A),
    })));
}

#[test]
fn the_published_forms_are_understood() {
    let forms = [
        quote!(pub Scores = Map<u8, u8>, "x"),
        quote!(/** doc */ #[allow(x)] pub(crate) writer Scores = mosaik::collections::Vec<Option<u8>>, ids::X),
        quote!(reader = Cell<u8>, "x"),
        quote!(pub writer reader = Once<u8>, unique_id!("x"),),
        quote!(X<'a, T> = Wrap<'a, T>, "x", require_ticket: S),
    ];
    for form in forms {
        let text = form.to_string();
        assert_eq!(messages(declare(form)), Vec::<String>::new(), "{text}");
    }
}

#[test]
fn mistakes() {
    let wrong = [
        quote!(X = Map<u8, u8>),
        quote!(X = Map<u8, u8>, 3),
        quote!(X = Map<u8, u8>, ""),
        quote!(X = Map<u8, u8>, "x", require: true),
        quote!(X = Map<u8, u8>, "x", require_ticket: "staff"),
        quote!(X, "x"),
    ];
    let told: Vec<_> = wrong.into_iter().map(|form| messages(declare(form)).join(" / ")).collect();
    assert_snapshot!(told.join("\n"));
}
