//! What the strict crate declares, and a test's attribute in the same surroundings.
#![no_implicit_prelude]
#![deny(warnings, missing_docs, missing_debug_implementations, clippy::pedantic)]

use ::mosaik_ui_strict::{local, Tick, ID};

#[::m0saik::network_test(sim, crate = ::m0saik)]
async fn nodes_are_given(nodes: [::m0saik::Network; 2]) {
    nodes.heal();
    ::std::assert_eq!(nodes.len(), 2);
}

#[test]
fn names_agree() {
    ::std::assert_eq!(ID, ::m0saik::UniqueId::hash(b"id"));
    ::std::assert_eq!(Tick::INTENT, "mosaik-ui-strict::Tick");
    ::std::assert_eq!(local(), ::m0saik::unique_id!("local"));
}
