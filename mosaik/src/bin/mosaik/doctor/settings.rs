//! Compares what the nodes declare, and finds what keeps them from working together.

use std::collections::{BTreeMap, BTreeSet};

use mosaik::{
    PeerId, UniqueId,
    groups::{HoldReason, MemberRefusal, Quorum},
    inspect::{
        Declaration, GroupOverview, MemberOverview, MemberReport, MemberRole, MemberStatus,
        Overview, ProducerReport, Survey,
    },
    primitives::ShortFmtExt,
};

use super::{Finding, results, shards, types};
use crate::{
    observer::{Observer, is_command},
    select,
};

/// The most reasons that are shown of a node that is not ready. A host may have one for each shard.
const MAX_REASONS: usize = 5;

pub async fn check(observer: &Observer, survey: &Survey) -> Vec<Finding> {
    let checks = SettingsCheck { observer, survey, overview: observer.overview(survey) };
    let Overview { streams, functions, groups, .. } = &checks.overview;
    let all = [
        ("streams", streams.len(), checks.streams().await),
        ("functions", functions.len(), checks.functions().await),
        ("groups", groups.len(), checks.groups()),
    ];
    let all = all.into_iter().flat_map(|(check, count, findings)| match count {
        _ if survey.reports().next().is_none() => {
            vec![Finding::skipped(check, "no peer has reported")]
        }
        0 => vec![Finding::skipped(check, "there are none")],
        _ if findings.is_empty() => vec![Finding::ok(check, format_args!("{count} checked"))],
        _ => findings,
    });

    let least =
        groups.iter().filter_map(|group| group.tolerated_failures).min().filter(|count| *count > 0);
    let tolerated =
        least.map(|count| format!("failures that each online group tolerates: at least {count}"));

    let all = all.chain(checks.upgrades()).chain(tolerated.map(|text| Finding::ok("quorum", text)));
    all.chain(super::attestation::check(observer, survey))
        .chain(super::encryption::check(observer, survey, &checks.overview.groups))
        .chain(shards::check(observer, survey, &checks.overview))
        .chain(super::roles::check(&checks.overview.roles))
        .chain(super::pipelines::check(observer, &checks.overview.pipelines))
        .chain(super::time::check(observer, survey))
        .chain(super::size::check(&checks.overview.groups))
        .chain(super::size::check_memory(observer, survey))
        .chain(super::services::check(&checks.overview.groups))
        .chain(checks.risks())
        .chain(super::stored::check(observer, survey))
        .collect()
}

/// Returns the findings about groups, attestation, roles, pipelines and readiness alone.
pub fn health(observer: &Observer, survey: &Survey) -> Vec<Finding> {
    // A member that has started with a very wrong clock is unknown to its leader.
    let skew = observer
        .network
        .discovery()
        .clock_skew()
        .borrow()
        .map(|skew| Finding::warning("clock", skew, "correct the clock that is wrong"));

    let checks = SettingsCheck { observer, survey, overview: observer.overview(survey) };
    // `status` shows only the first findings, and a refusal is the cause of those about groups.
    super::attestation::check(observer, survey)
        .into_iter()
        .chain(super::encryption::check(observer, survey, &checks.overview.groups))
        .chain(shards::check(observer, survey, &checks.overview))
        .chain(checks.groups())
        .chain(super::roles::check(&checks.overview.roles))
        .chain(super::pipelines::check(observer, &checks.overview.pipelines))
        .chain(skew)
        .chain(checks.upgrades())
        .chain(super::time::check(observer, survey))
        .chain(super::size::check(&checks.overview.groups))
        .chain(super::size::check_memory(observer, survey))
        .chain(super::services::check(&checks.overview.groups))
        .chain(checks.risks())
        .chain(super::stored::check(observer, survey))
        .collect()
}

/// The peers that have each value of one setting.
type Holders = BTreeMap<String, BTreeSet<PeerId>>;

type GroupNames = BTreeMap<UniqueId, String>;

struct SettingsCheck<'a> {
    observer: &'a Observer,
    survey: &'a Survey,
    overview: Overview,
}

