//! The types that users have: self-describing ones, those of other crates, and changes that no schema shows.

mod dates;
mod exact_json;
mod generic;
mod json;
mod stricter;
mod third_party;
mod unreadable;

use mosaik::groups::GroupKey;
use mosaik_tests::{secs, within};

fn key() -> GroupKey {
    GroupKey::from_secret("types")
}

async fn soon<T>(what: impl IntoFuture<Output = T>) -> T {
    within(secs(60), "the step", what.into_future()).await
}

#[track_caller]
fn assert_has(text: impl ToString, parts: &[&str]) {
    let text = text.to_string();
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} are not all in: {text}");
}
