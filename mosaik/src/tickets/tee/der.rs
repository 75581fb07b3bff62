//! A check of DER from peers, before the `der` crate parses it.

use x509_cert::der::{Decode, Reader, SliceReader, Tag, Tagged, asn1::AnyRef};

/// The deepest nesting; certificates have 7 levels.
const MAX_DEPTH: usize = 12;
/// The most elements of a set; those in names have one.
const MAX_SET: usize = 8;

/// Returns true if parsing takes time and memory in proportion to the input.
///
/// The crate allocates what a length field claims, up to 256 MiB, before it reads, and it sorts sets in
/// quadratic time.
pub(super) fn is_bounded(der: &[u8]) -> bool {
    count_elements(der, MAX_DEPTH) == Some(1)
}

fn count_elements(content: &[u8], depth: usize) -> Option<usize> {
    let mut reader = SliceReader::new(content).ok()?;
    let mut count = 0;
    while !reader.is_finished() {
        let element = AnyRef::decode(&mut reader).ok()?;
        if element.tag().is_constructed() {
            let inner = count_elements(element.value(), depth.checked_sub(1)?)?;
            if element.tag() == Tag::Set && inner > MAX_SET {
                return None;
            }
        }
        count += 1;
    }
    Some(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn false_lengths_deep_nesting_and_large_sets_are_refused() {
        let wrap = |tag: u8, content: Vec<u8>| [vec![tag, content.len() as u8], content].concat();
        let nested = |depth: usize| (0..depth).fold(Vec::new(), |inner, _| wrap(0x30, inner));
        let set = |count: usize| wrap(0x31, [5, 0].repeat(count));
        assert!(is_bounded(&nested(MAX_DEPTH)) && !is_bounded(&nested(MAX_DEPTH + 1)));
        assert!(is_bounded(&set(MAX_SET)) && !is_bounded(&set(MAX_SET + 1)));
        assert!(!is_bounded(&wrap(0x30, vec![4, 0x84, 0x0f, 0, 0, 0])));
        assert!(!is_bounded(&[5, 0, 5, 0]) && !is_bounded(&[]));
    }
}
