//! Valid messages, for tests.

use super::handshake::{Agreement, Hello};
use crate::id::UniqueId;

pub(super) fn hello() -> Hello {
    Hello {
        dry_runs: Some(vec!["staff".into()]),
        testimony: Some(Default::default()),
        formats: None,
        sets: None,
        clock_ms: None,
        level: None,
        newer_key: None,
        session: u64::MAX,
        observer: true,
        agreement: agreement(),
        number: 3,
        log_slot: u64::MAX,
        status: vec![1, 2, 3],
    }
}

pub(super) fn agreement() -> Agreement {
    Agreement {
        quorum: "strict 3".into(),
        validators: vec!["prod".into(), "paid".into()],
        machine_version: 2,
        schema: UniqueId::from("a schema"),
        storage: "memory".into(),
    }
}
