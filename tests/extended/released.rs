//! The data directory of 0.1.0. The nodes of the last release are tested by the scenario `rollout` of
//! the fault harness.

use std::{fs, path::Path};

use mosaik_tests::{lone, private_dir, secs, unique_name, unix::set_mode, within};

/// The files of a node's data directory as commit 97981d3 writes them, and the id that they keep.
const FILES: [(&str, &str); 3] = [
    ("node.key", "0707070707070707070707070707070707070707070707070707070707070707\n"),
    ("node.start", "32503680000000000\n"),
    ("node.lock", ""),
];
const ID: &str = "ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c";

fn start_in(dir: &Path) -> u64 {
    fs::read_to_string(dir.join("node.start")).unwrap().trim_end().parse().unwrap()
}

#[tokio::test]
#[cfg_attr(not(unix), ignore = "needs Unix")]
async fn data_directory_of_an_earlier_release_opens() {
    let dir = private_dir().unwrap();
    for (name, content) in FILES {
        let path = dir.path().join(name);
        fs::write(&path, content).unwrap();
        set_mode(path, 0o600).unwrap();
    }
    let before = start_in(dir.path());
    let node = lone(&unique_name()).data_dir(dir.path()).build().await.unwrap();
    assert_eq!(node.local().id().to_string(), ID);
    within(secs(5), "the shutdown", node.shutdown()).await;
    assert!(start_in(dir.path()) > before, "a run begins after those of the earlier release");
    assert_eq!(fs::read_to_string(dir.path().join("node.key")).unwrap(), FILES[0].1);
}