/// Groups peers by a subject and their value of it, and keeps the subjects with several values.
fn disagreements<K: Ord>(all: impl Iterator<Item = (K, String, PeerId)>) -> BTreeMap<K, Holders> {
    let mut subjects = BTreeMap::<K, Holders>::new();
    for (subject, value, peer) in all {
        subjects.entry(subject).or_default().entry(value).or_default().insert(peer);
    }
    subjects.retain(|_, holders| holders.len() > 1);
    subjects
}

fn group_name(names: &GroupNames, id: &UniqueId) -> String {
    names.get(id).cloned().unwrap_or_else(|| id.short().to_string())
}

impl SettingsCheck<'_> {
    fn holders(&self, holders: &Holders) -> String {
        let each = holders
            .iter()
            .map(|(value, peers)| format!("`{value}` on {}", self.observer.titles(peers)));
        each.collect::<Vec<_>>().join("; ")
    }

    /// Reports names that stand for several ids.
    fn compare_ids(
        &self,
        check: &'static str,
        all: &[(PeerId, &Declaration)],
        id_follows_from: &str,
    ) -> Vec<Finding> {
        // One program may use a name twice on purpose; then some node has both ids.
        let named = all.iter().filter_map(|(peer, declaration)| {
            Some((declaration.intent.as_ref()?, declaration.id.short().to_string(), *peer))
        });
        let ids = disagreements(named).into_iter().filter(|(_, holders)| {
            let peers: BTreeSet<_> = holders.values().flatten().collect();
            peers.len() == holders.values().map(BTreeSet::len).sum::<usize>()
        });

        let ids = ids.map(|(name, holders)| {
            let text = format!("{name} has different ids: {}", self.holders(&holders));
            Finding::warning(
                check,
                text,
                format_args!("if they should be one, give them the same {id_follows_from}"),
            )
        });
        ids.collect()
    }

    async fn streams(&self) -> Vec<Finding> {
        const CHECK: &str = "streams";
        let declared = self
            .survey
            .reports()
            .flat_map(|(peer, report)| report.streams().map(move |stream| (peer, stream)));
        let declared: Vec<_> = declared.collect();
        let mut findings = types::check(self.observer, CHECK, &declared).await;
        findings.extend(self.compare_ids(CHECK, &declared, "trust zone"));

        for stream in self.overview.streams.iter().filter(|stream| stream.producers.is_empty()) {
            let name = select::name(&stream.id, &stream.name);
            let peers = self.observer.titles(&stream.consumers);
            let text = format!("{name} has no producer, and is consumed by {peers}");
            findings.push(Finding::warning(
                CHECK,
                text,
                "start a producer, or check the stream's name",
            ));
        }

        for stream in self.overview.streams.iter().filter(|stream| stream.consumers.is_empty()) {
            let name = select::name(&stream.id, &stream.name);
            let peers: BTreeSet<_> =
                stream.producers.iter().map(|producer| producer.peer).collect();
            // Only a producer's report shows the consumers on nodes that do not report.
            if !peers.iter().all(|peer| matches!(self.survey.response(peer), Some(Ok(_)))) {
                continue;
            }

            let peers = self.observer.titles(&peers);
            let text = format!("{name} has no consumer, and is produced by {peers}");
            findings.push(Finding::warning(
                CHECK,
                text,
                "start a consumer, or check the stream's name",
            ));
        }

        for (peer, report) in self.survey.reports() {
            for producer in &report.producers {
                findings.extend(self.backlog(&peer, producer));
            }
            for consumer in &report.consumers {
                findings.extend(consumer.refusals.iter().take(1).map(|(producer, reason)| {
                    let [peer, producer] = [&peer, producer].map(|peer| self.observer.title(peer));
                    let text = format!(
                        "{peer} does not get {} from {producer}: {reason}",
                        consumer.declaration.name()
                    );
                    Finding::warning(
                        CHECK,
                        text,
                        "compare their types, tickets and conditions with `mosaik describe`",
                    )
                }));
            }
        }
        findings
    }

    /// Reports a producer whose items wait for a stalled consumer, or for a share group's next member.
    fn backlog(&self, peer: &PeerId, producer: &ProducerReport) -> Option<Finding> {
        let subject = format!("{} on {}", producer.declaration.name(), self.observer.title(peer));
        let backlog = &producer.backlog;
        if !backlog.stalled.is_empty() {
            let consumers = self.observer.titles(&backlog.stalled);
            let text = format!("{subject} waits for consumers that read nothing, on {consumers}");
            return Some(Finding::warning("streams", text, "find out what their code waits for"));
        }

        (backlog.empty_share_groups > 0).then(|| {
            let text = format!("{subject} has a share group without a member");
            Finding::warning("streams", text, "start one before the producer gives its items up")
        })
    }

    async fn functions(&self) -> Vec<Finding> {
        const CHECK: &str = "functions";
        let declared = self
            .survey
            .reports()
            .flat_map(|(peer, report)| report.functions().map(move |function| (peer, function)));
        let declared: Vec<_> = declared.collect();
        let mut findings = types::check(self.observer, CHECK, &declared).await;
        findings.extend(self.compare_ids(CHECK, &declared, "ticket requirements and trust zone"));

        for function in
            self.overview.functions.iter().filter(|function| function.handlers.is_empty())
        {
            // During a dry run, callers reach handlers that report another id.
            let mut callers = self.survey.reports().flat_map(|(_, report)| &report.callers);
            if callers
                .any(|caller| caller.declaration.id == function.id && !caller.handlers.is_empty())
            {
                continue;
            }

            let name = select::name(&function.id, &function.name);
            let peers = self.observer.titles(&function.callers);
            let text = format!("{name} has no handler, and is called by {peers}");
            findings.push(Finding::warning(
                CHECK,
                text,
                "start a handler, or check the function's name",
            ));
        }

        // No warning, because a caller may exist only for the time of a call.
        let uncalled =
            self.overview.functions.iter().filter(|function| function.callers.is_empty());
        let uncalled: Vec<_> =
            uncalled.map(|function| select::name(&function.id, &function.name)).collect();
        if !uncalled.is_empty() {
            findings.push(Finding::note(
                CHECK,
                format_args!("no node reports a caller of {}", uncalled.join(", ")),
            ));
        }
        findings
    }

    fn groups(&self) -> Vec<Finding> {
        const CHECK: &str = "groups";
        let declared: Vec<_> =
            self.members().map(|(peer, member)| (peer, &member.declaration)).collect();
        let mut findings = self.compare_ids(CHECK, &declared, "key, kind and trust zone");
        findings.extend(types::unreadable(self.observer, CHECK, &declared));

        let names: BTreeMap<_, _> =
            self.overview.groups.iter().map(|group| (group.id, group.title.clone())).collect();
        findings.extend(self.differing_options(&names));
        findings.extend(self.split_groups(&names));

        let services = self.overview.sharded.iter();
        let left_behind = services.flat_map(|service| shards::left_behind(&self.overview, service));
        let left_behind = BTreeSet::from_iter(left_behind.map(|group| group.id));
        for group in self.overview.groups.iter().filter(|group| !left_behind.contains(&group.id)) {
            findings.extend(self.group(group));
        }

        for (peer, member) in self.members() {
            if member.has_storage_failed && member.failure().is_none() {
                let text = format!(
                    "{} cannot store {}",
                    self.observer.title(&peer),
                    member.declaration.name()
                );
                let advice = "see that node's log, and check its data directory and free space";
                findings.push(Finding::problem(CHECK, text, advice));
            }
        }
        findings
    }

    /// Returns each node's report of each of its groups.
    fn members(&self) -> impl Iterator<Item = (PeerId, &MemberReport)> {
        self.survey
            .reports()
            .flat_map(|(peer, report)| report.members.iter().map(move |member| (peer, member)))
    }

    /// Reports the options in which the members of a group must agree, and do not.
    fn differing_options(&self, names: &GroupNames) -> Vec<Finding> {
        const CHECK: &str = "groups";
        let options = disagreements(self.members().flat_map(|(peer, member)| {
            let value =
                move |option| member.declaration.options.get(option).map_or("none", String::as_str);
            // A reader may keep its copy anywhere.
            MemberReport::AGREED_OPTIONS
                .into_iter()
                .filter(move |option| *option != "storage" || !member.is_observer)
                .map(move |option| {
                    ((member.declaration.id, option), value(option).to_owned(), peer)
                })
        }));

        let mut findings = Vec::new();
        for ((id, option), holders) in options {
            let reports = || {
                self.members()
                    .map(|(_, member)| member)
                    .filter(|member| member.declaration.id == id)
            };
            if !reports().any(|member| member.requires_equal(option)) {
                continue;
            }

            let is_strict = reports().any(|member| member.operation.quorum.is_strict());
            let may_differ = match option {
                "quorum" if is_strict => {
                    reports().all(|member| matches!(member.operation.quorum, Quorum::Strict(2..)))
                }
                "quorum" => reports().any(|member| member.operation.quorum == Quorum::Majority),
                "tickets" => reports().any(|member| member.operation.has_dry_run),
                _ => false,
            };
            let is_refused = reports()
                .any(|member| member.health.as_ref().is_none_or(|health| health.is_refused));

            let name = group_name(names, &id);
            let text =
                format!("the members of {name} differ in {option}: {}", self.holders(&holders));
            findings.push(match may_differ && !is_refused {
                true if option == "quorum" && !is_strict => Finding::warning(
                    CHECK,
                    text,
                    "an elastic member goes on without a majority; finish the rollout",
                ),
                true if option == "quorum" => Finding::warning(
                    CHECK,
                    text,
                    "run as many members as the new quorum, and then finish the rollout",
                ),
                true => Finding::warning(CHECK, text, "finish the rollout"),
                false => Finding::problem(
                    CHECK,
                    text,
                    "they do not connect; start all with the same setting",
                ),
            });
        }
        findings
    }

    /// Reports the groups that have several leaders.
    fn split_groups(&self, names: &GroupNames) -> Vec<Finding> {
        let leaders = self
            .members()
            .filter(|(peer, member)| member.is_online && member.leader == Some(*peer));
        let leaders = Vec::from_iter(leaders);

        // Reports are made at different moments, and leadership may have passed on between two.
        let has_successor = |(peer, member): &(PeerId, &MemberReport)| {
            leaders.iter().any(|(other, theirs)| {
                theirs.declaration.id == member.declaration.id
                    && theirs.term > member.term
                    && theirs.voters.contains(peer)
                    && member.voters.contains(other)
            })
        };
        let leaders = leaders.iter().copied().filter(|leader| !has_successor(leader));
        let leaders = leaders.map(|(peer, member)| (member.declaration.id, peer.to_string(), peer));

        let mut findings = Vec::new();
        for (id, holders) in disagreements(leaders) {
            let text = format!(
                "{} has several leaders: {}",
                group_name(names, &id),
                self.observer.titles(holders.values().flatten())
            );
            findings.push(Finding::problem(
                "groups",
                text,
                "the group is split; check that they reach each other. If old members have returned after a restore, stop them. If a node with an empty directory has founded it again, back up both and stop that node. If a node has missed a rotation, restart it with the current --rotated-keys",
            ));
        }
        findings
    }

    /// Reports a group that has failed, refuses a member, has no quorum, or whose results differ.
    fn group(&self, group: &GroupOverview) -> Vec<Finding> {
        const CHECK: &str = "groups";
        let name = &group.title;
        let mut findings = Vec::new();
        let with = |status| group.members.iter().filter(move |member| member.status == status);
        let reason = |peer| group.reasons.get(peer).map_or("", String::as_str);

        for member in with(MemberStatus::Failed) {
            let text = format!(
                "{name} has failed on {}: {}",
                self.observer.title(&member.peer),
                reason(&member.peer)
            );
            findings.push(Finding::problem(
                CHECK,
                text,
                "correct the cause, and restart that node",
            ));
        }
        for member in with(MemberStatus::Refused) {
            let text = format!(
                "{name} refuses {}: {}",
                self.observer.title(&member.peer),
                reason(&member.peer)
            );
            findings.push(Finding::problem(
                CHECK,
                text,
                "stop the rollout, and compare with `mosaik describe`",
            ));
        }
        findings.extend(self.offline_members(group));

        let all = self.observer.titles(group.members.iter().map(|member| &member.peer));
        let is_dead = with(MemberStatus::Unreachable).count() == group.members.len();
        let has_failed = with(MemberStatus::Failed).count() == group.members.len();

        if is_dead {
            let text = format!("no member of {name} responds; its nodes are {all}");
            findings.push(Finding::problem(
                CHECK,
                text,
                "start them; a dead node leaves the catalog after 5 min",
            ));
        } else if group.reported_by.is_some()
            && !group.is_online
            && !has_failed
            && !group.is_closed()
        {
            // Scripts match the name before these words, so the id of a namesake follows them.
            let text = match &group.name {
                Some(shared) if shared != name => {
                    format!("{shared} accepts no commands; the nodes of {name} are {all}")
                }
                _ => format!("{name} accepts no commands; its nodes are {all}"),
            };
            let report =
                group.reported_by.and_then(|peer| select::report(self.survey, &peer, group));
            let lacks_operators =
                report.map(|report| &report.declaration).is_some_and(|declared| {
                    declared.zone.is_some()
                        && !declared.options.contains_key(Declaration::OPERATORS)
                });
            let lacks_document = self.survey.reports().any(|(peer, report)| {
                let mut policies = report.attestation.policies.values();
                group.reported_by == Some(peer) && policies.any(|own| own.document.is_none())
            });
            let quorum = report.map(|report| report.operation.quorum);
            let advice = if lacks_document {
                "its nodes wait for the document of a policy; see `mosaik policy`"
            } else if group.votes > 0 && !self.is_recoverable(group) {
                "only readers have a copy, and no group goes on from that; start its members, on disk \
                with their data directories, or restore a backup with --await-restore. To begin empty, \
                restart the readers too"
            } else if group.votes > 0 && lacks_operators {
                "start enough members for a quorum, and wait while they apply their logs; if they are \
                gone for good, `mosaik groups recover` needs the tickets of the group's zone, since that \
                names no `operators`"
            } else if group.votes > 0 && quorum == Some(Quorum::Majority) {
                "start or reconnect enough members for a majority; if they are gone for good, use \
                `mosaik groups recover`. With `quorum = elastic` it would go on by itself, and could \
                undo acknowledged writes"
            } else if group.votes > 0 {
                "start enough members for a quorum, and wait while they apply their logs; if they are \
                gone for good, use `mosaik groups recover`. Nodes with another secret look the same, \
                so check that they do not run"
            } else {
                "none of them has a state yet; wait while they open their logs, or start the members \
                that have one. If none has, start enough members without --join-only, and \
                restore a backup if you have one"
            };
            findings.push(Finding::problem(CHECK, text, advice));
        }

        let operation = |peer| Some(&select::report(self.survey, &peer, group)?.operation);
        let refusal = group.reported_by.and_then(|peer| operation(peer)?.refusal);
        if let (Some(refusal @ MemberRefusal::Frozen), None) = (refusal, group.sharded_service) {
            let advice =
                format!("restore that backup elsewhere, or run `mosaik groups resume {name}`");
            findings.push(Finding::problem(CHECK, format!("{name} {refusal}"), advice));
        }

        findings.extend(group.members.iter().filter_map(|member| {
            let text = format!(
                "{} has not scrubbed {name}: {}",
                self.observer.title(&member.peer),
                operation(member.peer)?.scrub_error.as_ref()?
            );
            Some(Finding::warning(CHECK, text, "correct the cause; it tries again by itself"))
        }));
        findings.extend(results::check(self.observer, group));
        findings
    }

    /// Returns true if a member that is no reader has a log, and so lists its voters.
    fn is_recoverable(&self, group: &GroupOverview) -> bool {
        let mut reports = group
            .members
            .iter()
            .filter_map(|member| select::report(self.survey, &member.peer, group));
        reports.any(|report| !report.is_observer && !report.voters.is_empty())
    }

    /// Warns of the members that an online group goes on without, unless their node's readiness shows it.
    fn offline_members(&self, group: &GroupOverview) -> Vec<Finding> {
        let name = &group.title;
        let mut findings = Vec::new();
        for member in group.members.iter().filter(|member| member.status == MemberStatus::Offline) {
            let mut peers = self.overview.peers.iter();
            let is_ready = peers.any(|peer| peer.id == member.peer && peer.unready.is_empty());
            if group.is_online
                && is_ready
                && !super::is_moving(group, member)
                && let Some(reason) = group.reasons.get(&member.peer)
            {
                let text =
                    format!("{name} is offline on {}: {reason}", self.observer.title(&member.peer));
                findings.push(Finding::warning("groups", text, "see that node's log"));
            }
        }
        findings
    }

    /// Returns the groups that are no part of a sharded service.
    fn plain_groups(&self) -> impl Iterator<Item = &GroupOverview> {
        self.overview.groups.iter().filter(|group| group.sharded_service.is_none())
    }

    /// Notes each group that waits for its switch.
    fn upgrades(&self) -> impl Iterator<Item = Finding> {
        self.plain_groups().filter_map(|group| {
            let upgrade = group.upgrade.as_ref().filter(|upgrade| !upgrade.holds.is_empty())?;
            let name = &group.title;
            let holds = self.observer.holds(&upgrade.holds);
            let text = format!("{name} works in {}, and waits to switch: {holds}", upgrade.agreed);

            let fails = upgrade.holds.iter().any(|hold| hold.reason == HoldReason::MigrationFails);
            let advice = match upgrade.holds.iter().all(|hold| hold.reason.yields_to_operator()) {
                true => format!("run `mosaik groups upgrade {name}`, or roll back"),
                false if fails => "correct what that member's log names, or roll back".into(),
                false => "run the new program on all members, or roll back".into(),
            };
            Some(Finding { advice: Some(advice), ..Finding::note("upgrade", text) })
        })
    }

    /// Warns of a group that lacks a member or tolerates no failure.
    fn redundancy(&self, group: &GroupOverview) -> Option<Finding> {
        let is_missing =
            |member: &&MemberOverview| member.is_missing() && member.role != MemberRole::Evicted;
        let missing = self
            .observer
            .titles(group.members.iter().filter(is_missing).map(|member| &member.peer));
        let replace = "restart what is missing, or start a new node and use `mosaik remove`";

        let (text, advice) = match (group.tolerated_failures?, missing.is_empty()) {
            (0, true) => {
                ("tolerates no failure".into(), "start more members; three voters tolerate one")
            }
            (0, false) => (format!("tolerates no further failure: it lacks {missing}"), replace),
            (more, false) => (format!("lacks {missing}, and tolerates {more} more"), replace),
            (_, true) => return None,
        };

        let name = &group.title;
        Some(Finding::warning("quorum", format_args!("{name} {text}"), advice))
    }

    /// Warns of groups at risk, of nodes that are not ready, and of clients that are offline.
    fn risks(&self) -> Vec<Finding> {
        let unready = self
            .overview
            .peers
            .iter()
            .filter(|peer| !peer.unready.is_empty() && !is_command(peer, self.survey));
        let findings = unready.map(|peer| {
            let (shown, others) = peer.unready.split_at(peer.unready.len().min(MAX_REASONS));
            let mut text =
                format!("{} is not ready: {}", self.observer.title(&peer.id), shown.join("; "));
            if !others.is_empty() {
                text += &format!("; and {} more, which `mosaik describe` lists", others.len());
            }
            Finding::warning(
                "ready",
                text,
                "stop no other node until it is, unless that reason says to",
            )
        });

        let outages = self.survey.reports().flat_map(|(peer, report)| {
            report.client_outages.iter().map(move |(group, reason)| {
                let text = format!(
                    "a client on {} is offline: {reason} (group {})",
                    self.observer.title(&peer),
                    group.short()
                );
                Finding::problem(
                    "clients",
                    text,
                    "start the group's members, or check the way to them",
                )
            })
        });

        self.plain_groups()
            .filter_map(|group| self.redundancy(group))
            .chain(self.plain_groups().filter_map(|group| critical_domain(self.observer, group)))
            .chain(findings)
            .chain(outages)
            .collect()
    }
}

fn critical_domain(observer: &Observer, group: &GroupOverview) -> Option<Finding> {
    let name = &group.title;
    let text = format!(
        "{name} loses its quorum with the failure domain {}",
        group.critical_domain.as_ref()?
    );

    let catalog = observer.network.discovery().catalog();
    let lacks_domain = |peer: &&PeerId| {
        catalog
            .get(peer)
            .is_some_and(|record| record.label("failure-domain").is_none_or(str::is_empty))
    };
    let members = group.members.iter().filter(|member| member.role != MemberRole::Observer);
    let without = Vec::from_iter(members.map(|member| &member.peer).filter(lacks_domain));

    let advice = match without.is_empty() {
        true => "run healthy members in three domains or more".into(),
        false => format!(
            "give --failure-domain to {}: no vote moves until all have one",
            observer.titles(without)
        ),
    };
    Some(Finding::warning("quorum", text, advice))
}
