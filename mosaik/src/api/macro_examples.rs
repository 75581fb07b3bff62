//! Tests the attributes' examples here, because they need mosaik and `mosaik-macros` does not depend on it.

#[doc = include_str!("../../../mosaik-macros/src/data/example.md")]
mod data {}

#[doc = include_str!("../../../mosaik-macros/src/function/example.md")]
mod function {}

#[doc = include_str!("../../../mosaik-macros/src/group_state/example.md")]
mod group_state {}

#[doc = include_str!("../../../mosaik-macros/src/main/example.md")]
mod main {}

#[doc = include_str!("../../../mosaik-macros/src/network_test/example.md")]
mod network_test {}

#[doc = include_str!("../../../mosaik-macros/src/pipeline/example.md")]
mod pipeline {}

#[doc = include_str!("../../../mosaik-macros/src/replicated/example.md")]
mod replicated {}

#[doc = include_str!("../../../mosaik-macros/src/stream/example.md")]
mod stream {}
