//! The guide's table of types.

use alloy_primitives::{Address, B256, Bloom, FixedBytes, Signature, U256};
use chrono::Utc;
use futures::StreamExt;
use mosaik::{Datum, Network, collections::Cell};
use serde_json::{Value, json};

use super::{key, soon};

/// The crate as the guide's table names it.
mod bytes {
    pub use mosaik::Bytes;
}

macro_rules! table {
    ($($(#[$cure:meta])? $field:ident: $ty:ty = $json:tt,)*) => {
        #[mosaik::stream("tests.types.all")]
        #[derive(Clone, Debug, PartialEq)]
        pub struct Row {
            $($(#[$cure])? $field: $ty,)*
        }

        /// The same with a new field, whose default is found only beside a sample of each type.
        #[mosaik::stream("tests.types.all")]
        pub struct Extended {
            $($(#[$cure])? $field: $ty,)*
            note: Option<String>,
        }

        /// Each type, and whether it needs JSON.
        const TYPES: &[(&str, bool)] = &[$((stringify!($ty), !stringify!($($cure)?).is_empty())),*];

        fn as_json() -> Value {
            Value::from_iter([$((stringify!($field), json!($json))),*])
        }
    };
}

table! {
    uuid: uuid::Uuid = "67e55044-10b1-426f-9247-bb680e5fe0c8",
    ulid: ulid::Ulid = "01ARZ3NDEKTSV4RRFFQ69G5FAV",
    utc: chrono::DateTime<Utc> = "2026-03-04T05:06:07.123Z",
    local: chrono::NaiveDateTime = "2026-03-04T05:06:07",
    day: chrono::NaiveDate = "2026-03-04",
    hour: chrono::NaiveTime = "05:06:07",
    delta: chrono::TimeDelta = [90, 5],
    offset: time::OffsetDateTime = [2026, 63, 5, 6, 7, 0, 1, 0, 0],
    date: time::Date = [2026, 63],
    timestamp: jiff::Timestamp = "2026-03-04T05:06:07Z",
    zoned: jiff::ZonedDateTime = "2026-03-04T05:06:07+01:00[+01:00]",
    civil: jiff::civil::Date = "2026-03-04",
    duration: jiff::SignedDuration = "PT1H",
    url: url::Url = "https://example.org/a?b=c",
    ip: std::net::IpAddr = "2001:db8::1",
    socket: std::net::SocketAddr = "192.0.2.1:80",
    net: ipnet::IpNet = "192.0.2.0/24",
    bytes: bytes::Bytes = [1, 255],
    ordered: indexmap::IndexMap<String, u8> = { "b": 1, "a": 2 },
    persistent: imbl::OrdMap<String, u8> = { "a": 1 },
    version: semver::Version = "1.2.3-rc.1",
    #[serde(with = "mosaik::primitives::json")]
    decimal: rust_decimal::Decimal = "12.50",
    #[serde(with = "mosaik::primitives::json")]
    big: bigdecimal::BigDecimal = "123456789012345678901234567890.5",
    #[serde(with = "mosaik::primitives::json")]
    value: serde_json::Value = { "a": [1, 0.1, null, true] },
}

fn row() -> Row {
    serde_json::from_str(&as_json().to_string()).unwrap()
}

#[mosaik::group_state("tests.types.rows", quorum = 1)]
#[derive(Clone, Default)]
struct Rows(Vec<Row>);

#[mosaik::group_state]
impl Rows {
    pub fn add(&mut self, row: Row) -> Row {
        self.0.push(row.clone());
        row
    }
}

#[mosaik::network_test(sim, disk, seed = 1)]
async fn each_type_is_sent_stored_and_restored(mut nodes: [Network; 3]) {
    let (producer, mut equal) = (Row::producer(&nodes[0]), Row::consumer(&nodes[1]));
    let mut extended = Extended::consumer(&nodes[2]);
    soon(producer.when().subscribed().minimum_of(2)).await;
    producer.send(row()).await.unwrap();
    assert_eq!(soon(equal.next()).await, Some(row()));
    assert_eq!(
        soon(extended.next()).await.map(|it| (it.value, it.note)),
        Some((row().value, None))
    );

    for is_restarted in [false, true] {
        let (rows, cell) = (Rows::join(&nodes[0], key()), Cell::<Row>::new(&nodes[0], "row"));
        soon(rows.when().online()).await;
        soon(cell.when().online()).await;
        if !is_restarted {
            assert_eq!(rows.add(row()).await.unwrap(), row());
            cell.write(row()).await.unwrap();
        }
        assert_eq!((rows.read(|it| it.0.clone()), cell.read()), (vec![row()], Some(row())));
        nodes[0].drain().await;
        nodes.restart(0).await;
    }
}

#[test]
fn each_type_is_read_and_shown_as_by_serde_json() {
    let (schema, bytes, mut expected) =
        (Row::schema().unwrap(), row().encode().unwrap(), as_json());
    assert_eq!(serde_json::to_value(row()).unwrap(), expected);
    assert_eq!(schema.encode(&serde_json::from_value(as_json()).unwrap()).unwrap(), bytes);
    expected["bytes"] = json!("01ff");
    assert_eq!(serde_json::to_value(schema.decode(&bytes).unwrap()).unwrap(), expected);
}

#[test]
fn guide_lists_each_type() {
    let guide = include_str!("../../../mosaik/docs/types.md");
    assert_eq!(TYPES.len(), 24);
    for (ty, needs_json) in TYPES {
        let name = format!("`{}`", ty.split('<').next().unwrap());
        let line = guide.lines().rfind(|line| line.starts_with('|') && line.contains(&name));
        assert_eq!(line.expect(ty).contains("| as JSON |"), *needs_json, "{ty}");
    }
}

#[test]
fn hexadecimal_digits_may_have_a_prefix() {
    let mut value = as_json();
    value["bytes"] = json!("0x01ff");
    let encoded = Row::schema().unwrap().encode(&serde_json::from_value(value).unwrap());
    assert_eq!(encoded.unwrap(), row().encode().unwrap());
}

#[mosaik::network_test(sim, seed = 1)]
async fn struct_with_long_byte_strings_gains_a_field(nodes: [Network; 2]) {
    #[mosaik::stream("tests.types.headers")]
    struct Header {
        signature: FixedBytes<65>,
        bloom: Bloom,
        payment: (Address, B256, U256, alloy_primitives::Bytes, Signature),
    }

    #[mosaik::stream("tests.types.headers")]
    struct WithFee {
        signature: FixedBytes<65>,
        bloom: Bloom,
        payment: (Address, B256, U256, alloy_primitives::Bytes, Signature),
        fee: Option<u64>,
    }

    let (producer, mut consumer) = (Header::producer(&nodes[0]), WithFee::consumer(&nodes[1]));
    let payment =
        (Address::ZERO, B256::ZERO, U256::from(7), vec![3].into(), Signature::test_signature());
    let header = Header {
        payment: payment.clone(),
        signature: FixedBytes([1; 65]),
        bloom: Bloom::repeat_byte(2),
    };
    assert!(soon(producer.send(header)).await.is_ok());

    let header = soon(consumer.next()).await.unwrap();
    assert_eq!((header.signature.0[64], header.bloom.0[255], header.fee), (1, 2, None));
    assert_eq!(header.payment, payment);
}

#[test]
fn alloy_types_are_read_from_their_json() {
    #[mosaik::stream("tests.types.payments")]
    struct Payment(Address, B256, U256, alloy_primitives::Bytes);

    let payment = Payment(Address::repeat_byte(1), B256::repeat_byte(2), U256::MAX, vec![3].into());
    let json = serde_json::from_value(serde_json::to_value(&payment).unwrap()).unwrap();
    assert_eq!(Payment::schema().unwrap().encode(&json).unwrap(), payment.encode().unwrap());
}
