//! What a codec's caller needs from the JSON parts of a value. Serde has no way to pass it along.

use std::{cell::RefCell, mem::DropGuard};

use super::texts::JsonTexts;

thread_local! {
    static IS_STATE: RefCell<bool> = const { RefCell::new(false) };
    static TEXTS: RefCell<Option<JsonTexts>> = const { RefCell::new(None) };
}

/// Encodes a group's state, in which a value that JSON changes is logged and not refused. The command that
/// has computed it is applied, so a refusal would only end the group's snapshots.
pub(crate) fn as_state<R>(encode: impl FnOnce() -> R) -> R {
    let _scope = DropGuard::new(IS_STATE.replace(true), |before| IS_STATE.set(before));
    encode()
}

pub(super) fn is_state() -> bool {
    IS_STATE.with_borrow(|is_state| *is_state)
}

/// Runs a codec, and also returns the texts of the JSON parts that it has read and written.
pub(in crate::schema) fn texts_of<R>(codec: impl FnOnce() -> R) -> (R, JsonTexts) {
    let before = TEXTS.replace(Some(JsonTexts::default()));
    let _scope = DropGuard::new(before, |before| TEXTS.set(before));
    let result = codec();
    (result, TEXTS.take().unwrap_or_default())
}

pub(super) fn record(add: impl FnOnce(&mut JsonTexts)) {
    TEXTS.with_borrow_mut(|texts| texts.as_mut().map(add));
}
