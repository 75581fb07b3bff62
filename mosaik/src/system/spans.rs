//! All spans of a node, with their names and fields.

use std::fmt::Display;

use tracing::{
    Level, Span, debug_span,
    field::{DisplayValue, Empty, display},
    level_filters::LevelFilter,
};

use crate::{
    id::{GroupId, NetworkId, PeerId, StreamId},
    util::fmt::Short,
};

/// The target of the spans around tasks, which may last as long as their node.
const TASKS: &str = "mosaik::tasks";
/// The target of the spans that are part of a distributed trace.
const TRACE: &str = "mosaik::trace";

/// The bytes of an id that are printed.
type ShortId = [u8; 5];

/// The ids of what a task or a span belongs to. They are formatted only for an enabled span.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SpanIds {
    network: Option<ShortId>,
    node: Option<ShortId>,
    peer: Option<ShortId>,
    stream: Option<ShortId>,
    group: Option<ShortId>,
}

impl SpanIds {
    pub(crate) fn of_node(network: &NetworkId, node: &PeerId) -> Self {
        Self { network: short(network.as_bytes()), node: short(node.as_bytes()), ..Self::default() }
    }

    pub(crate) fn with_peer(self, peer: &PeerId) -> Self {
        Self { peer: short(peer.as_bytes()), ..self }
    }

    pub(crate) fn with_stream(self, stream: &StreamId) -> Self {
        Self { stream: short(stream.as_bytes()), ..self }
    }

    pub(crate) fn with_group(self, group: &GroupId) -> Self {
        Self { group: short(group.as_bytes()), ..self }
    }
}

fn short(id: &[u8; 32]) -> Option<ShortId> {
    id.first_chunk().copied()
}

fn field(id: Option<ShortId>) -> Option<DisplayValue<Short<ShortId>>> {
    id.map(|id| display(Short(id)))
}

/// Returns false if no subscriber takes debug-level spans.
pub(crate) fn may_be_enabled() -> bool {
    Level::DEBUG <= LevelFilter::current()
}

/// Returns the span around a task, named by the part of the task's name before the first dot. It
/// has no parent, which it would keep open for as long as the task runs.
pub(crate) fn task(task: &'static str, ids: &SpanIds) -> Span {
    if !may_be_enabled() {
        return Span::none();
    }

    // The name of a span is a constant of its call site.
    macro_rules! span {
        ($name:literal) => {
            debug_span!(
                target: TASKS,
                parent: None,
                $name,
                task,
                network = field(ids.network),
                node = field(ids.node),
                peer = field(ids.peer),
                stream = field(ids.stream),
                group = field(ids.group),
            )
        };
    }

    match task.split_once('.').map_or(task, |(subsystem, _)| subsystem) {
        "transport" | "sim" => span!("transport"),
        "discovery" => span!("discovery"),
        "streams" => span!("streams"),
        "functions" => span!("functions"),
        "groups" => span!("groups"),
        "pipelines" => span!("pipelines"),
        "collections" => span!("collections"),
        "telemetry" => span!("telemetry"),
        "inspect" => span!("inspect"),
        "console" => span!("console"),
        _ => span!("network"),
    }
}

/// Returns the span that adds a group's name to the log lines of its worker, at every level.
pub(crate) fn group(name: &str) -> Span {
    tracing::error_span!(target: "mosaik::groups", "group", name = %name)
}

/// Returns the span around a call at its caller, over all attempts.
pub(crate) fn call(function: &str, ids: &SpanIds) -> Span {
    debug_span!(
        target: TRACE,
        "functions.call",
        function = %function,
        network = field(ids.network),
        node = field(ids.node),
        peer = Empty,
    )
}

/// Adds the handler that was tried last to the span of a [`call`].
pub(crate) fn record_peer(span: &Span, peer: &PeerId) {
    span.record("peer", field(short(peer.as_bytes())));
}

/// Returns the span around a call at its handler. `trace` is the caller's context.
pub(crate) fn serve(function: &str, ids: &SpanIds, trace: Option<&impl Display>) -> Span {
    debug_span!(
        target: TRACE,
        parent: None,
        "functions.serve",
        function = %function,
        network = field(ids.network),
        node = field(ids.node),
        peer = field(ids.peer),
        trace = trace.map(display),
    )
}

/// Returns the span in which a member applies a traced call, whose first command has `index`.
pub(crate) fn apply(ids: &SpanIds, index: u64, trace: &impl Display) -> Span {
    debug_span!(
        target: TRACE,
        parent: None,
        "groups.apply",
        group = field(ids.group),
        index,
        network = field(ids.network),
        node = field(ids.node),
        peer = field(ids.peer),
        %trace,
    )
}

/// Returns the span in which a consumer handles a traced item.
pub(crate) fn item(trace: &impl Display) -> Span {
    debug_span!(target: TRACE, parent: None, "streams.item", %trace)
}

/// Returns the span around an item of a pipeline at its source, over all stages and the end.
pub(crate) fn pipeline_item(pipeline: &str, item: &impl Display, ids: &SpanIds) -> Span {
    debug_span!(
        target: TRACE,
        "pipelines.item",
        %pipeline,
        %item,
        network = field(ids.network),
        node = field(ids.node),
    )
}
