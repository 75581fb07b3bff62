//! Reads `#[stream(…)]` and its item.

use proc_macro2::{Span, TokenStream};
use syn::{Expr, LitStr, Type};

use super::channel::{ConsumerEnd, OnLag, ProducerEnd};
use crate::{
    crate_path::CratePath,
    errors::Errors,
    options::{Key, Options, Spec},
    type_item::TypeItem,
    values,
};

const REQUIRE: &str = "require = |peer| peer.tags().contains(&TRUSTED)";
const ON_LAG: &str = "on_lag = \"drop-oldest\"";
const REQUIRE_TICKET: &str = "require_ticket = StaffOnly";
const ZONE: &str = "zone = \"billing\"";
const ONLINE_WHEN: &str = "online_when = |c| c.minimum_of(2)";

/// The options that may also be given for one side alone.
const SIDE: &[Key] = &[
    Key::exprs("require", REQUIRE),
    Key::exprs("require_ticket", REQUIRE_TICKET),
    Key::expr("online_when", ONLINE_WHEN),
];

const SPEC: Spec = Spec {
    attribute: "mosaik::stream",
    intent: true,
    keys: &[
        Key::expr("buffer", "buffer = 1024"),
        Key::expr("on_lag", ON_LAG),
        Key::expr("retain", "retain = 20"),
        Key::expr("max_consumers", "max_consumers = 8"),
        Key::expr("include_local", "include_local = true"),
        Key::expr("backoff", "backoff = ConstantBuilder::default()"),
        Key::expr("online_when", ONLINE_WHEN),
        Key::exprs("require", REQUIRE),
        Key::exprs("require_ticket", REQUIRE_TICKET),
        Key::expr("zone", ZONE),
        Key::group("producer", SIDE, "producer(online_when = |c| c.minimum_of(2))"),
        Key::group("consumer", SIDE, "consumer(require = |peer| peer.tags().contains(&TRUSTED))"),
        Key::ty("datum", "datum = Price"),
        Key::expr("id", "id = PRICES"),
        Key::expr("only", "only = \"consumer\""),
        Key::expr("constructors", "constructors = false"),
        Key::expr("serde", "serde = false"),
        Key::CRATE,
    ],
};

pub(super) struct Input {
    pub(super) krate: CratePath,
    pub(super) intent: Option<LitStr>,
    pub(super) datum: Option<Datum>,
    pub(super) id: Option<Expr>,
    /// The name of the one side that is declared.
    pub(super) only: Option<&'static str>,
    pub(super) producer: ProducerEnd,
    pub(super) consumer: ConsumerEnd,
    pub(super) constructors: bool,
    pub(super) serde: bool,
    pub(super) item: TypeItem,
}

/// `datum = Type`, and its span.
pub(super) struct Datum {
    pub(super) ty: Type,
    pub(super) key: Span,
}

