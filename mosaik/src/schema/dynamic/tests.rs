use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::DynamicValue;
use crate::schema::{
    DecodeError, Schema, encode, schema_of,
    shape::{Content, Field, Leaf, NamedType, Parts, Shape},
};

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Expression {
    Nil,
    Number(i64),
    Sum(Box<Expression>, Box<Expression>),
    Let { name: String, body: Option<Box<Expression>> },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Meters(u16);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Order {
    length: Meters,
    note: Option<String>,
    counts: BTreeMap<i32, (bool, char)>,
    price: f64,
    terms: Vec<Expression>,
}

fn json(text: &str) -> DynamicValue {
    serde_json::from_str(text).unwrap()
}

/// Returns the value as text, after checking that the text encodes to the same bytes.
fn shown<T: Serialize + DeserializeOwned + 'static>(value: &T) -> String {
    let (schema, bytes) = (schema_of::<T>(), encode(value).unwrap());
    let read = schema.decode(&bytes).unwrap();
    assert_eq!(schema.encode(&read).unwrap(), bytes);
    read.to_string()
}

fn expressions() -> impl Strategy<Value = Expression> {
    let leaf = prop_oneof![Just(Expression::Nil), any::<i64>().prop_map(Expression::Number)];
    leaf.prop_recursive(4, 16, 2, |inner| {
        let sum = (inner.clone(), inner.clone());
        let binding = (".*", prop::option::of(inner));
        prop_oneof![
            sum.prop_map(|(a, b)| Expression::Sum(a.into(), b.into())),
            binding.prop_map(|(name, body)| Expression::Let { name, body: body.map(Box::new) }),
        ]
    })
}

proptest! {
    #[test]
    fn a_value_reads_as_serde_json_writes_it(
        length: u16,
        note: Option<String>,
        counts: BTreeMap<i32, (bool, char)>,
        price in -1000..1000,
        terms in prop::collection::vec(expressions(), 0..3),
    ) {
        let price = f64::from(price) / 8.0;
        let order = Order { length: Meters(length), note, counts, price, terms };
        let expected = serde_json::to_string(&order).unwrap();
        prop_assert_eq!(json(&shown(&order)), json(&expected));
        let written = schema_of::<Order>().encode(&json(&expected)).unwrap();
        prop_assert_eq!(written, encode(&order).unwrap());
    }
}

