//! Generates the table of the guide's chapter on metrics.

use std::{env, fs};

use crate::telemetry::{ALL, Labels, Metric, MetricType};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/metrics.md");
const HEAD: &str = "| name | kind | unit | labels | what |\n| --- | --- | --- | --- | --- |\n";

fn row(metric: &Metric) -> String {
    let Metric { name, kind, unit, labels, description } = metric;
    let kind = match kind {
        MetricType::Counter => "counter",
        MetricType::Gauge => "gauge",
    };
    let mut names = labels.names().to_vec();
    if !matches!(labels, Labels::Network | Labels::Reason) {
        names.insert(2, "intent");
    }
    format!("| `{name}` | {kind} | {} | {} | {description} |\n", unit.as_str(), names.join(", "))
}

#[test]
fn guide_table_matches_the_code() {
    let page = fs::read_to_string(PAGE).unwrap();
    let (before, rest) = page.split_once(HEAD).expect("the page has the table's head");
    let length = rest.split_inclusive('\n').take_while(|line| line.starts_with('|')).map(str::len);
    let (rows, after) = rest.split_at(length.sum());
    let generated: String = ALL.iter().map(|metric| row(metric)).collect();
    if env::var_os("MOSAIK_WRITE_DOCS").is_some() {
        return fs::write(PAGE, [before, HEAD, &generated, after].concat()).unwrap();
    }
    assert!(rows == generated, "the table is outdated: run this test with MOSAIK_WRITE_DOCS=1");
}
