//! `groups`, and its commands that change a group.

use std::time::Duration;

use anyhow::{Context, ensure};
use mosaik::{
    GroupId, PeerId,
    groups::{GroupKey, MemberRefusal, ResultsReport},
    inspect::{
        GroupOverview, GroupStatus, InspectError, Inspector, MemberOverview, MemberRole,
        MemberStatus, Survey, UpgradeOverview,
    },
    network::CloseReason,
    primitives::ShortFmtExt,
};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::{
    members,
    scrub::{KEYS_ARE_KEPT, ensure_scrubbed, kept_responses},
    service::ServiceRun,
    upgrade,
};
use crate::{
    args::GroupCommand,
    keys::GroupKeys,
    observer::Observer,
    output::{Output, Styled, Tone, list, size},
    select,
};

/// The heading of [`member_cells`].
pub const MEMBER_HEADING: [&str; 5] = ["member", "role", "lag", "build", "status"];

pub async fn list_all(observer: &Observer, out: &Output) -> anyhow::Result<()> {
    let survey = observer.survey().await;
    let groups = observer.overview_with_notes(&survey, out).groups;
    let heading = [
        &["group", "kind", "id", "state", "term", "index", "size", "version", "tolerates"][..],
        &MEMBER_HEADING,
    ];
    let rows = groups.iter().flat_map(|group| rows(observer, group));

    Ok(out.either(&groups, || {
        out.table(&heading.concat(), rows.collect())?;
        print_memory(observer, &survey, out)
    })?)
}

/// Relates the states of each node that has members to its memory.
fn print_memory(observer: &Observer, survey: &Survey, out: &Output) -> std::io::Result<()> {
    let rows = Vec::from_iter(survey.reports().filter_map(|(peer, report)| {
        let memory = report.memory.filter(|_| !report.members.is_empty())?;
        let tone = if memory.is_near_limit() { Tone::Warning } else { Tone::Plain };
        let states = size(report.state_bytes()).into();
        Some(vec![
            observer.title(&peer).into(),
            states,
            tone.of(size(memory.bytes)),
            size(memory.limit).into(),
        ])
    }));

    if rows.is_empty() {
        return Ok(());
    }
    out.line("")?;
    out.table(&["node", "states", "memory", "limit"], rows)
}

/// Returns a row for each member; the first also describes the group.
fn rows(observer: &Observer, group: &GroupOverview) -> Vec<Vec<Styled>> {
    let agreed = group.upgrade.as_ref().map(|upgrade| &upgrade.agreed);
    let mut about = vec![
        Tone::Bold.of(&group.title),
        Styled::from(&group.kind),
        group.id.short().into(),
        status(group),
        group.term.into(),
        group.committed.into(),
        group.state.map_or("-".into(), |state| {
            let tone = if state.is_near_limit() { Tone::Warning } else { Tone::Plain };
            tone.of(size(state.bytes))
        }),
        agreed
            .map_or("-".into(), |version| format!("{} ({})", version.number, version.types).into()),
        tolerance(group.tolerated_failures),
    ];

    let blank = vec![Styled::from(""); about.len()];
    let rows = group.members.iter().map(|member| {
        let mut row = std::mem::replace(&mut about, blank.clone());
        row.extend(member_cells(observer, group, member));
        row
    });
    rows.collect()
}

pub fn status(group: &GroupOverview) -> Styled {
    match group.status {
        GroupStatus::Online => Tone::Good,
        GroupStatus::Unknown => Tone::Warning,
        _ => Tone::Bad,
    }
    .of(group.status)
}

/// Returns the number of further failures that a group tolerates.
pub fn tolerance(failures: Option<usize>) -> Styled {
    match failures {
        None => "-".into(),
        Some(0) => Tone::Warning.of("no failure"),
        Some(1) => "1 failure".into(),
        Some(count) => format!("{count} failures").into(),
    }
}

