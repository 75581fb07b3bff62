//! The examples of the guide that need attestation. The others are in `tests/basic/guide/`.

#![allow(dead_code, reason = "some examples only compile")]

mod attested;
mod confidential;
mod zones;
