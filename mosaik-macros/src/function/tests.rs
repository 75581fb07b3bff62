use insta::assert_snapshot;
use quote::quote;

use super::function;
use crate::testing::{messages, pretty};

#[test]
fn a_function_with_every_option() {
    let item = quote! {
        /// Says it louder.
        pub async fn shout(text: String, times: u8, context: CallContext) -> Result<String, Fault> {
            louder(text, times)
        }
    };
    let attribute = quote!(
        "text.shout",
        timeout = "5s",
        concurrency = 32,
        idempotent = true,
        require = |peer| peer.tags().contains(&TRUSTED),
        prefer = Preference::Tag(EUROPE),
        require_ticket = StaffOnly,
        caller(require_ticket = Clerks, require = is_clerk),
        handler(require_ticket = Servers, require = is_server),
        zone = "billing",
    );
    assert_snapshot!(pretty(function(attribute, item)));
}

#[test]
fn a_declaration() {
    let item = quote!(
        async fn add(a: u64, b: u64) -> u64;
    );
    assert_snapshot!(pretty(function(quote!(), item)));
}

#[test]
fn a_function_that_yields() {
    let item = quote!(
        async fn tail(lines: u64) -> Result<impl Stream<Item = String> + use<>, Fault> {
            Ok(last(lines))
        }
    );
    assert_snapshot!(pretty(function(quote!("log.tail"), item)));
}

#[test]
fn errors_may_travel_as_text() {
    let item = quote!(
        async fn load(path: String) -> anyhow::Result<u64> {
            Ok(path.parse()?)
        }
    );
    assert_snapshot!(pretty(function(quote!("file.load", errors = "text"), item)));
    let item = quote!(
        async fn load(path: String) -> u64 {
            0
        }
    );
    let attribute = quote!(errors = "other", prefer = "nearest");
    assert_eq!(messages(function(attribute, item)).len(), 3);
}

#[test]
fn unsendable_signature_is_refused() {
    let item = quote!(
        fn first(text: &str, context: CallContext, all: impl Iterator) -> &str {
            text
        }
    );
    assert_eq!(messages(function(quote!("first"), item)).len(), 5);
}