pub fn member_cells(
    observer: &Observer,
    group: &GroupOverview,
    member: &MemberOverview,
) -> [Styled; 5] {
    let role = if member.role == MemberRole::Leader { Tone::Bold } else { Tone::Plain };
    let lag = member.lag.map_or("-".to_owned(), |lag| lag.to_string());
    let results = group.results.get(&member.peer);
    let build = match results {
        Some(results) if !group.is_collection => results.build.as_str(),
        _ => "",
    };

    let tone = match member.status {
        _ if results.is_some_and(|results| results.problem.is_some()) => Tone::Bad,
        MemberStatus::Online if group.is_unconfirmed(&member.peer) => Tone::Warning,
        MemberStatus::Online => Tone::Plain,
        MemberStatus::Offline | MemberStatus::Unknown => Tone::Warning,
        _ => Tone::Bad,
    };

    let reason =
        group.reasons.get(&member.peer).map(|reason| format!(": {reason}")).unwrap_or_default();
    let upgrade = group.upgrade.as_ref().map(|upgrade| part_in_upgrade(upgrade, member.peer));
    let mut status = vec![format!("{}{reason}{}", member.status, upgrade.unwrap_or_default())];
    let is_online = member.status == MemberStatus::Online;
    status.extend(results.into_iter().flat_map(|results| remarks_on_results(results, is_online)));
    let status = tone.of(status.join("; "));

    [observer.title(&member.peer).into(), role.of(member.role), lag.into(), build.into(), status]
}

/// Returns all that is unusual about a member's results.
pub fn remarks_on_results(results: &ResultsReport, is_online: bool) -> Vec<String> {
    let remarks = [
        (is_online && !results.is_confirmed).then(|| "unconfirmed".into()),
        results.differs_at.map(|index| format!("differs after command {index}")),
        (results.loads > 0).then(|| format!("loads of the leader's state: {}", results.loads)),
        results.recomputed.map(|(first, last)| format!("commands {first} to {last} computed anew")),
        results.problem.as_ref().map(|_| "has a problem: see `mosaik doctor`".into()),
    ];
    remarks.into_iter().flatten().collect()
}

/// Returns the end of a member's status: its version if that is not the agreed one, and its holds.
fn part_in_upgrade(upgrade: &UpgradeOverview, member: PeerId) -> String {
    let own =
        upgrade.others.get(&member).map(|version| format!("; has {version}")).unwrap_or_default();
    match list(upgrade.holds.iter().filter(|hold| hold.peer == member).map(|hold| hold.text)) {
        holds if holds.is_empty() => own,
        holds => format!("{own}; holds the switch back: {holds}"),
    }
}

pub async fn change(observer: &Observer, change: GroupCommand, out: &Output) -> anyhow::Result<()> {
    use GroupCommand::{
        Accept, Evict, RaiseTokens, Recover, ResetTime, Resume, Scrub, StepDown, Upgrade,
    };
    let (StepDown(args)
    | Evict { group: args, .. }
    | Recover(args)
    | Upgrade(args)
    | Accept(args)
    | ResetTime(args)
    | RaiseTokens { group: args, .. }
    | Resume(args)
    | Scrub { group: args, .. }) = &change;

    let keys = GroupKeys::read(observer, &args.keys, out)?;
    let survey = observer.survey().await;
    let overview = observer.overview_with_notes(&survey, out);
    if matches!(change, Upgrade(_) | Resume(_) | Scrub { .. } | Evict { .. })
        && select::has_service(&overview, &args.group)
    {
        let (service, _) = keys.select_service(&survey, &overview, &args.group)?;
        let run = ServiceRun {
            observer,
            survey: &survey,
            overview: &overview,
            service,
            keys: &keys,
            out,
        };
        return run.change(&change).await;
    }
    let group = keys.select(&overview, &args.group)?;
    ensure!(
        group.sharded_service.is_none() || !matches!(change, Upgrade(_)),
        "{} switches together with the other shards; name its service",
        group.title
    );

    let name = group.title.clone();
    let run = ChangeRun { observer, survey: &survey, group, name, keys: &keys, out };
    let (value, text) = match &change {
        StepDown(_) => run.step_down().await?,
        Evict { peer, .. } => run.evict(peer).await?,
        Recover(_) => run.recover().await?,
        Scrub { forget_keys, .. } => return run.scrub(*forget_keys).await,
        Resume(_) => run.resume().await?,
        Upgrade(_) => upgrade::run(observer, &survey, group, &keys, out).await?,
        ResetTime(_) => run.reset_time().await?,
        RaiseTokens { above, .. } => run.raise_tokens(*above).await?,
        Accept(_) => run.accept().await?,
    };
    Ok(out.either(&value, || out.line(text))?)
}

/// The parts that the commands which change a group share. Most return their result as JSON and
/// as text.
struct ChangeRun<'a> {
    observer: &'a Observer,
    survey: &'a Survey,
    group: &'a GroupOverview,
    name: String,
    keys: &'a GroupKeys,
    out: &'a Output,
}

