//! Compares the states of members on demand, for tests that have all nodes in one process.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::time::{sleep, timeout};

use crate::groups::{
    Groups, MemberState,
    replica::state::{Control, LogPayload},
};

/// The longest wait for a group to commit the checkpoint. After it the comparison fails.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_millis(100);
/// The time that members get to reach the checkpoint and to exchange their digests.
const EXCHANGE: Duration = Duration::from_secs(5);

/// Logs a checkpoint in each group of these nodes. The error is the first divergence that a member
/// has found, then or before, or the reason why there was no checkpoint.
pub(crate) async fn compare_states(nodes: &[&Groups]) -> Result<(), String> {
    let members: Vec<_> = nodes.iter().flat_map(|groups| groups.0.members()).collect();
    let running = || members.iter().filter(|member| member.failure().is_none());
    let ids: BTreeSet<_> = running().map(|member| member.config().id).collect();
    if ids.is_empty() {
        return Err("the nodes run no group; keep its handles until the check".into());
    }

    for id in ids {
        let group: Vec<_> = running().filter(|member| member.config().id == id).collect();
        let name = group.first().map(|member| member.config().title.name.clone());
        timeout(COMMIT_TIMEOUT, log_checkpoint(&group)).await.map_err(|_| {
            format!("{} has no leader with a quorum among the nodes", name.unwrap_or_default())
        })?;
    }

    sleep(EXCHANGE).await;
    let finding = members
        .iter()
        .find_map(|member| member.results().read(|state| state.findings.first.clone()));
    finding.map_or(Ok(()), Err)
}

async fn log_checkpoint(members: &[&Arc<MemberState>]) {
    loop {
        for member in members {
            let entry = LogPayload::control(member.now_us(), &Control::MixedCheckpoint);
            if let Some(node) = member.node()
                && let Ok(proposal) = node.propose(entry).await
                && proposal.committed().await.is_ok()
            {
                return;
            }
        }
        sleep(RETRY).await;
    }
}
