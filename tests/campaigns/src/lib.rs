//! Harnesses that run nodes under seeded faults, simulated or as processes.

use mosaik_tests::{Process, hostile::Carrier, http_get, netns, scaled, secs, trace};

pub mod attested;
pub mod campaign;
pub mod converge;
pub mod crowds;
pub mod faults;
