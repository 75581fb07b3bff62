//! The validated form of a group's state type: checks and naming.

use syn::Member;

use super::{
    super::options::Settings,
    outbox::{self, OutboxField},
    parse::Input,
    shards,
};
use crate::{
    crate_path::CratePath, errors::Errors, intent::Intent, serde_attrs::Derives,
    type_item::TypeItem,
};

/// The code to generate above and below the type.
pub(super) struct Model {
    pub(super) krate: CratePath,
    pub(super) item: TypeItem,
    pub(super) derives: Derives,
    pub(super) intent: Intent,
    pub(super) settings: Settings,
    pub(super) outboxes: Vec<OutboxField>,
    /// The field of the type `Mail`, in a type with shards.
    pub(super) mail: Option<Member>,
    /// False after a structural error, when the impls would only add noise.
    pub(super) sound: bool,
}

pub(super) fn model(mut input: Input, errors: &mut Errors) -> Model {
    let outboxes = outbox::take(&mut input.item, &input.settings, errors);

    let item = &input.item.input;
    for lifetime in item.generics.lifetimes() {
        errors.at(
            lifetime,
            "the state of a group cannot borrow: use owned types, for example `String` instead of \
             `&str`",
        );
    }

    let is_sharded = input.settings.sharding.is_some();
    let is_refused = is_sharded && !item.generics.params.is_empty();
    if is_refused {
        errors.at(
            &item.generics,
            "a type with `shards` cannot be generic: write one type for each service",
        );
    }

    Model {
        mail: if is_sharded { shards::mail_field(item, errors) } else { None },
        sound: item.generics.lifetimes().next().is_none() && !is_refused,
        derives: Derives::plan(item, input.settings.serde, &input.krate, errors),
        intent: Intent::of(input.intent.as_ref(), "intent", &item.ident, errors),
        krate: input.krate,
        item: input.item,
        settings: input.settings,
        outboxes,
    }
}
