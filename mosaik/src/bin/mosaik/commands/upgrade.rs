//! `groups upgrade`.

use anyhow::{Context, bail, ensure};
use mosaik::{
    groups::GroupKey,
    inspect::{GroupOverview, MemberStatus, Survey},
};
use serde_json::{Value, json};

use crate::{keys::GroupKeys, observer::Observer, output::Output, select};

/// Has a group switch to its members' types. Returns the result as JSON and as text.
pub async fn run(
    observer: &Observer,
    survey: &Survey,
    group: &GroupOverview,
    keys: &GroupKeys,
    out: &Output,
) -> anyhow::Result<(Value, String)> {
    let name = &group.title;
    let mut member = select::operated_member(observer, survey, group, None)?;
    let Some(upgrade) = &group.upgrade else {
        bail!("{name} accepts no commands; see `mosaik doctor`");
    };

    let holds =
        observer.holds(upgrade.holds.iter().filter(|hold| !hold.reason.yields_to_operator()));
    ensure!(
        holds.is_empty(),
        "{name} stays in {}: {holds}; run the new program on all members, and `mosaik remove` those \
        that are gone for good",
        upgrade.agreed,
    );

    // Members that wait for a migration are offline.
    let can_switch = group.is_online || !upgrade.holds.is_empty();
    ensure!(can_switch, "{name} accepts no commands; see `mosaik doctor`");
    for refused in group.members.iter().filter(|refused| refused.status == MemberStatus::Refused) {
        out.note(format_args!(
            "{name} refuses {}; see `mosaik doctor`",
            observer.title(&refused.peer)
        ));
    }

    // Only a member that has the new types knows when the group has switched to them.
    let writes =
        |peer| select::report(survey, peer, group).is_some_and(|report| !report.is_observer);
    let newer = upgrade.others.iter().find(|(peer, _)| writes(*peer));
    let (version, text) = match newer {
        Some((peer, version)) => {
            member = *peer;
            (version, format!("{name} has switched to {version}"))
        }
        None => {
            let version = &upgrade.agreed;
            (version, format!("{name} works in {version}; there is nothing to switch to"))
        }
    };

    let request =
        async |key| observer.inspector().upgrade(member, group.id, &GroupKey::new(key)).await;
    keys.try_each(group, request).await.with_context(|| format!("{name} has not switched"))?;
    Ok((json!({ "group": group.id, "has_switched": newer.is_some(), "version": version }), text))
}
