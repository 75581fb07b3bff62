//! Verifies that a restored state equals the state that was encoded.
//!
//! A hand-written machine can encode one value and decode another: serde counts `#[serde(skip)]`
//! variants when it writes but not when it reads. The type of such a machine's state cannot be
//! inspected, so the check repeats the round trip.

use super::{SnapshotReader, SnapshotWriter, StateMachine};
use crate::{
    schema::{DecodeError, EncodeError},
    system::panics::guarded,
    util::{
        blob::{BlobReader, BlobSlice},
        state_writer::in_batches,
    },
};

const FAULT: &str = "the state was read as another one than was written: check what `snapshot` and \
                     `restore` do with variants and fields that serde skips, or put \
                     `#[mosaik::data]` on the types of the state";

/// Restores a state and verifies it. The state is encoded again and, if the bytes differ, decoded
/// again: a value that changed in the first round trip changes in the second too. Different bytes
/// alone are not an error, since a hash map may have another order, and an older version's state
/// another format.
pub(super) fn restore<M: StateMachine>(bytes: BlobSlice<'_>) -> Result<M, DecodeError> {
    // A type that takes only borrowed strings fails in pieces, and may even hide that.
    if !matches!(bytes, BlobSlice::Contiguous(_))
        && let Some(state) = read::<M>(bytes, false)
        && guarded(|| is_encoding_of(&state, bytes)) == Ok(Ok(true))
    {
        return Ok(state);
    }

    let bytes = bytes.to_cow().map_err(DecodeError::of_io)?;
    let state = M::restore(&bytes).map_err(DecodeError::redacted)?;
    // A state that cannot be encoded is not compared.
    if guarded(|| is_as_written(&state, &bytes)).unwrap_or(true) {
        Ok(state)
    } else {
        Err(DecodeError::Refused(FAULT.into()))
    }
}

/// Decodes a state in pieces, from all of the bytes.
pub(super) fn read<M: StateMachine>(bytes: BlobSlice<'_>, is_trial: bool) -> Option<M> {
    let mut reader = SnapshotReader { input: BlobReader::new(bytes), is_trial };
    M::restore_from(&mut reader).ok().filter(|_| reader.input.is_empty())
}

fn is_as_written<M: StateMachine>(state: &M, bytes: &[u8]) -> bool {
    if is_encoding_of(state, bytes.into()) != Ok(false) {
        return true;
    }

    let Ok(encoded) = state.snapshot() else { return true };
    let Ok(twice) = M::restore(&encoded) else { return false };
    let is_same = is_encoding_of(&twice, (&encoded).into()) != Ok(false);
    is_same || state.digest().is_ok_and(|digest| twice.digest() == Ok(digest))
}

/// Returns true if the state's encoding holds the same bytes, in any order.
fn is_encoding_of<M: StateMachine>(state: &M, bytes: BlobSlice<'_>) -> Result<bool, EncodeError> {
    let mut comparison =
        ByteComparison { expected: Some(BlobReader::new(bytes)), surplus: [0; 256] };
    in_batches(|out| state.snapshot_into(&mut SnapshotWriter(out)), |batch| comparison.add(batch))?;
    Ok(comparison.expected.is_some_and(|rest| rest.is_empty()) && comparison.surplus == [0; 256])
}

struct ByteComparison<'a> {
    /// `None` once the bytes have ended too early.
    expected: Option<BlobReader<'a>>,
    /// For each value of a byte: how much more often it was added than expected.
    surplus: [isize; 256],
}

