//! The snapshot of an orderly stop, so that the next build applies no acknowledged command again.

use tokio::time::{timeout, timeout_at};

use crate::groups::{
    commands::applier::ReplicaApplier,
    consensus::raft::{FreshSnapshot, RaftNode, Role, SnapshotPurpose},
    storage::DiskStore,
    worker::context::WorkerContext,
};

/// Stores the state of a member that stops, or warns that it could not.
pub(in crate::groups::worker) async fn snapshot_at_stop(
    cx: &WorkerContext,
    node: &RaftNode,
    store: &DiskStore,
) {
    #[cfg(any(test, feature = "faults"))]
    if crate::test_hooks::faults::is_present(crate::test_hooks::faults::Fault::SkipsStopSnapshot) {
        return;
    }
    if cx.config().is_collection() {
        return;
    }

    // The departure may have used up its own time.
    let shutdown = cx.core.shutdown();
    let deadline = shutdown.leave_by() + (shutdown.end() - shutdown.leave_by()) / 2;
    let cause = match timeout_at(deadline, store_state(cx, node, store)).await {
        Ok(Ok(())) => return,
        Ok(Err(cause)) => cause,
        Err(_) => "time has run out; raise --shutdown-timeout".into(),
    };

    tracing::warn!(group = %cx.group(), "{} stops without a snapshot, so the next build applies its \
        last commands again: {cause}. \
        Unless other confirmed members run, restart it with the same build", cx.name());
}

async fn store_state(cx: &WorkerContext, node: &RaftNode, store: &DiskStore) -> Result<(), String> {
    let view = node.current_view().clone();
    if view.is_stalled {
        return Err("it waits for `apply` to return, a query, or memory".into());
    }

    node.hold_commands(true);
    if view.role == Role::Leader
        && let Some(end) = node.log_end()
    {
        // Followers may answer the commands that are in flight.
        let _ = timeout(node.timing().heartbeat, node.wait_applied(end)).await;
    }

    let results = cx.core.results();
    results.update(|state| state.is_stopping = true);
    let frozen = FreshSnapshot::freeze(node, |_: &ReplicaApplier| ()).await;
    node.shutdown().await;

    // The previous program can still compute the acknowledged state from the files as they are.
    let is_of_other_build = results.read(|state| {
        state.confirmation.unconfirmed().is_some_and(|range| range.is_of_other_build)
    });
    match frozen {
        Some((snapshot, ())) if snapshot.has_new_commands() && !is_of_other_build => {
            let encoded = snapshot.encode(SnapshotPurpose::Compaction, cx.core.tasks()).await;
            let snapshot = encoded.map_err(|error| error.to_string())?;
            snapshot.store().await.map_err(|error| error.to_string())?;
        }
        // What it has answered before a crash is still only in its log.
        None if !results.read(|state| state.confirmation.has_stopped_in_order) => return Ok(()),
        _ => {}
    }

    store.mark_stopped(node.me()).await.map_err(|error| error.to_string())
}
