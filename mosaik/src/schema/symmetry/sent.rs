//! Checks values when they are sent, for types of which not all could be made up.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::{Bytes, BytesMut};
use serde::{Serialize, de::DeserializeOwned};

use super::{Witness, checked, comes_back};
use crate::{
    schema::{
        Schema,
        codec::{self, EncodeError},
    },
    sealed,
};

/// So many differences of one type are remembered; more cost time only.
const MAX_DIFFERENCES: usize = 256;

/// Whether this process has such types. While it has none, sending costs nothing more.
static ANY: AtomicBool = AtomicBool::new(false);

/// What is written here and read elsewhere.
pub trait Sent: Serialize + DeserializeOwned + 'static {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned + 'static> Sent for T {}

/// A type of which not all values could be made up.
pub(super) struct Unseen {
    /// What it reads.
    schema: Arc<Schema>,
    /// Differences between what it writes and what it reads, and whether they are the same bytes.
    differences: Mutex<BTreeMap<String, bool>>,
}

impl Unseen {
    pub(super) fn new(schema: Arc<Schema>) -> Arc<Self> {
        ANY.store(true, Ordering::Relaxed);
        Arc::new(Self { schema, differences: Mutex::default() })
    }

    fn check<T: Sent>(&self, value: &T) -> Result<(), EncodeError> {
        let Some(difference) = Witness::examine(value, self.schema.parts()) else { return Ok(()) };
        let known = || self.differences.lock().unwrap_or_else(PoisonError::into_inner);
        let before = known().get(&difference).copied();
        let is_harmless = before.unwrap_or_else(|| {
            // It runs the type's own code, on changed values, too.
            let journey = AssertUnwindSafe(|| comes_back(value));
            let is_harmless = catch_unwind(journey).unwrap_or(true);
            if !is_harmless {
                tracing::error!("values are refused that would be read as others: {difference}");
            }
            let mut known = known();
            if known.len() < MAX_DIFFERENCES {
                known.insert(difference.clone(), is_harmless);
            }
            is_harmless
        });
        if is_harmless { Ok(()) } else { Err(EncodeError::Unreadable(difference)) }
    }
}

/// Fails if a value would be read as another one, where that could not be seen from its type.
pub(crate) fn check_sent<T: Sent>(value: &T) -> Result<(), EncodeError> {
    if !ANY.load(Ordering::Relaxed) {
        return Ok(());
    }
    let checked = checked::<T>();
    checked.unseen.map_or(Ok(()), |unseen| sealed::locally(|| unseen.check(value)))
}

/// As [`encode`](codec::encode), for a value that others read.
pub fn encode_sent<T: Sent>(value: &T) -> Result<Bytes, EncodeError> {
    check_sent(value)?;
    codec::encode(value)
}

/// As [`encode_into`](codec::encode_into), for a value that others read.
pub fn encode_sent_into<T: Sent>(value: &T, buf: &mut BytesMut) -> Result<(), EncodeError> {
    check_sent(value)?;
    codec::encode_into(value, buf)
}
