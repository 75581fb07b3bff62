//! Groups and collections in an overview.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::Serialize;

use super::{UpgradeOverview, by_name};
use crate::{
    discovery::{Catalog, FAILURE_DOMAIN},
    groups::{ResultsReport, types::majority::majority},
    id::{GroupId, PeerId, UniqueId},
    inspect::{MemberReport, ServicesReport, Survey},
    util::fmt::ShortFmtExt,
};

/// One group or collection, as its leader sees it, or else its most advanced member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct GroupOverview {
    /// Its id.
    pub id: GroupId,
    /// Its intent, if a member has reported one.
    pub name: Option<String>,
    /// The text that tells it from all other groups: its name, `NAME@ID` if another has that name too, or
    /// its short id if it has none.
    pub title: String,
    /// See [`MemberReport::kind`].
    pub kind: String,
    /// True for a collection or a replicated struct.
    pub is_collection: bool,
    /// The id of the [service](super::ShardedOverview) of which it is a shard or the directory.
    pub sharded_service: Option<UniqueId>,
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
    /// The member whose report this is. If it is `None`, only the id and the announcing nodes are
    /// known.
    pub reported_by: Option<PeerId>,
    /// Its condition in one word.
    pub status: GroupStatus,
    /// The number of its votes. A majority of them is a quorum.
    pub votes: usize,
    /// The number of further voters that may fail before it loses its quorum; `None` without one.
    pub tolerated_failures: Option<usize>,
    /// A failure domain without which the remaining voters are no quorum.
    pub critical_domain: Option<String>,
    /// For each member that has failed, is refused or is not ready: the reason.
    pub reasons: BTreeMap<PeerId, String>,
    /// The version in which it works; `None` if [no member knows it](MemberReport::upgrade).
    pub upgrade: Option<UpgradeOverview>,
    /// Its services; `None` if none is in use.
    pub services: Option<ServicesReport>,
    /// The size of its state; `None` if no member reports it.
    pub state: Option<crate::groups::StateReport>,
    /// The build and the results of each member that [reports them](MemberReport::results).
    pub results: BTreeMap<PeerId, ResultsReport>,
}

impl GroupOverview {
    /// Returns true if its leader takes no commands because no member has the acknowledged state.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.leader
            .and_then(|leader| self.results.get(&leader))
            .is_some_and(|results| results.is_closed)
    }

    /// Returns true if a member reports that it does not answer from its own state.
    #[must_use]
    pub fn is_unconfirmed(&self, member: &PeerId) -> bool {
        self.results.get(member).is_some_and(|results| !results.is_confirmed)
    }

    /// Returns the member to read a collection from: [`Self::reported_by`], unless that one is
    /// unconfirmed and a confirmed one is online.
    #[must_use]
    pub fn member_to_read(&self) -> Option<PeerId> {
        let online = self.members.iter().filter(|member| member.status == MemberStatus::Online);
        let mut candidates = self.reported_by.into_iter().chain(online.map(|member| member.peer));
        candidates.find(|peer| !self.is_unconfirmed(peer)).or(self.reported_by)
    }
}

/// The condition of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum GroupStatus {
    /// It accepts commands, and has failed on no node.
    Online,
    /// It accepts no commands.
    Offline,
    /// It has failed on at least one node. The others may still accept commands.
    Failed,
    /// No member has reported.
    Unknown,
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
    /// Its condition.
    pub status: MemberStatus,
}

/// The condition of one node's part in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum MemberStatus {
    /// The group accepts its commands.
    Online,
    /// It runs, and the group does not accept its commands.
    Offline,
    /// The others refuse it, since it declares the group differently.
    Refused,
    /// The group has ended on it with an error.
    Failed,
    /// It does not respond, or is no longer in the network.
    Unreachable,
    /// It gives no reports, or was not polled.
    Unknown,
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
    /// It was evicted. It counts among the votes until another node replaces it.
    Evicted,
    /// It is no member and cannot become one: it has failed or is refused.
    None,
    /// No member has reported.
    Unknown,
}

impl MemberOverview {
    /// Returns true if the group lacks this member. A learner or reader that has stopped is not missing:
    /// the leader removes it by itself.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        self.status == MemberStatus::Unreachable
            && !matches!(self.role, MemberRole::Learner | MemberRole::Observer)
    }
}

impl MemberRole {
    /// Returns true for the leader and the other voters.
    #[must_use]
    pub fn votes(self) -> bool {
        matches!(self, Self::Leader | Self::Voter)
    }
}

macro_rules! display_in_lowercase {
    ($($name:ident),*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&format!("{self:?}").to_lowercase())
            }
        }
    )*};
}

display_in_lowercase!(GroupStatus, MemberRole, MemberStatus);

/// The nodes that announce a group, with their reports.
type Announcers<'a> = BTreeMap<PeerId, Option<&'a MemberReport>>;

