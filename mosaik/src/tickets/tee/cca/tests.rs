//! Tokens that another implementation has made.

use bytes::Bytes;

use super::*;
use crate::tickets::tee::fixture;

fn verify_with(token: u8, key: u8) -> Result<TokenClaims, TeeRefusal> {
    let report = fixture(&format!("cca/cca-token-0{token}.cbor")).into();
    let packed =
        pack(&Evidence { platform: Platform::Cca, report, certificates: Bytes::new() }).unwrap();
    let key = fixture(&format!("cca/cpak-0{key}"));
    verify(&packed, |_| Some(&key))
}

#[test]
fn tokens_verify_by_their_own_platform_keys_on_both_curves() {
    assert_eq!(verify_with(1, 1).unwrap().extended.len(), 4);
    assert_eq!(verify_with(2, 2).unwrap().challenge, b"AB".repeat(32));
    assert_eq!(
        [verify_with(1, 2).err(), verify_with(2, 1).err()],
        [Some(TeeRefusal::Signature); 2]
    );
}

#[test]
fn deeply_nested_claims_are_refused() {
    let part = (Vec::<u8>::new(), vec![0x81_u8; 30_000], Vec::<u8>::new());
    let packed = crate::schema::encode(&(&part, &part)).unwrap();
    assert_eq!(verify(&packed, |_| None).err(), Some(TeeRefusal::Malformed));
}