impl ChangeRun<'_> {
    fn leader(&self) -> anyhow::Result<PeerId> {
        self.group.leader.with_context(|| format!("{} has no leader to ask", self.name))
    }

    async fn step_down(&self) -> anyhow::Result<(Value, String)> {
        let &Self { observer, group, ref name, keys, .. } = self;
        let leader = self.leader()?;

        let inspector = observer.inspector();
        let step_down =
            async |key| inspector.step_down(leader, group.id, &GroupKey::new(key)).await;
        let done = keys.try_each(group, step_down).await;
        done.with_context(|| format!("the leader of {name} has not stepped down"))?;

        let next = timeout(observer.timeout, successor(inspector, leader, group.id)).await.ok();
        let title = next.map_or("another voter".to_owned(), |next| observer.title(&next));
        let text = format!("{} has stepped down; {title} leads {name}", observer.title(&leader));
        Ok((json!({ "group": group.id, "previous": leader, "leader": next }), text))
    }

    async fn evict(&self, peer: &str) -> anyhow::Result<(Value, String)> {
        let &Self { observer, survey, group, keys, .. } = self;
        let members = group.members.iter().map(|member| member.peer);
        // Only the leader knows the former members.
        let peer = select::member_among(observer, survey, "member", peer, members)
            .or_else(|unknown| peer.parse().or(Err(unknown)))?;

        let mut text = members::evict(observer, group, keys, peer).await?;
        if group.members.iter().all(|member| member.peer != peer) {
            text += ". It was a former member, which scrubs no longer name: erase its disk";
        }
        Ok((json!({ "group": group.id, "evicted": peer }), text))
    }

    async fn recover(&self) -> anyhow::Result<(Value, String)> {
        let &Self { observer, survey, group, ref name, keys, out } = self;
        ensure!(!group.is_closed(), "{name} has a quorum, and is closed; see `mosaik doctor`");

        // A majority that is only slow to reach must not be taken for dead.
        let (patient, foreign) = tokio::join!(observer.survey_patiently(), foreign_nodes(observer));
        let patient = observer.overview(&patient);
        let is_online = patient.groups.iter().any(|other| other.id == group.id && other.is_online);
        ensure!(!is_online, "{name} has a quorum, and needs no recovery");
        ensure!(
            foreign.is_empty(),
            "{name} may still run at {}, under another secret: give all nodes the same \
             --rotated-secrets. If that is another network, take it out of --bootstrap",
            list(foreign)
        );

        let member = select::operated_member(observer, survey, group, None)?;
        out.confirm(risk_of_recovery(observer, group)).await?;

        let inspector = observer.inspector();
        let recover = async |key| inspector.recover(member, group.id, &GroupKey::new(key)).await;
        let done = keys.try_each(group, recover).await;
        done.with_context(|| format!("{name} is not recovered"))?;

        let text = format!("{name} is recovered, and online at {}", observer.title(&member));
        Ok((json!({ "group": group.id, "member": member }), text))
    }

    /// Prints its result itself, since it then fails if a member has yet to scrub.
    async fn scrub(&self, forget_keys: bool) -> anyhow::Result<()> {
        let &Self { observer, survey, group, ref name, keys, out } = self;
        let member = select::operated_member(observer, survey, group, None)?;
        out.confirm(format_args!("this erases the past of {name}, and its members' damaged logs"))
            .await?;

        let inspector = observer.inspector();
        let kept = kept_responses(forget_keys);
        let scrub = async |key| inspector.scrub(member, group.id, &GroupKey::new(key), kept).await;
        let report =
            keys.try_each(group, scrub).await.with_context(|| format!("{name} is not scrubbed"))?;

        out.either(&report, || {
            out.line(format_args!("{name} is scrubbed on {} members", report.scrubbed.len()))
        })?;
        if !forget_keys {
            out.note(KEYS_ARE_KEPT);
        }
        ensure_scrubbed(observer, &report)
    }

    async fn resume(&self) -> anyhow::Result<(Value, String)> {
        let &Self { observer, survey, group, ref name, keys, out } = self;
        let member = select::operated_member(observer, survey, group, None)?;
        let is_frozen = select::report(survey, &member, group)
            .is_some_and(|report| report.operation.refusal == Some(MemberRefusal::Frozen));
        ensure!(is_frozen, "{name} is not frozen");
        out.confirm(format_args!("{name} accepts writes again, which its final backup lacks"))
            .await?;

        let inspector = observer.inspector();
        let resume =
            async |key| inspector.set_frozen(member, group.id, &GroupKey::new(key), false).await;
        let done = keys.try_each(group, resume).await;
        done.with_context(|| format!("{name} may still be frozen"))?;

        Ok((json!({ "group": group.id }), format!("{name} accepts commands again")))
    }

    async fn reset_time(&self) -> anyhow::Result<(Value, String)> {
        let &Self { observer, survey, group, ref name, keys, out } = self;
        let leader = self.leader()?;
        let report = select::report(survey, &leader, group);
        let report = report.with_context(|| format!("the leader of {name} has not reported"))?;
        let seconds = report.time.as_ref().and_then(|time| time.ahead).with_context(|| {
            format!("the time of {name} is not ahead of its clocks; if those are wrong, correct them first")
        })?;
        out.confirm(format_args!(
            "the timestamps of {name} go back by {seconds} s. Make sure that the clocks are right"
        ))
        .await?;

        let inspector = observer.inspector();
        let reset = async |key| inspector.reset_time(leader, group.id, &GroupKey::new(key)).await;
        let done = keys.try_each(group, reset).await;
        done.with_context(|| format!("the time of {name} is not reset"))?;

        let text = format!("the time of {name} has gone back by {seconds} s; make a new backup");
        Ok((json!({ "group": group.id, "seconds": seconds }), text))
    }

    async fn raise_tokens(&self, above: u64) -> anyhow::Result<(Value, String)> {
        let &Self { observer, group, ref name, keys, out, .. } = self;
        let leader = self.leader()?;
        out.confirm(format_args!(
            "the leases, `once` keys and items of {name} may expire as they did when its time \
             went ahead"
        ))
        .await?;

        let inspector = observer.inspector();
        let raise =
            async |key| inspector.raise_tokens(leader, group.id, &GroupKey::new(key), above).await;
        let done = keys.try_each(group, raise).await;
        done.with_context(|| format!("the tokens of {name} are not raised"))?;

        let text = format!(
            "{name} gives out tokens and offsets above {above}; restart any holders of its locks"
        );
        Ok((json!({ "group": group.id, "above": above }), text))
    }

    async fn accept(&self) -> anyhow::Result<(Value, String)> {
        let &Self { observer, survey, group, ref name, keys, out } = self;
        let leader = self.leader()?;
        let title = observer.title(&leader);
        ensure!(
            select::report(survey, &leader, group).is_some(),
            "{title} leads {name}, and has not reported"
        );
        ensure!(group.is_closed(), "{name} is not closed, and has no results to accept");
        out.confirm(format_args!(
            "{name} goes on with the results of {title}, which replace acknowledged ones. To \
             keep those, run the previous program instead, and give it time to stop"
        ))
        .await?;

        let inspector = observer.inspector();
        let accept =
            async |key| inspector.accept_results(leader, group.id, &GroupKey::new(key)).await;
        let done = keys.try_each(group, accept).await;
        done.with_context(|| format!("{name} has not opened"))?;

        let text = format!("{name} is open, with the results of {title}");
        Ok((json!({ "group": group.id, "leader": leader }), text))
    }
}

