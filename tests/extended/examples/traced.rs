//! `cargo run --example traced --features traced`.

use std::process::Command;

use mosaik_tests::{Process, example, secs};

/// Returns the printed tree with letters for the nodes' ids, without times and the group's id. The
/// children of the last handler are sorted, because they begin on different nodes.
fn shape(lines: &[String]) -> Vec<String> {
    let (nodes, tree) = lines.split_at(3);
    let line = |line: &String| {
        let words = line.rsplit_once(" (").unwrap().0.split(' ');
        let words: Vec<_> = words.filter(|word| !word.starts_with("group=")).collect();
        nodes.iter().fold(words.join(" "), |line, node| {
            let (name, id) = node.strip_prefix("node ").unwrap().split_once(" is ").unwrap();
            line.replace(id, name)
        })
    };
    let mut tree: Vec<_> = tree.iter().map(line).collect();
    let confirm = tree.iter().position(|line| line.contains("confirm")).unwrap();
    let confirm = tree.remove(confirm);
    tree[5..].sort();
    tree.push(confirm);
    tree
}

#[test]
fn one_trace_spans_three_nodes_as_the_guide_shows() {
    let mut process = Process::start(&mut Command::new(example("traced"))).unwrap();
    let lines: Vec<_> = std::iter::from_fn(|| process.line_within(secs(60))).collect();
    let status = process.end_within(secs(10)).unwrap();
    assert!(status.is_some_and(|status| status.success()), "{status:?}: {lines:?}");
    let expected = [
        "order node=A",
        "  functions.call function=shop.checkout node=A peer=B",
        "    functions.serve function=shop.checkout node=B peer=A",
        "      functions.call function=shop.reserve node=B peer=C",
        "        functions.serve function=shop.reserve node=C peer=B",
        "          groups.apply node=B peer=C",
        "          groups.apply node=C peer=C",
        "          streams.item",
        "            confirm node=A",
    ];
    assert_eq!(shape(&lines), expected);

    let guide = include_str!("../../../mosaik/docs/tracing.md");
    let shown = guide.split_once("```text\n").unwrap().1.split_once("```").unwrap().0;
    assert_eq!(shape(&shown.lines().map(str::to_owned).collect::<Vec<_>>()), expected);
}
