//! Checks the state of an unconfirmed member before it is backed up.

use std::time::Duration;

use tokio::time::timeout;

use crate::groups::{
    BackupError, MemberState,
    commands::notices::{WorkerNotice, notify_leader},
    member::results::ResultsState,
    types::index::Index,
};

/// The longest wait for the checkpoint that an unconfirmed member's backup needs.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(60);

/// On an unconfirmed member: waits for a checkpoint that shows its state at `index` to be the group's.
/// `replacements` is their number from before that state was read.
pub(crate) async fn verify_state(
    core: &MemberState,
    index: Index,
    replacements: u64,
) -> Result<(), BackupError> {
    let incarnation = core.node().ok_or_else(|| BackupError::offline(core))?.incarnation();
    if !notify_leader(core, &WorkerNotice::Compare { incarnation }) {
        return Err(BackupError::offline(core));
    }

    let differs = |state: &ResultsState| {
        state.confirmation.differs_at().is_some()
            || state.confirmation.replacements() != replacements
    };
    let mut states = core.results().subscribe();
    let decided = states.wait_for(|state| differs(state) || state.confirmation.matched() >= index);
    match timeout(VERIFY_TIMEOUT, decided).await {
        Ok(Ok(state)) if !differs(&state) => Ok(()),
        _ => Err(BackupError::State(
            "this member's state is not confirmed; make the backup on the leader".into(),
        )),
    }
}
