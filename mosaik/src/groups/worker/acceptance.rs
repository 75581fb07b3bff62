//! At a leader: decides which commands the group accepts, before they are logged.
//!
//! Members may have stricter or laxer types than their leader. With its verdict in the log, none of them
//! applies a rejected command, and none skips an accepted one.

use crate::{
    groups::{
        MemberState,
        state::{EncodedRun, LogPayload},
    },
    schema::sealed,
    util::fmt::shown,
};

pub(crate) fn accept_run(core: &MemberState, time_us: u64, run: &EncodedRun) -> LogPayload {
    let (config, mut refusal) = (core.config(), None);
    let log = core.formats().log().filter(|log| Some(log.generation) == run.generation());
    let first = &mut refusal;
    let accepts = log.map(|log| {
        move |command: &[u8]| {
            let error = config.formats.check_command(&log.binding, command).err();
            error.map(|error| _ = first.get_or_insert(error)).is_none()
        }
    });
    let payload = sealed::within(config.zone, || LogPayload::of_checked_run(time_us, run, accepts));
    if let Some(error) = refusal.filter(|_| core.health().should_log_rejection()) {
        let (group, name) = (config.id.fmt_short(), &config.title.name);
        tracing::warn!(%group, error = %shown(error), "{name} rejects a write that its leader's types cannot read");
    }
    payload
}
