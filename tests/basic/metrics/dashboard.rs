//! The Grafana dashboard asks only for metrics that exist.

use std::collections::BTreeSet;

#[test]
fn every_name_in_the_dashboard_is_exported() {
    let rows = include_str!("../../../mosaik/docs/metrics.md").lines();
    let exported = rows.filter_map(|row| {
        let name = row.strip_prefix("| `mosaik.")?.split('`').next()?.replace('.', "_");
        let lacks_suffix = row.contains("| counter |") && !name.ends_with("_total");
        Some(if lacks_suffix { format!("mosaik_{name}_total") } else { format!("mosaik_{name}") })
    });
    let exported: BTreeSet<String> = exported.collect();
    let dashboard = include_str!("../../../mosaik/docs/grafana.json");
    assert!(serde_json::from_str::<serde_json::Value>(dashboard).unwrap()["panels"].is_array());
    let words = dashboard.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    let asked: BTreeSet<&str> = words.filter(|word| word.starts_with("mosaik_")).collect();
    let unknown: Vec<_> = asked.iter().filter(|name| !exported.contains(**name)).collect();
    assert!(asked.len() > 30 && unknown.is_empty(), "{unknown:?}");
}
