//! `groups`, `groups step-down` and `groups evict`.

use std::time::Duration;

use anyhow::Context;
use mosaik::{
    GroupId, GroupKey, PeerId,
    inspect::{GroupOverview, Inspector, MemberRole},
    primitives::ShortFmtExt,
};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::{
    args::GroupCommand,
    observer::Observer,
    output::{Output, Styled, Tone},
    select,
};

pub async fn list_all(observer: &Observer, out: &Output) -> anyhow::Result<()> {
    let groups = observer.overview_with_notes(&observer.survey().await, out).groups;
    let heading = ["group", "kind", "id", "state", "term", "index", "member", "role", "lag"];
    let rows = groups.iter().flat_map(|group| rows(observer, group));
    Ok(out.either(&groups, || out.table(&heading, rows.collect()))?)
}

/// Returns a row for each member; the first also describes the group.
fn rows(observer: &Observer, group: &GroupOverview) -> Vec<Vec<Styled>> {
    let mut about = vec![
        Tone::Bold.of(select::name(&group.id, &group.name)),
        Styled::from(&group.kind),
        group.id.short().into(),
        match (group.reported_by, group.is_online) {
            (None, _) => Tone::Warning.of("unknown"),
            (_, true) => Tone::Good.of("online"),
            (_, false) => Tone::Bad.of("offline"),
        },
        group.term.into(),
        group.committed.into(),
    ];
    let rows = group.members.iter().map(|member| {
        let mut row = std::mem::replace(&mut about, vec!["".into(); 6]);
        let tone = if member.role == MemberRole::Leader { Tone::Bold } else { Tone::Plain };
        let lag = member.lag.map_or("-".to_owned(), |lag| lag.to_string());
        row.extend([observer.title(&member.peer).into(), tone.of(member.role), lag.into()]);
        row
    });
    rows.collect()
}

pub async fn change(observer: &Observer, change: GroupCommand, out: &Output) -> anyhow::Result<()> {
    let (GroupCommand::StepDown(args) | GroupCommand::Evict { group: args, .. }) = &change;
    let groups = observer.overview_with_notes(&observer.survey().await, out).groups;
    let group =
        select::one("group", &args.group, groups, |it| (it.id.to_string(), it.name.clone()))?;
    let name = select::name(&group.id, &group.name);
    let key =
        select::group_key(args, &group)?.or(group.is_collection.then(|| name.as_str().into()));
    let key =
        key.with_context(|| format!("{name} needs its key: use --key-file or MOSAIK_GROUP_KEY"))?;
    let (key, inspector) = (GroupKey::new(key), observer.inspector());
    let leader = group.leader.with_context(|| format!("{name} has no leader to ask"))?;
    match &change {
        GroupCommand::StepDown(_) => {
            let done = inspector.step_down(leader, group.id, &key).await;
            done.with_context(|| format!("the leader of {name} has not stepped down"))?;
            let next = timeout(observer.timeout, successor(inspector, leader, group.id)).await.ok();
            let title = next.map_or("another voter".to_owned(), |next| observer.title(&next));
            let text =
                format!("{} has stepped down; {title} leads {name}", observer.title(&leader));
            let value = json!({ "group": group.id, "previous": leader, "leader": next });
            out.either(&value, || out.line(text))?;
        }
        GroupCommand::Evict { peer, .. } => {
            let members = group.members.iter().map(|member| member.peer);
            let peer = select::peer_among(observer, "member", peer, members)?;
            let title = observer.title(&peer);
            let done = inspector.evict(leader, group.id, &key, peer).await;
            done.with_context(|| format!("{title} was not evicted from {name}"))?;
            let text = format!("{title} was evicted from {name}");
            out.either(&json!({ "group": group.id, "evicted": peer }), || out.line(text))?;
        }
    }
    Ok(())
}

/// Waits until a leader that has stepped down knows the result of the election.
async fn successor(inspector: &Inspector, previous: PeerId, group: GroupId) -> PeerId {
    loop {
        let members = inspector.status(previous).await.map(|it| it.members).unwrap_or_default();
        let member = members.iter().find(|it| it.declaration.id == group);
        if let Some(leader) = member.and_then(|it| it.leader).filter(|it| *it != previous) {
            return leader;
        }
        sleep(Duration::from_millis(50)).await;
    }
}
