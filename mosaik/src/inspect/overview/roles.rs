//! The roles in an overview.

use std::collections::BTreeSet;

use serde::Serialize;

use super::PeerOverview;
use crate::{
    discovery::{MAX_ROLES, PeerEntry},
    id::PeerId,
    inspect::{RoleReport, Survey},
};

/// One role, and the nodes that run it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RoleOverview {
    /// Its name.
    pub name: String,
    /// The number of nodes that should run it. If builds differ, it is the lowest that one declares.
    pub wanted: u16,
    /// The nodes that run it.
    pub nodes: BTreeSet<PeerId>,
    /// Those of them that have reported that they are ready, or that refuse all reports.
    pub ready: BTreeSet<PeerId>,
}

impl RoleOverview {
    /// Returns true if fewer nodes are ready than wanted.
    #[must_use]
    pub fn lacks_nodes(&self) -> bool {
        self.ready.len() < usize::from(self.wanted)
    }
}

/// Returns the roles that any node declares, so that one without nodes is known too.
pub(super) fn declared(survey: &Survey) -> Vec<RoleReport> {
    let mut all = Vec::<RoleReport>::new();
    let reported = survey.reports().flat_map(|(_, report)| &report.roles);
    for role in reported.filter(|role| role.has_valid_name()) {
        match all.iter().position(|known| known.name == role.name) {
            Some(known) => all[known].wanted = all[known].wanted.min(role.wanted),
            None if all.len() < MAX_ROLES => all.push(role.clone()),
            None => {}
        }
    }
    all
}

/// Returns the roles of one node. If it has reported none, its tags stand for them.
pub(super) fn of_peer(declared: &[RoleReport], record: &PeerEntry, survey: &Survey) -> Vec<String> {
    let runs = |role: &&RoleReport| match survey.response(record.id()) {
        Some(Ok(report)) if !report.roles.is_empty() => {
            report.roles.iter().any(|own| own.is_own && own.name == role.name)
        }
        _ => record.tags().contains(&role.tag()),
    };
    declared.iter().filter(runs).map(|role| role.name.clone()).collect()
}

pub(super) fn roles(
    declared: Vec<RoleReport>,
    peers: &[PeerOverview],
    survey: &Survey,
) -> Vec<RoleOverview> {
    let mut all = Vec::new();
    for RoleReport { name, wanted, .. } in declared {
        let running = peers.iter().filter(|peer| peer.roles.contains(&name));
        let nodes = running.clone().map(|peer| peer.id).collect();
        let ready = running.filter(|peer| is_ready(peer, survey));
        let ready = ready.map(|peer| peer.id).collect();

        all.push(RoleOverview { name, wanted, nodes, ready });
    }
    all
}

fn is_ready(peer: &PeerOverview, survey: &Survey) -> bool {
    survey.response(&peer.id).is_some() && !peer.is_silent && peer.unready.is_empty()
}
