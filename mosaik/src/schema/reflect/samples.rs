//! The sample values, in the order in which they are tried.

use crate::schema::shape::Leaf;

/// The number of a leaf's samples that schema tracing tries. Fingerprints depend on it: with more,
/// a type that refused them all would look different to nodes of other versions.
pub(super) fn count_for_schema(leaf: Leaf, all: usize) -> usize {
    match leaf {
        Leaf::Str => 15,
        Leaf::Bytes => 13,
        Leaf::I8 | Leaf::I16 | Leaf::I32 | Leaf::I64 | Leaf::I128 => 5,
        Leaf::U8 | Leaf::U16 | Leaf::U32 | Leaf::U64 | Leaf::U128 => 5,
        _ => all,
    }
}

/// Sample strings for common types that are encoded as text. Those after the first 15 are used only
/// to build values, not for schemas.
pub(super) const TEXTS: &[&str] = &[
    "",
    "0",
    "1",
    "a",
    "1970-01-01T00:00:00Z",
    "1970-01-01",
    "00:00:00",
    "1970-01-01T00:00:00",
    "00000000-0000-0000-0000-000000000000",
    "127.0.0.1",
    "127.0.0.1:1",
    "http://a.b/",
    "1.0.0",
    "UTC",
    "0000000000000000000000000000000000000000000000000000000000000000",
    "a@b.cc",
    "a.bc",
    "/a",
    "en",
    "en-US",
    "EUR",
    "#000000",
    "0x00",
    "00:00:00:00:00:00",
    "::1",
    "10.0.0.0/8",
    "PT1S",
    "1s",
    "+4930123456",
    "abcdefgh",
    "Abcdefgh1!",
    "0000000000000000000000000000000000000000",
    "0x0000000000000000000000000000000000000000",
    "00000000000000000000000000",
    "000000000000000000000",
    "000000000000000000000000",
    "00000000000000000000000000000000",
    "00-00-00-00-00-00",
    "Europe/Berlin",
    "DE",
    "DEU",
    "0.0",
    "AAAA",
    "1970-01-01T00:00:00+00:00[+00:00]",
];

/// Lengths of byte strings: empty, ids, keys, hashes, signatures, filters. Those after the first 13 are
/// used only to build values.
pub(super) const BYTE_STRINGS: &[usize] = &[
    0, 16, 32, 1, 2, 4, 8, 12, 20, 24, 33, 48, 64, 65, 96, 256, 128, 3, 5, 6, 10, 28, 36, 40, 49,
    56, 57, 66, 72, 80, 97, 114, 144, 192, 384, 512, 1024,
];

/// Sample integers. Those after the first five, such as a port and a year, are used only to build
/// values, not for schemas.
macro_rules! integers {
    () => {
        &[0, 1, 2, 10, 100]
    };
    (long) => {
        &[0, 1, 2, 10, 100, 1024, 2000, 10_000]
    };
}
pub(super) use integers;
