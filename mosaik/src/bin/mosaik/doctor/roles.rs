//! Lists the roles that have fewer ready nodes than their program wants.

use mosaik::inspect::RoleOverview;

use super::Finding;

pub const CHECK: &str = "roles";

pub fn check(roles: &[RoleOverview]) -> Vec<Finding> {
    let lacking = roles.iter().filter(|role| role.lacks_nodes());
    let findings = lacking.map(|RoleOverview { name, wanted, ready, .. }| {
        let text = match ready.len() {
            0 => format!("{name} has no ready node, and wants {wanted}"),
            count => format!("{name} has {count} of {wanted} nodes ready"),
        };
        let advice = format!(
            "start a node with --role {name}; `mosaik peers` shows those that are not ready"
        );
        Finding::warning(CHECK, text, advice)
    });
    findings.collect()
}
