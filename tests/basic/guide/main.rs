//! README and guide: each example that they show is a part of a test here, and each link leads
//! somewhere.

#![allow(dead_code, reason = "some examples only compile")]
#![allow(clippy::pedantic, clippy::unwrap_used, reason = "they are written to be read")]

mod alerts;
mod collections;
mod deploying;
mod discovery;
mod functions;
mod groups;
mod http;
mod layers;
mod metrics;
mod networks;
mod operating;
mod pipelines;
mod quorums;
mod roles;
mod services;
mod shards;
mod storage;
mod streams;
mod testing;
mod tickets;
mod tracing;
mod tutorial;
mod types;
mod upgrading;

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Returns a network that no other run of the tests shares, on this machine or its LAN.
fn own(name: &str) -> mosaik::UniqueId {
    static RUN: std::sync::LazyLock<mosaik::UniqueId> =
        std::sync::LazyLock::new(mosaik::UniqueId::random);
    RUN.derive(name)
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The documents outside the guide.
const DOCUMENTS: [&str; 11] = [
    "README.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "mosaik/FORMATS.md",
    "mosaik/INSIDE.md",
    "examples/README.md",
    "mosaik/benches/README.md",
    "tests/README.md",
    "tests/reach/README.md",
    "tests/campaigns/src/faults/README.md",
];

/// The chapters of the guide, and the other documents.
fn pages() -> Vec<PathBuf> {
    let chapters = fs::read_dir(root().join("mosaik/docs")).unwrap();
    let chapters = chapters.map(|entry| entry.unwrap().path());
    let chapters = chapters.filter(|path| path.extension() == Some("md".as_ref()));
    let chapters = chapters.filter(|path| path.file_stem() != Some("links".as_ref()));
    chapters.chain(DOCUMENTS.map(|file| root().join(file))).collect()
}

/// Code without what depends on how far it is indented.
fn plain(code: &str) -> String {
    code.chars().filter(|it| !it.is_whitespace() && *it != ',').collect()
}

/// The blocks of a page that are Rust.
fn examples(page: &str) -> impl Iterator<Item = &str> {
    let blocks = page.split("\n```rust").skip(1);
    blocks.map(|rest| {
        let (info, rest) = rest.split_once('\n').unwrap();
        assert_eq!(info, "", "a test says how it is run");
        rest.split_once("\n```").unwrap().0
    })
}

#[test]
fn each_example_is_a_part_of_a_test() {
    let mut count = 0;
    for path in pages() {
        let (page, name) =
            (read(&path), path.file_stem().unwrap().to_str().unwrap().to_lowercase());
        let mut blocks = examples(&page).peekable();
        // The tutorial's own test compiles its blocks.
        if blocks.peek().is_none() || name == "tutorial" {
            continue;
        }
        let suite = if matches!(name.as_str(), "attested" | "confidential" | "zones") {
            "extended"
        } else {
            "basic"
        };
        let test = format!("tests/{suite}/guide/{name}.rs");
        let sources = match name.as_str() {
            "getting-started" => vec!["examples/getting-started.rs"],
            "embedding" => vec![
                "examples/archive/main.rs",
                "examples/archive/ledger.rs",
                "examples/archive/archiver.rs",
            ],
            "readme" => vec!["examples/counter.rs"],
            "roles" => vec!["examples/rollup/main.rs", test.as_str()],
            "services" => {
                vec!["examples/shop/mailer.rs", "examples/archive/ledger.rs", test.as_str()]
            }
            _ => vec![test.as_str()],
        };
        let tests: String = sources.iter().map(|file| plain(&read(&root().join(file)))).collect();
        for block in blocks {
            // What a test has between two paragraphs is not shown.
            let mut rest = &tests[..];
            for paragraph in block.split("\n\n") {
                assert!(!paragraph.lines().any(|line| line.starts_with("# ")), "{paragraph}");
                let found = rest.split_once(&plain(paragraph));
                rest = found.unwrap_or_else(|| panic!("{name}: no test has\n{paragraph}")).1;
            }
            count += 1;
        }
    }
    assert!(count > 30, "{count}");
}

/// What a heading is called in links.
fn anchor(heading: &str) -> String {
    let letters = heading.trim().to_lowercase();
    let letters = letters.chars().filter(|it| it.is_alphanumeric() || " -_".contains(*it));
    letters.map(|it| if it == ' ' { '-' } else { it }).collect()
}

fn assert_leads_somewhere(page: &Path, link: &str) {
    if link.contains("://") {
        return;
    }
    let (file, place) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.into() } else { page.with_file_name(file) };
    assert!(target.exists(), "{}: {link}", page.display());
    if !place.is_empty() {
        let text = read(&target);
        let headings = text.lines().filter_map(|line| line.strip_prefix('#'));
        let mut anchors = headings.map(|heading| anchor(heading.trim_start_matches('#')));
        assert!(anchors.any(|it| it == place), "{}: {link}", page.display());
    }
}

#[test]
fn each_link_leads_somewhere_in_files_and_in_the_documentation() {
    let items = read(&root().join("mosaik/docs/links.md"));
    for path in pages() {
        let page = read(&path);
        let definitions: Vec<(&str, &str)> =
            page.lines().filter_map(|line| line.strip_prefix('[')?.split_once("]: ")).collect();
        for (label, target) in &definitions {
            assert_leads_somewhere(&path, target);
            assert!(page.contains(&format!("][{label}]")), "{}: {label} is unused", path.display());
            assert!(items.contains(&format!("[{label}]: ")), "links.md lacks {label}");
        }
        for rest in page.split("](").skip(1) {
            let link = rest.split_once(')').unwrap().0;
            assert!(!link.contains("::"), "{}: {link} leads nowhere in a file", path.display());
            assert_leads_somewhere(&path, link);
        }
        for rest in page.split("][").skip(1) {
            let label = rest.split_once(']').unwrap().0;
            let is_link = label.contains("::");
            let is_known = definitions.iter().any(|(known, _)| *known == label);
            assert!(!is_link || is_known, "{}: {label} is not defined", path.display());
        }
    }
    for line in items.lines() {
        let (label, item) = line.split_once("]: ").unwrap();
        assert!(item.contains("crate::"), "links.md: {line} is no item");
        let is_used = pages().iter().any(|path| read(path).contains(&format!("{label}]: ")));
        assert!(is_used, "links.md: {label} is unused");
    }
}
