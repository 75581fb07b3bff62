//! A per-thread cache of the texts most recently hashed into ids, so that logs can show names.

use std::{borrow::Cow, cell::Cell, sync::Arc};

use super::UniqueId;

/// The number of texts cached per thread. A further one replaces the oldest.
const TEXTS: usize = 8;
/// The maximum length of a cached text, in bytes. Longer texts are not cached.
const LENGTH: usize = 64;

#[derive(Clone, Copy)]
struct IdSourceText {
    id: UniqueId,
    length: usize,
    bytes: [u8; LENGTH],
}

thread_local! {
    static RECENT: [Cell<Option<IdSourceText>>; TEXTS] =
        const { [const { Cell::new(None) }; TEXTS] };
    /// The next slot to overwrite.
    static NEXT: Cell<usize> = const { Cell::new(0) };
}

impl UniqueId {
    /// Remembers the text for [`UniqueId::recent_text`].
    pub(super) fn of_text(self, text: &str) -> Self {
        let mut bytes = [0; LENGTH];
        if let Some(start) = bytes.get_mut(..text.len()) {
            start.copy_from_slice(text.as_bytes());
            let index = NEXT.get() % TEXTS;
            NEXT.set(index + 1);
            RECENT.with(|all| {
                all[index].set(Some(IdSourceText { id: self, length: text.len(), bytes }))
            });
        }
        self
    }

    /// Removes the id's source text from this thread's cache, so that a secret never becomes a name.
    pub(crate) fn forget_text(&self) {
        RECENT.with(|all| {
            for slot in all {
                slot.set(slot.get().filter(|text| text.id != *self));
            }
        });
    }

    /// Returns the name for logs: the id's source text if this thread has it cached, otherwise its
    /// first digits.
    pub(crate) fn name(&self) -> Cow<'static, str> {
        self.recent_text().unwrap_or_else(|| Cow::Owned(self.fmt_short().to_string()))
    }

    /// Returns `name`, unless it is the digits that [`UniqueId::name`] falls back to.
    pub(crate) fn intent_in(&self, name: &str) -> Option<Arc<str>> {
        (name != self.fmt_short().to_string()).then(|| name.into())
    }

    /// Returns the id's source text if it is still in this thread's cache.
    pub(crate) fn recent_text(&self) -> Option<Cow<'static, str>> {
        let texts = RECENT.with(|all| all.clone().map(Cell::into_inner));
        let text = texts.into_iter().flatten().find(|text| text.id == *self)?;
        let text = std::str::from_utf8(text.bytes.get(..text.length)?).ok()?;
        Some(Cow::Owned(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_source_texts_are_remembered() {
        let texts = ["scores", "größe", "", &"x".repeat(LENGTH)];
        let ids = texts.map(UniqueId::from);
        for (id, text) in ids.iter().zip(texts) {
            assert_eq!(id.recent_text().as_deref(), Some(text));
        }
        let long = UniqueId::from("x".repeat(LENGTH + 1).as_str());
        assert_eq!(long.recent_text(), None);
        for number in 0..TEXTS {
            let _ = UniqueId::from(number.to_string().as_str());
        }
        assert_eq!(ids[0].recent_text(), None);
    }
}
