//! Dependency requirements of platforms that this test does not run on.

use std::process::Command;

use serde_json::Value;

/// `notify` compiles for a Mac only with one of two features, which no other system needs.
#[test]
fn directories_can_be_watched_on_a_mac() {
    let asked = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1"])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .unwrap();
    let metadata: Value = serde_json::from_slice(&asked.stdout).unwrap();
    let named = |list: &Value, name: &str| {
        let list = list.as_array().into_iter().flatten();
        list.clone().find(|it| it["name"] == name).cloned().unwrap_or_else(|| panic!("no {name}"))
    };
    let notify = named(&named(&metadata["packages"], "mosaik")["dependencies"], "notify");
    let features = notify["features"].as_array().unwrap();
    let watches = |feature: &Value| feature == "macos_fsevent" || feature == "macos_kqueue";
    assert!(features.iter().any(watches), "{features:?}");
}
