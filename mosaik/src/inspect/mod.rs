//! Introspection: what any node of the network declares and does, without its types.
//!
//! The [`mosaik` command and the console](crate::guide::operating) are built on it.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> anyhow::Result<()> {
//! # let here = mosaik::Network::builder("inspect-docs").offline().build().await?;
//! # let there = mosaik::Network::builder("inspect-docs").offline().build().await?;
//! let _prices = there.streams().producer::<(String, u32)>().with_stream_id("prices").build()?;
//!
//! let report = here.inspector().describe(there.local().addr()).await?;
//! let stream = &report.producers[0].declaration;
//! assert_eq!(stream.intent.as_deref(), Some("prices"));
//! assert_eq!(stream.schema("datum").unwrap().to_string(), "(String, u32)");
//! # Ok(())
//! # }
//! ```

mod attestation;
mod client;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod overview;
mod protocol;
mod report;
mod server;
mod survey;
mod types;

use std::sync::Arc;

#[cfg(feature = "tee")]
pub(crate) use self::attestation::is_soon;
pub(crate) use self::server::InspectParts;
use self::server::InspectServer;
pub use self::{
    attestation::{AttestationReport, PolicyReport},
    client::{
        BackupProgress, BackupStage, CollectionUpdate, CollectionView, EntryChange, EntryQuery,
        FieldEntries, GroupCall, LinkSpeed, OutboxItems, Pong, ServiceBackup, TapMode,
        TappedDatums, VersionedEntries,
    },
    error::{FailureKind, InspectError, InspectRefusal},
    overview::{
        FlowKind, FlowOverview, FunctionOverview, GroupOverview, GroupStatus, GroupVersion,
        HandlerErrors, HoldOverview, HostOverview, MemberOverview, MemberRole, MemberStatus,
        Overview, PeerOverview, PeerRate, PipelineOverview, RoleFlow, RoleOverview,
        ShardedOverview, StreamOverview, UpgradeOverview,
    },
    report::{NodeHealthReport, NodeReport},
    survey::Survey,
    types::{DeclaredTypes, TypeConflict},
};
use crate::schema::declaration::SchemaChoice;
pub use crate::{
    discovery::roles::RoleReport,
    functions::report::{CallerReport, HandlerReport},
    groups::{
        handles::report::{
            ClientReport, MemberHealthReport, MemberReport, OperationReport, ServiceDelay,
            ServicesReport,
        },
        member::{content::FieldReport, full::BlockingCursor},
        services::outbox::{CursorChange, CursorReport, OutboxReport},
    },
    schema::{
        DynamicValue, ShapeError,
        declaration::{Declaration, TypeReport},
    },
    streams::{
        consumer::report::ConsumerReport,
        producer::report::{BacklogReport, ProducerReport, SubscriptionReport},
    },
    system::memory::MemoryReport,
    transport::{AccessRecord, RotationReport},
};

/// Sends an operator's requests to any node of the network, this one included. Cheap to clone.
///
/// A peer is named by its id or its address, and is dialled if need be. A request times out after
/// 15 s without a response. All futures are cancel safe, except that a change that was sent may
/// still take effect.
#[derive(Clone, derive_more::Debug)]
#[debug("Inspector {{ .. }}")]
pub struct Inspector(Arc<InspectServer>);

impl Inspector {
    /// Starts to serve the requests of peers.
    pub(crate) fn start(parts: InspectParts) -> Self {
        Self(InspectServer::start(parts))
    }

    /// Returns true if this node has a producer, a handler or a member in a zone of this name.
    pub(crate) fn serves_in_zone(&self, zone: &str) -> bool {
        let report = self.0.report(SchemaChoice::None);
        let producers = report.producers.iter().map(|producer| &producer.declaration);
        let handlers = report.handlers.iter().map(|handler| &handler.declaration);
        let members = report.members.iter().map(|member| &member.declaration);
        producers.chain(handlers).chain(members).any(|served| served.zone.as_deref() == Some(zone))
    }
}