pub(super) fn parse(
    attribute: TokenStream,
    item: TokenStream,
    errors: &mut Errors,
) -> Option<Input> {
    let options = Options::read(attribute, &SPEC, errors);
    let item = TypeItem::read(item, SPEC.attribute, errors)?;
    let flag = |name, errors: &mut Errors| {
        options.expr(name).and_then(|expr| values::boolean(expr, name, errors)).unwrap_or(true)
    };

    let both = side(&options, errors);
    let of_producer = options.group("producer").map(|group| side(group, errors));
    let of_consumer = options.group("consumer").map(|group| side(group, errors));

    let count = |name, example, errors: &mut Errors| {
        let expr = options.expr(name)?;
        values::count(expr, name, example, errors).cloned()
    };
    let buffer = count("buffer", "buffer = 1024", errors);
    let on_lag = options.expr("on_lag").and_then(|expr| on_lag(expr, errors));
    let retain = count("retain", "retain = 20", errors);
    let max_consumers = count("max_consumers", "max_consumers = 8", errors);
    let zone = options.expr("zone").and_then(|expr| values::zone(expr, ZONE, errors)).cloned();

    // A side's `require` and `require_ticket` say what that side must satisfy, so the other side
    // checks it.
    let Side { require, require_ticket, online_when } =
        merge(&both, of_consumer.as_ref(), of_producer.as_ref());
    let producer = ProducerEnd {
        buffer,
        on_lag,
        retain,
        max_consumers,
        require,
        require_ticket,
        zone: zone.clone(),
        online_when,
    };

    let Side { require, require_ticket, online_when } =
        merge(&both, of_producer.as_ref(), of_consumer.as_ref());
    let includes_local = options.expr("include_local");
    let includes_local = includes_local
        .and_then(|expr| values::boolean(expr, "include_local", errors))
        .unwrap_or(false);
    let backoff = options.expr("backoff").cloned();
    let consumer =
        ConsumerEnd { includes_local, backoff, require, require_ticket, zone, online_when };

    for key in ["id", "only"].into_iter().filter_map(|name| options.key(name)) {
        if options.lacks("datum") {
            errors.at(key, format!("`{key}` is for a second name of a type: add `datum = Type`"));
        }
    }
    let only = options.only(["producer", "consumer"], errors);
    if let Some(only) = only {
        refuse_other_side(&options, only, errors);
    }

    Some(Input {
        krate: CratePath::new(options.crate_path()),
        intent: options.intent.clone(),
        datum: options.ty("datum").map(|ty| Datum {
            ty: ty.clone(),
            key: options.key("datum").map_or_else(Span::call_site, proc_macro2::Ident::span),
        }),
        id: options.id(errors),
        only,
        producer,
        consumer,
        constructors: flag("constructors", errors),
        serde: flag("serde", errors),
        item,
    })
}

/// Reports the options that only the side which is not declared would apply.
fn refuse_other_side(options: &Options, only: &str, errors: &mut Errors) {
    let (other, names): (_, &[_]) = match only {
        "producer" => ("consumer", &["include_local", "backoff"]),
        _ => ("producer", &["buffer", "on_lag", "retain", "max_consumers"]),
    };

    let mut keys: Vec<_> = names.iter().map(|name| options.key(name)).collect();
    if let Some(group) = options.group(other) {
        keys.push(group.key("online_when"));
    }
    // The other side checks these.
    if let Some(group) = options.group(only) {
        keys.extend([group.key("require"), group.key("require_ticket")]);
    }

    for key in keys.into_iter().flatten() {
        errors
            .at(key, format!("the {other} applies this `{key}`, and only the {only} is declared"));
    }
}

fn on_lag(expr: &Expr, errors: &mut Errors) -> Option<OnLag> {
    let text = values::text(expr, ON_LAG, errors)?;
    match text.value().as_str() {
        "block" => Some(OnLag::Block),
        "drop-oldest" => Some(OnLag::DropOldest),
        "disconnect" => Some(OnLag::Disconnect),
        _ => {
            errors.at(text, "`on_lag` is `\"block\"`, `\"drop-oldest\"` or `\"disconnect\"`");
            None
        }
    }
}

struct Side {
    require: Vec<Expr>,
    require_ticket: Vec<Expr>,
    online_when: Option<Expr>,
}

fn side(options: &Options, errors: &mut Errors) -> Side {
    let require = options
        .exprs("require")
        .filter_map(|expr| values::callable(expr, "require", REQUIRE, errors).cloned())
        .collect();
    let require_ticket = options
        .exprs("require_ticket")
        .filter_map(|expr| {
            values::validator(expr, "require_ticket", REQUIRE_TICKET, errors).cloned()
        })
        .collect();
    let online_when = options
        .expr("online_when")
        .and_then(|expr| values::callable(expr, "online_when", ONLINE_WHEN, errors).cloned());
    Side { require, require_ticket, online_when }
}

/// Merges the options of both sides, the requirements on the other side, and this side's own.
fn merge(both: &Side, required: Option<&Side>, own: Option<&Side>) -> Side {
    let all = |of: fn(&Side) -> &Vec<Expr>| {
        let required = required.into_iter().flat_map(of);
        of(both).iter().chain(required).cloned().collect()
    };
    let online_when = own.and_then(|side| side.online_when.as_ref()).or(both.online_when.as_ref());
    Side {
        require: all(|side| &side.require),
        require_ticket: all(|side| &side.require_ticket),
        online_when: online_when.cloned(),
    }
}
