//! Warns of a group that starts empty while the data directory holds one of the same name.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;

use crate::groups::{
    Access, GroupCaller, MemberState, Storage, storage::DiskStore, worker::closed_namesake,
};

/// The time in which a program that uses one name with several keys opens the others.
const OPENING: Duration = Duration::from_secs(1);

/// Returns the task that looks for a namesake of a new member, and stores the member's own name and types.
/// A member that `has_node_key` founds nothing beside a namesake, and needs no warning.
pub(crate) fn watch(
    core: Arc<MemberState>,
    store: DiskStore,
    has_node_key: bool,
) -> impl Future<Output = ()> {
    let is_stored = store.read(&core.config().id, |member| member.last_index()).flatten().is_some();
    async move {
        tokio::join!(store_name(&core, &store), async {
            if !is_stored && !has_node_key {
                sleep(OPENING).await;
                warn_of_namesake(&core, &store);
            }
        });
    }
}

async fn store_name(core: &MemberState, store: &DiskStore) {
    let config = core.config();
    if config.storage != Storage::Disk {
        return;
    }

    // A reader that tails, or whose group is in memory, is online too, but stores nothing.
    let is_stored = || core.node().is_some() && store.read(&config.id, |_| ()).is_some();
    _ = core
        .conditions()
        .subscribe()
        .wait_for(|status| status.serves(Access::Call) && is_stored())
        .await;

    let name = &config.title.name;
    let types = store.store_types(&config.id, (config.format(), config.types()));
    if let Err(error) = store.store_name(&config.id, name).await.and(types.await) {
        tracing::warn!(%error, "the name of {name} cannot be stored");
    }
}

fn warn_of_namesake(core: &GroupCaller, store: &DiskStore) {
    let config = core.config();
    if let Some(stored) = closed_namesake(core, store) {
        tracing::warn!(
            group = %config.id.fmt_short(),
            "{} starts empty, while the data directory holds one of that name under another key \
            (group {}); to use that state, open it with its key, and as the same kind",
            config.title.name,
            stored.fmt_short(),
        );
    }
}
