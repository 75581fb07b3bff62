//! The validated form of a `#[stream]` item: checks and naming.

use syn::{Data, Fields};

use super::{
    channel::{Channel, ChannelId},
    parse::{Datum, Input},
};
use crate::{errors::Errors, intent::Intent, serde_attrs::Derives, type_item::TypeItem};

/// The code to generate above and below the item.
pub(super) struct Model {
    pub(super) item: TypeItem,
    pub(super) derives: Option<Derives>,
    pub(super) channel: Channel,
    /// False after a structural error, when the impls would only add noise.
    pub(super) sound: bool,
}

pub(super) fn model(input: Input, errors: &mut Errors) -> Model {
    let item = &input.item.input;
    let name = item.ident.clone();
    let sound = item.generics.lifetimes().next().is_none();
    for lifetime in item.generics.lifetimes() {
        errors.at(
            lifetime,
            "a stream type cannot borrow: use owned types, for example `String` instead of `&str`",
        );
    }

    let datum = input.datum.filter(|datum| is_bare(datum, &input.item, errors));
    let derives = datum.is_none().then(|| Derives::plan(item, input.serde, &input.krate, errors));
    let intent = Intent::of(input.intent.as_ref(), "intent", &name, errors);
    let id = match (&datum, input.id) {
        (None, _) => ChannelId::OfSelf(intent),
        (Some(_), None) => ChannelId::Named(intent),
        (Some(_), Some(expr)) => ChannelId::Expr(expr),
    };
    let only = input.only.filter(|_| datum.is_some());

    let channel = Channel {
        vis: item.vis.clone(),
        name,
        generics: item.generics.clone(),
        id,
        datum: datum.map(|datum| datum.ty),
        producer: (only != Some("consumer")).then_some(input.producer),
        consumer: (only != Some("producer")).then_some(input.consumer),
        constructors: input.constructors,
        krate: input.krate,
    };
    Model { item: input.item, derives, channel, sound }
}

/// A second name for a type is declared on a struct that holds nothing. A generic one must use its parameters.
fn is_bare(datum: &Datum, item: &TypeItem, errors: &mut Errors) -> bool {
    if let Data::Struct(data) = &item.input.data
        && (matches!(data.fields, Fields::Unit) || !item.input.generics.params.is_empty())
    {
        return true;
    }

    let name = &item.input.ident;
    errors.at_span(datum.key, format!("`datum` goes on a unit struct: `struct {name};`"));
    false
}