pub(super) fn groups(catalog: &Catalog, survey: &Survey) -> Vec<GroupOverview> {
    let mut all = BTreeMap::<GroupId, Announcers<'_>>::new();
    for entry in catalog.iter() {
        let peer = *entry.id();
        match survey.response(&peer) {
            Some(Ok(report)) => {
                for member in &report.members {
                    all.entry(member.declaration.id).or_default().insert(peer, Some(member));
                }
            }
            _ => {
                for group in entry.groups().iter() {
                    all.entry(*group).or_default().insert(peer, None);
                }
            }
        }
    }

    let overview =
        |(id, announcers)| (id, GroupReports::new(catalog, survey, announcers).group(id));
    let mut groups = by_name(all.into_iter().map(overview).collect(), |group| &group.name);

    for namesakes in groups.chunk_by_mut(|a, b| a.name == b.name) {
        let is_unique = namesakes.len() == 1;
        for group in namesakes {
            group.title = match &group.name {
                Some(name) if is_unique => name.clone(),
                Some(name) => format!("{name}@{}", group.id.short()),
                None => group.id.short().to_string(),
            };
        }
    }
    groups
}

/// All that is known about one group.
struct GroupReports<'a> {
    catalog: &'a Catalog,
    survey: &'a Survey,
    announcers: Announcers<'a>,
    /// The report of the leader, or else of the most advanced member.
    best: Option<(PeerId, &'a MemberReport)>,
}

impl<'a> GroupReports<'a> {
    fn new(catalog: &'a Catalog, survey: &'a Survey, announcers: Announcers<'a>) -> Self {
        let reports = announcers.iter().filter_map(|(peer, report)| Some((*peer, (*report)?)));
        let best = reports.max_by_key(|(peer, report)| {
            let fits = report
                .health
                .as_ref()
                .is_none_or(|health| health.failure.is_none() && !health.is_refused);
            (
                report.is_online,
                fits,
                !report.voters.is_empty(),
                report.term,
                report.leader == Some(*peer),
                report.committed,
            )
        });
        Self { catalog, survey, announcers, best }
    }

