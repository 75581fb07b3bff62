//! Groups and collections in an overview.

use std::{collections::BTreeMap, fmt};

use serde::Serialize;

use super::by_name;
use crate::{
    discovery::Catalog,
    id::{GroupId, PeerId},
    inspect::{MemberReport, Survey},
};

/// One group or collection, as its leader sees it, or else its most advanced member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct GroupOverview {
    /// Its id.
    pub id: GroupId,
    /// Its intent, if a member has reported one.
    pub name: Option<String>,
    /// See [`MemberReport::kind`].
    pub kind: String,
    /// True for a collection or a replicated struct.
    pub is_collection: bool,
    /// Its leader.
    pub leader: Option<PeerId>,
    /// The leader's term.
    pub term: u64,
    /// The index of the last applied command.
    pub committed: u64,
    /// True if it accepts commands.
    pub is_online: bool,
    /// Its members and the nodes that want to join, the leader first.
    pub members: Vec<MemberOverview>,
    /// The member whose report this is: the one to read a collection from. If it is `None`, only
    /// the id and the announcing nodes are known.
    pub reported_by: Option<PeerId>,
}

/// One node's part in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct MemberOverview {
    /// The node.
    pub peer: PeerId,
    /// Its role.
    pub role: MemberRole,
    /// The number of log entries that it lacks, if the leader has reported.
    pub lag: Option<u64>,
}

/// The role of a node in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum MemberRole {
    /// It votes and leads.
    Leader,
    /// It votes.
    Voter,
    /// It receives the log, and may become a voter.
    Learner,
    /// It only reads.
    Observer,
    /// It announces the group, and is not known as a member.
    Joining,
}

impl fmt::Display for MemberRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// The nodes that announce a group, with their reports.
type Announcers<'a> = BTreeMap<PeerId, Option<&'a MemberReport>>;

pub(super) fn groups(catalog: &Catalog, survey: &Survey) -> Vec<GroupOverview> {
    let mut all = BTreeMap::<GroupId, Announcers<'_>>::new();
    for entry in catalog.iter() {
        let peer = *entry.id();
        let mut add = |group, report| all.entry(group).or_default().insert(peer, report);
        match survey.response(&peer) {
            Some(Ok(report)) => {
                report.members.iter().for_each(|it| _ = add(it.declaration.id, Some(it)));
            }
            _ => entry.groups().iter().for_each(|group| _ = add(*group, None)),
        }
    }
    let all = all.into_iter().map(|(id, announcers)| (id, group(id, &announcers)));
    by_name(all.collect(), |group| &group.name)
}

fn group(id: GroupId, announcers: &Announcers<'_>) -> GroupOverview {
    let reports = || announcers.iter().filter_map(|(peer, report)| Some((*peer, (*report)?)));
    let best = reports()
        .max_by_key(|(peer, it)| (it.is_online, it.term, it.leader == Some(*peer), it.committed));
    let (reported_by, best) = best.unzip();
    let mut roles: BTreeMap<_, _> =
        announcers.keys().map(|it| (*it, MemberRole::Joining)).collect();
    let mut lags = BTreeMap::new();
    if let Some(best) = best {
        for &peer in &best.learners {
            let is_observer =
                announcers.get(&peer).copied().flatten().is_some_and(|it| it.is_observer);
            roles
                .insert(peer, if is_observer { MemberRole::Observer } else { MemberRole::Learner });
        }
        roles.extend(best.voters.iter().map(|peer| (*peer, MemberRole::Voter)));
        roles.extend(best.leader.map(|peer| (peer, MemberRole::Leader)));
        lags.extend(best.lags.iter().copied().chain(best.leader.map(|peer| (peer, 0))));
    }
    let member = |(peer, role)| MemberOverview { peer, role, lag: lags.get(&peer).copied() };
    let mut members: Vec<_> = roles.into_iter().map(member).collect();
    members.sort_by_key(|member| member.role);
    GroupOverview {
        id,
        name: reports().find_map(|(_, report)| report.declaration.intent.clone()),
        kind: best.map_or("group", |it| &it.kind).to_owned(),
        is_collection: best.is_some_and(|it| !it.fields.is_empty()),
        leader: best.and_then(|it| it.leader),
        term: best.map_or(0, |it| it.term),
        committed: best.map_or(0, |it| it.committed),
        is_online: best.is_some_and(|it| it.is_online),
        members,
        reported_by,
    }
}
