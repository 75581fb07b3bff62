//! A list of shared values that keeps none of them alive.

use std::sync::{Arc, Weak};

use crate::util::sync::Mutex;

/// The values of one kind that a node has open, such as its consumers.
#[derive(derive_more::Debug)]
#[debug("WeakList")]
pub(crate) struct WeakList<T>(Mutex<Vec<Weak<T>>>);

impl<T> WeakList<T> {
    pub(crate) fn add(&self, value: &Arc<T>) {
        let mut list = self.0.lock();
        // Only before the list grows, so that adding takes constant time on average.
        if list.len() == list.capacity() {
            list.retain(|known| known.strong_count() > 0);
            let length = list.len();
            list.reserve(length);
        }
        list.push(Arc::downgrade(value));
    }

    /// Returns the values that still exist.
    pub(crate) fn open(&self) -> Vec<Arc<T>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

impl<T> Default for WeakList<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}