fn risk_of_recovery(observer: &Observer, group: &GroupOverview) -> String {
    let missing = group
        .members
        .iter()
        .filter(|member| member.role.votes() && member.status != MemberStatus::Offline);
    let missing = list(missing.map(|member| observer.title(&member.peer)));
    let mail = match group.sharded_service {
        Some(_) => ". Mail to it may be lost, and mail from it may lack its cause",
        None => "",
    };
    format!(
        "{} goes on without {}, and loses the writes that only they hold. If they still run, the \
        writes of one side are lost later{mail}",
        group.title,
        if missing.is_empty() { "its missing voters" } else { &missing },
    )
}

/// Waits until a leader that has stepped down knows the result of the election.
async fn successor(inspector: &Inspector, previous: PeerId, group: GroupId) -> PeerId {
    loop {
        let members =
            inspector.status(previous).await.map(|report| report.members).unwrap_or_default();
        let member = members.iter().find(|member| member.declaration.id == group);
        if let Some(leader) = member.and_then(|member| member.leader)
            && leader != previous
        {
            return leader;
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Returns the bootstrap nodes that respond with another network name or secret.
async fn foreign_nodes(observer: &Observer) -> Vec<String> {
    let pings = observer.ping_bootstrap().await.into_iter();
    pings.filter(|(_, pong)| pong.as_ref().is_err_and(is_foreign)).map(|(node, _)| node).collect()
}

fn is_foreign(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(InspectError::NotAdmitted(CloseReason::DifferentNetwork)))
}