impl ByteComparison<'_> {
    fn add(&mut self, batch: &[u8]) {
        match self.expected.as_mut().map(|reader| reader.take(batch.len())) {
            Some(Ok(Some(expected))) if expected == batch => {}
            Some(Ok(Some(expected))) => {
                batch.iter().for_each(|byte| self.surplus[usize::from(*byte)] += 1);
                expected.iter().for_each(|byte| self.surplus[usize::from(*byte)] -= 1);
            }
            _ => self.expected = None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use bytes::Bytes;
    use serde::{Deserialize, Serialize, de::DeserializeOwned};

    use super::*;
    use crate::{
        groups::{ApplyContext, decode_state, digest_state, encode_state},
        id::{Digest, UniqueId},
        util::blob::tests::in_parts,
    };

    /// Converts a test state to and from its encoded form.
    trait Form: Clone + Send + Sync + 'static {
        type Encoded: Serialize + DeserializeOwned;

        fn write(&self) -> Self::Encoded;
        fn read(encoded: Self::Encoded) -> Self;
    }

    #[derive(Clone, Debug, PartialEq)]
    struct Machine<F>(F);

    impl<F: Form> StateMachine for Machine<F> {
        type Command = ();
        type Response = ();
        type Query = ();
        type QueryResult = ();

        fn signature(&self) -> UniqueId {
            "restored".into()
        }

        fn apply(&mut self, (): (), _: &ApplyContext) {}

        fn query(&self, (): ()) {}

        fn snapshot(&self) -> Result<Bytes, EncodeError> {
            encode_state(&self.0.write())
        }

        fn restore(bytes: &[u8]) -> Result<Self, DecodeError> {
            decode_state(bytes).map(F::read).map(Self)
        }

        fn snapshot_into(&self, out: &mut SnapshotWriter<'_>) -> Result<(), EncodeError> {
            out.encode(&self.0.write())
        }

        fn restore_from(input: &mut SnapshotReader<'_>) -> Result<Self, DecodeError> {
            input.decode().map(F::read).map(Self)
        }

        fn digest(&self) -> Result<Digest, EncodeError> {
            digest_state(&self.0.write())
        }
    }

    /// The result is the same from memory and from a file.
    fn round_trip<F: Form + PartialEq>(form: F) -> Result<F, DecodeError> {
        let bytes = Machine(form).snapshot().unwrap();
        let restored = restore::<Machine<F>>((&bytes).into());
        assert!(restored == restore((&in_parts(&bytes, 3)).into()));
        restored.map(|machine| machine.0)
    }

    macro_rules! written_as_it_is {
        ($($form:ty),*) => {$(
            impl Form for $form {
                type Encoded = Self;

                fn write(&self) -> Self {
                    self.clone()
                }

                fn read(encoded: Self) -> Self {
                    encoded
                }
            }
        )*};
    }

    written_as_it_is!(Vec<Mode>, HashMap<u64, String>, Borrowing);

    /// It reads as empty unless its text is in memory.
    #[derive(Clone, Debug, PartialEq, Serialize)]
    struct Borrowing(String);

    impl<'de> Deserialize<'de> for Borrowing {
        fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
            Ok(Self(<&str>::deserialize(input).unwrap_or_default().into()))
        }
    }

    #[test]
    fn type_that_takes_only_borrowed_strings_is_restored_from_a_file() {
        let text = Borrowing("some text".into());
        assert_eq!(round_trip(text.clone()), Ok(text));
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Mode {
        Idle,
        #[expect(dead_code, reason = "it never travels")]
        #[serde(skip)]
        Internal,
        Running,
        Stopped,
        Removed,
    }

    #[test]
    fn state_that_does_not_round_trip_is_refused() {
        let idle = vec![Mode::Idle; 3];
        assert_eq!(round_trip(idle.clone()), Ok(idle));
        for mode in [Mode::Running, Mode::Stopped] {
            let bytes = encode_state(&[&mode]).unwrap();
            assert_ne!(decode_state::<Vec<Mode>>(&bytes), Ok(vec![mode.clone()]));
            assert!(round_trip(vec![Mode::Idle, mode]).is_err());
        }
    }

    #[test]
    fn hash_map_order_is_accepted() {
        let map: HashMap<_, _> = (0..100).map(|n: u64| (n * n, n.to_string())).collect();
        for _ in 0..10 {
            assert_eq!(round_trip(map.clone()), Ok(map.clone()));
        }
    }

    /// A state whose form has changed since an older version.
    #[derive(Clone, Debug, PartialEq)]
    struct Upgraded(HashMap<u64, u64>);

    #[derive(Serialize, Deserialize)]
    enum Versions {
        Old(Vec<(u64, u64)>),
        New(HashMap<u64, u64>),
    }

    impl Form for Upgraded {
        type Encoded = Versions;

        fn write(&self) -> Versions {
            Versions::New(self.0.clone())
        }

        fn read(encoded: Versions) -> Self {
            match encoded {
                Versions::Old(entries) => Self(entries.into_iter().collect()),
                Versions::New(entries) => Self(entries),
            }
        }
    }

    #[test]
    fn state_in_an_older_format_is_accepted() {
        let entries: Vec<(u64, u64)> = (0..100).map(|n| (n, n + 1)).collect();
        let bytes = encode_state(&Versions::Old(entries.clone())).unwrap();
        let restored = restore::<Machine<Upgraded>>((&in_parts(&bytes, 3)).into()).unwrap();
        assert_eq!(restored.0, Upgraded(entries.into_iter().collect()));
    }
}
