use insta::assert_snapshot;
use quote::quote;

use super::replicated;
use crate::testing::{messages, pretty};

#[test]
fn collections_and_a_plain_field() {
    let item = quote! {
        /// The world of the game.
        #[derive(Debug)]
        pub struct World {
            /// Who is there.
            pub players: Map<u64, Player>,
            pub events: Vec<Event>,
            banned: mosaik::collections::Set<u64>,
            pub motd: String,
            pub log: std::vec::Vec<u8>,
        }
    };
    assert_snapshot!(pretty(replicated(quote!("game.world"), item)));
}

#[test]
fn every_option() {
    let attribute = quote! {
        "game.world",
        quorum = 3,
        storage = "memory",
        max_voters = 7,
        snapshot_every = 100,
        require_ticket = Players,
        zone = "billing",
        require_ticket = Staff,
        consensus = ConsensusConfig::fast(),
        member_timeout = Duration::from_secs(30),
        version = 2,
        crate = ::m0saik
    };
    let item = quote! {
        #[derive(Clone, Default)]
        struct World {
            motd: Cell<String>,
        }
    };
    assert_snapshot!(pretty(replicated(attribute, item)));
}

#[test]
fn mistakes_are_reported_together() {
    let item = quote! {
        struct World<T> {
            transaction: Map<u64, T>,
            #[cfg(test)]
            only_here: Cell<u64>,
            #[serde(skip)]
            hidden: Cell<u64>,
        }
    };
    let told = messages(replicated(quote!(quorum = 2, storage = "file", size = 3), item));
    assert_snapshot!(told.join("\n"));
}

#[test]
fn only_structs_with_named_fields() {
    for item in [
        quote!(
            struct World(u64);
        ),
        quote!(
            struct World;
        ),
        quote!(
            struct World {}
        ),
        quote!(
            enum World {
                A,
            }
        ),
        quote!(
            fn world() {}
        ),
    ] {
        let told = messages(replicated(quote!(), item.clone()));
        assert_eq!(told.len(), 1, "{item}: {told:?}");
    }
}
