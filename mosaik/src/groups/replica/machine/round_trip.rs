//! Verifies that a restored state equals the state that was encoded.
//!
//! A hand-written machine can encode one value and decode another: serde counts `#[serde(skip)]`
//! variants when it writes but not when it reads. The type of such a machine's state cannot be
//! inspected, so the check repeats the round trip.

use super::StateMachine;
use crate::{schema::DecodeError, system::panics::guarded};

const FAULT: &str = "the state was read as another one than was written: check what `snapshot` and \
                     `restore` do with variants and fields that serde skips, or put \
                     `#[mosaik::data]` on the types of the state";

/// Restores a state and verifies it. The state is encoded again and, if the bytes differ, decoded
/// again: a value that changed in the first round trip changes in the second too. Different bytes
/// alone are not an error, since a hash map may have another order, and an older version's state
/// another format.
pub(super) fn restore<M: StateMachine>(bytes: &[u8]) -> Result<M, DecodeError> {
    let state = M::restore(bytes).map_err(DecodeError::redacted)?;
    // A state that cannot be encoded is not compared.
    if guarded(|| is_as_written(&state, bytes)).unwrap_or(true) {
        Ok(state)
    } else {
        Err(DecodeError::Refused(FAULT.into()))
    }
}

fn is_as_written<M: StateMachine>(state: &M, bytes: &[u8]) -> bool {
    let Ok(encoded) = state.snapshot() else { return true };
    if is_alike(bytes, &encoded) {
        return true;
    }

    let Ok(twice) = M::restore(&encoded) else { return false };
    let is_same = twice.snapshot().map_or(true, |again| is_alike(&encoded, &again));
    is_same || state.digest().is_ok_and(|digest| twice.digest() == Ok(digest))
}

/// Returns true if both slices hold the same bytes, in any order.
fn is_alike(one: &[u8], other: &[u8]) -> bool {
    one == other || one.len() == other.len() && counts(one) == counts(other)
}

fn counts(bytes: &[u8]) -> [usize; 256] {
    let mut counts = [0; 256];
    bytes.iter().for_each(|byte| counts[usize::from(*byte)] += 1);
    counts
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
        schema::EncodeError,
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

        fn digest(&self) -> Result<Digest, EncodeError> {
            digest_state(&self.0.write())
        }
    }

    fn round_trip<F: Form>(form: F) -> Result<F, DecodeError> {
        let bytes = Machine(form).snapshot().unwrap();
        restore::<Machine<F>>(&bytes).map(|machine| machine.0)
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

    written_as_it_is!(Vec<Mode>, HashMap<u64, String>);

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
        let restored = restore::<Machine<Upgraded>>(&bytes).unwrap();
        assert_eq!(restored.0, Upgraded(entries.into_iter().collect()));
    }
}
