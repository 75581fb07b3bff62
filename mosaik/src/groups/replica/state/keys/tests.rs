//! Tests of both forms of the table.

use super::*;
use crate::{
    groups::replica::encoding::{reply::Reply, run::encode_call},
    schema,
    util::rope::{Rope, RopeBuilder},
};

const LIMITS: KeyLimits = KeyLimits { bytes: 100_000, keep_us: 100 };

fn tables() -> [KeyTable; 2] {
    let mut hashed = KeyTable::default();
    hashed.set_limits(LIMITS);
    [KeyTable::default(), hashed]
}

fn applied(bytes: usize) -> MachineResponse {
    MachineResponse::Applied(Reply::new(&vec![7; bytes]))
}

/// Returns the table's response, or else records this one. Each thousand of keys has its own caller.
fn call(
    table: &mut KeyTable,
    number: u32,
    command: &[u8],
    response: MachineResponse,
    now_us: u64,
) -> Option<MachineResponse> {
    let declared = DeclaredFormats::unknown();
    let encoded = encode_call(command);
    let call = KeyedCall {
        key: CallKey { digest: u128::from(number).to_le_bytes(), keep_us: 100 },
        commands: CallsReader::one(&encoded).unwrap(),
        format: &declared.own,
        caller: iroh::SecretKey::from_bytes(&[(number / 1000) as u8; 32]).public(),
        now_us,
    };
    let settled = table.check(&call, &declared);
    if settled.is_none() {
        table.record(&call, &response);
    }
    settled
}

#[test]
fn key_returns_its_first_response_until_it_expires() {
    for mut table in tables() {
        let empty = table.checksums();
        assert_eq!(call(&mut table, 1, b"a", applied(1), 0), None);
        assert_eq!(call(&mut table, 1, b"a", applied(2), 99), Some(applied(1)));
        assert_eq!(
            call(&mut table, 1, &CommandRefusal::Full.marker(b"a"), applied(2), 99),
            Some(applied(1))
        );
        assert_eq!(call(&mut table, 1, b"b", applied(2), 99), Some(MachineResponse::KeyReused));
        assert_eq!(call(&mut table, 1, b"b", applied(2), 100), None);
        table.expire(199, 1);
        assert_eq!(table.len(), 1);
        table.expire(200, 1);
        assert_eq!((table.len(), table.whole.totals, table.usage().fill()), (0, 0, (0, None)));
        assert_eq!(table.checksums(), empty);
    }
}

#[test]
fn call_that_changed_nothing_may_be_repeated() {
    for mut table in tables() {
        for response in
            [MachineResponse::panicked("no".into()), MachineResponse::Undecodable, applied(1)]
        {
            assert_eq!(call(&mut table, 1, b"a", response, 0), None);
        }
    }
}

#[test]
fn full_table_refuses_new_keys_and_keeps_the_old() {
    for (mut table, bytes) in tables().into_iter().zip([MAX_KEY_BYTES, 50_000]) {
        call(&mut table, 1, b"a", applied(1), 0);
        call(&mut table, 2, b"b", applied(bytes), 50);
        assert_eq!(table.usage().fill().0, 100);
        assert_eq!(call(&mut table, 3, b"c", applied(2), 60), Some(MachineResponse::KeysFull));
        assert_eq!(call(&mut table, 1, b"a", applied(2), 60), Some(applied(1)));
        table.expire(150, 1);
        assert_eq!(call(&mut table, 3, b"c", applied(2), 150), None);
    }
}

#[test]
fn migration_keeps_the_keys_without_their_responses() {
    for mut table in tables() {
        call(&mut table, 1, b"a", applied(1), 0);
        let opaque = DeclaredFormats::unknown();
        table.switch(&opaque.own, &opaque.own, &opaque);
        assert_eq!(
            call(&mut table, 1, b"other types", applied(2), 99),
            Some(MachineResponse::Unencodable)
        );
    }
}

#[test]
fn each_caller_leaves_half_of_what_is_free() {
    let [_, mut table] = tables();
    let kept = [0, 1000, 2000].map(|first| {
        (first..first + 1000)
            .take_while(|key| call(&mut table, *key, b"a", applied(0), 0).is_none())
            .count()
    });
    assert_eq!(kept, [500, 250, 125]);
}

#[test]
fn hashed_keys_keep_their_encoding() {
    let [_, mut table] = tables();
    call(&mut table, 1, &[7; 16_384], applied(1), 0);
    let hash = blake3::hash(&blake3::hash(&[7; 16_384]).as_bytes()[..16]);
    let caller = iroh::SecretKey::from_bytes(&[0; 32]).public();
    let head = [0xa0, 0x8d, 6, 100, 0, 0, 1];
    let expected = [
        &head[..],
        &1_u128.to_le_bytes(),
        &[100],
        &hash.as_bytes()[..8],
        &caller.as_bytes()[..5],
        &[0, 0, 1, 7],
    ];
    assert_eq!(encode_hashed(&table).to_bytes(), expected.concat());
}

fn encode_hashed(table: &KeyTable) -> Rope {
    let mut out = RopeBuilder::default();
    table.hashed.as_ref().unwrap().encode_into(&mut out).unwrap();
    out.finish()
}

#[test]
fn snapshot_shares_the_keys_and_outlasts_their_expiry() {
    let [_, mut table] = tables();
    for key in 0..400 {
        call(&mut table, key, b"a", applied(10), 0);
    }
    let (snapshot, checksums) = (encode_hashed(&table), table.checksums());
    assert_eq!(snapshot.parts().next().unwrap().len(), 8);

    table.expire(100, 1);
    assert_eq!(table.len(), 0);

    table.hashed = Some(schema::decode(&snapshot.to_bytes()).unwrap());
    assert_eq!((table.len(), table.checksums()), (400, checksums));
    assert_eq!(call(&mut table, 399, b"a", applied(1), 0), Some(applied(10)));
}