#[test]
fn values_without_json_equivalent_have_a_text_form() {
    assert_eq!(shown(&Bytes::from_static(&[0, 0xab])), r#""00ab""#);
    assert_eq!(shown(&[0x1f_u8; 16]), format!("\"{}\"", "1f".repeat(16)));
    assert_eq!(shown(&[1_u8, 2, 3]), "[1,2,3]");
    assert_eq!(shown(&BTreeMap::from([((1_u8, 2_u8), 3_u8)])), "[[[1,2],3]]");
    assert_eq!(shown(&(f64::NEG_INFINITY, 0.1_f32, 1e300)), r#"["-inf",0.1,1e300]"#);
    assert_eq!(shown(&(u128::MAX, i128::MIN)), format!("[{},{}]", u128::MAX, i128::MIN));
    assert_eq!(shown(&"\u{1b}[2J\u{9b}".to_owned()), r#""\u001b[2J\u009b""#);
    let large = json(&format!("\"{}\"", u128::MAX));
    assert_eq!(schema_of::<u128>().encode(&large).unwrap(), encode(&u128::MAX).unwrap());
}

#[test]
fn a_value_that_does_not_fit_is_refused_with_its_path() {
    let refusal = |text: &str| schema_of::<Order>().encode(&json(text)).unwrap_err().to_string();
    let with = |rest: &str| refusal(&format!(r#"{{"length":1,"counts":{{}},"price":1,{rest}}}"#));
    assert_eq!(refusal(r#"{"length":65536}"#), "`value.length` must be u16");
    assert_eq!(refusal(r#"{"length":1.5}"#), "`value.length` must be u16");
    assert_eq!(refusal(r#"{"length":1}"#), "`value` lacks the field `counts`");
    assert_eq!(refusal(r#"{"length":1,"length":2}"#), "`value` has the field `length` twice");
    assert!(refusal(r#"{"size":1}"#).starts_with("`value` has no field `size`; its fields are"));
    assert_eq!(with(r#""terms":3"#), "`value.terms` must be Vec<Expression>");
    assert_eq!(with(r#""terms":[{"Sum":["Nil"]}]"#), "`value.terms.0.Sum` must be a list of 2");
    assert_eq!(
        with(r#""terms":["nil"]"#),
        "`value.terms.0` must be one of the variants Nil, Number, Sum, Let"
    );
    assert!(schema_of::<f32>().encode(&json("1e300")).is_err());
}

#[test]
fn a_crafted_schema_takes_neither_the_stack_nor_the_memory() {
    let of = |root, contents: Vec<Content>| {
        let named = |content| NamedType { name: "T".into(), content };
        Schema::new(Parts { root, types: contents.into_iter().map(named).collect() })
    };
    let unit = Shape::Leaf(Leaf::Unit);
    let endless = of(Shape::Named(0), vec![Content::Newtype(Shape::Named(0))]);
    assert_eq!(endless.decode(&[]), Err(DecodeError::TooDeep));
    assert!(endless.encode(&DynamicValue::Null).is_err());
    let empty = of(Shape::Array(u32::MAX, unit.clone().into()), Vec::new());
    assert_eq!(empty.decode(&[]), Err(DecodeError::TooLong));
    let doubling = (1..100).map(|next| Content::Tuple(vec![Shape::Named(next); 2]));
    let doubling = of(Shape::Named(0), doubling.chain([Content::Newtype(unit.clone())]).collect());
    assert_eq!(doubling.decode(&[]), Err(DecodeError::TooLong));
    let long = Content::Struct(vec![Field { name: "x".repeat(60_000), shape: unit }]);
    let wordy = of(Shape::Seq(Shape::Named(0).into()), vec![long]);
    assert_eq!(wordy.decode(&encode(&u64::MAX).unwrap()), Err(DecodeError::TooLong));
}

#[test]
fn a_schema_is_shown_as_rust() {
    assert_eq!(schema_of::<Vec<(Order, [u8; 4])>>().to_string(), "Vec<(Order, [u8; 4])>");
    let text = format!("{:#}", schema_of::<Order>());
    let mut lines: Vec<_> = text.lines().collect();
    lines.sort_unstable();
    let expected = [
        "Order",
        "enum Expression { Nil, Number(i64), Sum(Expression, Expression), Let { name: String, \
         body: Option<Expression> } }",
        "struct Meters(u16)",
        "struct Order { length: Meters, note: Option<String>, counts: Map<i32, (bool, char)>, \
         price: f64, terms: Vec<Expression> }",
    ];
    assert_eq!(lines, expected);
}

#[test]
fn addresses_and_variants_with_aliases_have_their_json_forms_at_any_position() {
    use std::net::{Ipv4Addr, Ipv6Addr};

    #[derive(Serialize, Deserialize)]
    enum Route {
        #[serde(alias = "Direct")]
        Local,
        Via([Ipv4Addr; 3], [u8; 4], Option<Ipv6Addr>, BTreeMap<Ipv4Addr, u8>),
    }

    let host = Ipv4Addr::new(192, 0, 2, 1);
    let routes = vec![
        Route::Local,
        Route::Via([host; 3], [1; 4], Some(Ipv6Addr::LOCALHOST), [(host, 1)].into()),
    ];
    let own = crate::schema::checked_schema_of::<Vec<Route>>();
    let schema: Schema = crate::schema::decode(&own.to_send().unwrap()).unwrap();
    assert_eq!(schema.fingerprint(), schema_of::<Vec<Route>>().fingerprint());
    assert_eq!(schema_of::<Ipv4Addr>().fingerprint(), schema_of::<[u8; 4]>().fingerprint());
    let (text, bytes) = (serde_json::to_string(&routes).unwrap(), encode(&routes).unwrap());
    assert_eq!(schema.decode(&bytes).unwrap().to_string(), text);
    assert_eq!(schema.encode(&json(&text)).unwrap(), bytes);
}

#[test]
fn number_beyond_a_floats_range_is_refused_also_as_text() {
    let fits = |text: &str| {
        crate::schema::schema_of::<f32>().encode(&DynamicValue::Text(text.into())).is_ok()
    };
    assert_eq!(["1e30", "inf", "1e50"].map(fits), [true, true, false]);
}
