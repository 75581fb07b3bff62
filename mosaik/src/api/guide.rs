//! The user guide, with one module for each chapter. It exists only in the documentation.
//!
//! Begin with [getting started](crate::guide::getting_started), or with the
//! [tutorial](crate::guide::tutorial).

// The chapters are also read as plain files, where their links point to files. Here `links.md`
// comes first and redirects them to items. Their examples are tested in `tests/basic/guide`.

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/getting-started.md")]
pub mod getting_started {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/which-tool.md")]
pub mod which_tool {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/tutorial.md")]
pub mod tutorial {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/glossary.md")]
pub mod glossary {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/defaults.md")]
pub mod defaults {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/networks.md")]
pub mod networks {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/deploying.md")]
pub mod deploying {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/scale.md")]
pub mod scale {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/performance.md")]
pub mod performance {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/discovery.md")]
pub mod discovery {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/streams.md")]
pub mod streams {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/functions.md")]
#[cfg(feature = "macros")]
pub mod functions {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/groups.md")]
pub mod groups {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/pipelines.md")]
pub mod pipelines {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/shards.md")]
pub mod shards {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/roles.md")]
pub mod roles {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/collections.md")]
#[cfg(feature = "macros")]
pub mod collections {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/quorums.md")]
#[cfg_attr(not(feature = "macros"), allow(rustdoc::broken_intra_doc_links))]
pub mod quorums {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/services.md")]
#[cfg_attr(not(feature = "macros"), allow(rustdoc::broken_intra_doc_links))]
pub mod services {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/http.md")]
#[cfg_attr(not(feature = "axum"), allow(rustdoc::broken_intra_doc_links))]
pub mod http {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/embedding.md")]
pub mod embedding {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/storage.md")]
pub mod storage {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/tickets.md")]
pub mod tickets {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/attested.md")]
#[cfg_attr(
    not(all(feature = "cca", feature = "download", feature = "snp", feature = "tdx")),
    allow(rustdoc::broken_intra_doc_links)
)]
pub mod attested {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/zones.md")]
pub mod zones {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/confidential.md")]
#[cfg_attr(not(feature = "tee"), allow(rustdoc::broken_intra_doc_links))]
pub mod confidential {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/testing.md")]
pub mod testing {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/operating.md")]
pub mod operating {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/console.md")]
#[cfg_attr(not(feature = "console"), allow(rustdoc::broken_intra_doc_links))]
pub mod console {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/metrics.md")]
#[cfg(feature = "prometheus")]
pub mod metrics {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/tracing.md")]
#[cfg_attr(not(feature = "opentelemetry"), allow(rustdoc::broken_intra_doc_links))]
pub mod tracing {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/limits.md")]
pub mod limits {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/alerts.md")]
pub mod alerts {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/upgrading.md")]
pub mod upgrading {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/types.md")]
pub mod types {}

#[doc = include_str!("../../docs/links.md")]
#[doc = include_str!("../../docs/porting.md")]
pub mod porting {}
