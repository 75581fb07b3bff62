//! The parts that the scrubs of a group and of a service share.

use anyhow::ensure;
use mosaik::groups::{KeptResponses, ScrubReport};

use crate::{observer::Observer, output::list};

pub const KEYS_ARE_KEPT: &str =
    "the responses that `once` keeps are not erased; --forget-keys does that";

pub const fn kept_responses(forget_keys: bool) -> KeptResponses {
    if forget_keys { KeptResponses::Forget } else { KeptResponses::Keep }
}

pub fn ensure_scrubbed(observer: &Observer, report: &ScrubReport) -> anyhow::Result<()> {
    let pending =
        list(report.pending.iter().map(|(peer, why)| format!("{} ({why})", observer.title(peer))));
    ensure!(pending.is_empty(), "these members scrub as soon as they can: {pending}");
    Ok(())
}
