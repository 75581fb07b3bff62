//! The code that `#[data]` adds.

use super::parse::Input;
use crate::{
    crate_path::CratePath, errors::Errors, intent::Intent, serde_attrs::Derives,
    type_item::TypeItem,
};

pub(super) struct Model {
    pub(super) krate: CratePath,
    pub(super) item: TypeItem,
    pub(super) derives: Derives,
    /// There is no default, since a type without one may get its `Identity` elsewhere.
    pub(super) intent: Option<Intent>,
}

pub(super) fn model(input: Input, errors: &mut Errors) -> Model {
    for lifetime in input.item.input.generics.lifetimes() {
        errors.at(
            lifetime,
            "what travels between nodes cannot borrow: use owned types, for example `String` \
             instead of `&str`",
        );
    }

    let derives = if input.is_json {
        Derives::JSON
    } else {
        Derives::plan(&input.item.input, true, &input.krate, errors)
    };
    let intent =
        input.intent.map(|text| Intent::of(Some(&text), "intent", &input.item.input.ident, errors));
    Model { krate: input.krate, item: input.item, derives, intent }
}