    fn report(&self, peer: &PeerId) -> Option<&'a MemberReport> {
        *self.announcers.get(peer)?
    }

    /// Returns a node's status, and the reason for it if one is known.
    fn status(&self, peer: &PeerId) -> (MemberStatus, Option<String>) {
        let Some(report) = self.report(peer) else {
            return match self.survey.response(peer) {
                _ if self.catalog.get(peer).is_none() => (MemberStatus::Unreachable, None),
                Some(Err(error)) if error.is_silence() => (MemberStatus::Unreachable, None),
                Some(Ok(_)) => (MemberStatus::Offline, Some("it has not opened the group".into())),
                _ => (MemberStatus::Unknown, None),
            };
        };
        if let Some(failure) = report.failure() {
            return (MemberStatus::Failed, Some(failure.to_owned()));
        }

        // The report is older than the best one, which names its node as the leader of a later term.
        if self.best.is_some_and(|(_, best)| {
            best.is_online && best.leader == Some(*peer) && best.term > report.term
        }) {
            return (MemberStatus::Unknown, Some("its report is from before its election".into()));
        }

        let unready = report.health.as_ref().and_then(|health| health.unready.clone());
        let differs = |option: &&str| {
            let value = |member: &'a MemberReport| member.declaration.options.get(*option);
            report.requires_equal(option)
                && self.best.is_some_and(|(_, best)| value(best) != value(report))
        };
        let option = MemberReport::AGREED_OPTIONS.into_iter().find(differs);

        let status = match report.health.as_ref().is_some_and(|health| health.is_refused) {
            true => MemberStatus::Refused,
            false if report.is_online => MemberStatus::Online,
            false => MemberStatus::Offline,
        };
        (status, unready.or(option.map(|option| format!("it differs from the others in {option}"))))
    }

    /// Returns the roles of the members in the best report.
    fn roles(&self) -> BTreeMap<PeerId, MemberRole> {
        let Some((_, best)) = self.best else { return BTreeMap::new() };
        let mut roles: BTreeMap<_, _> =
            best.voters.iter().map(|voter| (*voter, MemberRole::Voter)).collect();
        let evicted = best.health.iter().flat_map(|health| &health.evicted);
        roles.extend(evicted.map(|peer| (*peer, MemberRole::Evicted)));

        // A node that has restarted is a learner, and cannot cast the vote of its earlier run.
        for peer in &best.learners {
            let is_observer = self.report(peer).is_some_and(|report| report.is_observer);
            let role = if is_observer { MemberRole::Observer } else { MemberRole::Learner };
            roles.insert(*peer, role);
        }

        // Followers name a leader for some time after it is gone.
        let leads = |peer: &PeerId| match self.report(peer) {
            Some(own) if own.leader == Some(*peer) => true,
            _ => self.status(peer).0 == MemberStatus::Unknown,
        };
        roles.extend(best.leader.filter(leads).map(|peer| (peer, MemberRole::Leader)));
        roles
    }

    /// Returns the view of the best report, or else that of any member that fits the group.
    fn upgrade(&self, members: &[MemberOverview]) -> Option<UpgradeOverview> {
        let fits = |member: &&MemberOverview| {
            !matches!(member.status, MemberStatus::Failed | MemberStatus::Refused)
        };
        let status = |peer| Some((peer, self.report(&peer)?.upgrade.as_ref()?));
        let all: Vec<_> =
            members.iter().filter(fits).filter_map(|member| status(member.peer)).collect();

        let is_best = |peer| self.best.is_some_and(|(best, _)| best == peer);
        let (peer, status) = all.iter().max_by_key(|(peer, _)| is_best(*peer))?;
        let mut upgrade = UpgradeOverview::of(*peer, status);
        for (peer, status) in &all {
            upgrade.add(*peer, status);
        }
        Some(upgrade)
    }

    fn critical_domain(&self, report: &MemberReport, members: &[MemberOverview]) -> Option<String> {
        let domain = |member: &MemberOverview| {
            self.catalog.get(&member.peer)?.label(FAILURE_DOMAIN).filter(|label| !label.is_empty())
        };
        let domains = Vec::from_iter(available_voters(members).map(domain));
        let outside =
            |domain: &&str| domains.iter().filter(|other| **other != Some(domain)).count();
        let largest = domains.iter().flatten().copied().min_by_key(outside)?;
        (outside(&largest) < majority(report.voters.len())).then(|| largest.into())
    }

    /// Returns the role of a node that is no member in the best report; `None` if it is left out.
    fn unlisted_role(&self, peer: &PeerId, status: MemberStatus) -> Option<MemberRole> {
        if self.best.is_none() {
            return Some(MemberRole::Unknown);
        }

        match status {
            // Only the record of a dead node is left.
            MemberStatus::Unreachable => None,
            MemberStatus::Failed | MemberStatus::Refused => Some(MemberRole::None),
            // A reader that tails a member.
            MemberStatus::Online if self.report(peer)?.is_observer => Some(MemberRole::Observer),
            _ => Some(MemberRole::Joining),
        }
    }

    /// Returns the members in the order of their roles, and the known reasons for their statuses.
    fn members(&self) -> (Vec<MemberOverview>, BTreeMap<PeerId, String>) {
        let roles = self.roles();
        let lags: BTreeMap<_, _> =
            self.best.iter().flat_map(|(_, best)| best.lags.iter().copied()).collect();
        let peers: BTreeSet<_> = roles.keys().chain(self.announcers.keys()).collect();

        let mut members = Vec::new();
        let mut reasons = BTreeMap::new();
        for &peer in peers {
            let (status, reason) = self.status(&peer);
            let role = roles.get(&peer).copied().or_else(|| self.unlisted_role(&peer, status));
            let Some(role) = role else { continue };

            let lag = if role == MemberRole::Leader { Some(0) } else { lags.get(&peer).copied() };
            members.push(MemberOverview { peer, role, lag, status });
            if let Some(reason) = reason {
                reasons.insert(peer, reason);
            }
        }

        members.sort_by_key(|member| member.role);
        (members, reasons)
    }

    fn group(&self, id: GroupId) -> GroupOverview {
        let (reported_by, best) = self.best.unzip();
        let (members, reasons) = self.members();

        let online = best.filter(|report| report.is_online);
        let is_online = online.is_some();
        let status = match best {
            None => GroupStatus::Unknown,
            _ if members.iter().any(|member| member.status == MemberStatus::Failed) => {
                GroupStatus::Failed
            }
            _ if is_online => GroupStatus::Online,
            _ => GroupStatus::Offline,
        };

        let results = |peer: &PeerId| Some((*peer, self.report(peer)?.results.clone()?));
        let mut reports = self.announcers.values().flatten();
        GroupOverview {
            id,
            name: reports.find_map(|report| report.declaration.intent.clone()),
            title: String::new(),
            sharded_service: None,
            kind: best.map_or("group", |report| &report.kind).to_owned(),
            is_collection: best.is_some_and(|report| !report.fields.is_empty()),
            leader: members
                .iter()
                .find(|member| member.role == MemberRole::Leader)
                .map(|member| member.peer),
            term: best.map_or(0, |report| report.term),
            committed: best.map_or(0, |report| report.committed),
            is_online,
            reported_by,
            status,
            votes: best.map_or(0, |report| report.voters.len()),
            tolerated_failures: online.map(|report| tolerated(report, &members)),
            critical_domain: online.and_then(|report| self.critical_domain(report, &members)),
            upgrade: self.upgrade(&members),
            services: best.and_then(|report| report.services.clone()),
            state: best.and_then(|report| report.state),
            results: self.announcers.keys().filter_map(results).collect(),
            members,
            reasons,
        }
    }
}

fn available_voters(members: &[MemberOverview]) -> impl Iterator<Item = &MemberOverview> {
    use MemberStatus::{Offline, Online, Unknown};
    members
        .iter()
        .filter(|member| member.role.votes() && matches!(member.status, Online | Offline | Unknown))
}

/// Returns the failures that an online group tolerates: as its member reports them, or fewer if the
/// survey has found voters missing since.
fn tolerated(report: &MemberReport, members: &[MemberOverview]) -> usize {
    let found = available_voters(members).count().saturating_sub(majority(report.voters.len()));
    let reported = report.health.as_ref().and_then(|health| health.tolerated_failures);
    reported.map_or(found, |reported| reported.min(found))
}
