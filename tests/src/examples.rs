//! The programs in `examples/`, as users build them.

use std::{
    collections::BTreeMap,
    env,
    path::PathBuf,
    process::Command,
    sync::{Mutex, PoisonError},
};

use serde_json::Value;

/// Returns the path of an example. Builds it first, unless `cargo test` has.
///
/// # Panics
/// If it does not compile.
pub fn example(name: &'static str) -> PathBuf {
    build_once(name, &[])
}

/// Like [`example`], for one that needs a feature which only the extended tests turn on.
pub fn example_with_features(name: &'static str) -> PathBuf {
    build_once(name, &["--workspace"])
}

fn build_once(name: &'static str, options: &[&str]) -> PathBuf {
    static BUILT: Mutex<BTreeMap<&str, PathBuf>> = Mutex::new(BTreeMap::new());
    let mut built = BUILT.lock().unwrap_or_else(PoisonError::into_inner);
    built.entry(name).or_insert_with(|| build(name, options)).clone()
}

fn build(name: &str, options: &[&str]) -> PathBuf {
    let mut cargo = cargo();
    cargo.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    cargo.args([
        "build",
        "--locked",
        "--message-format=json-render-diagnostics",
        "--example",
        name,
    ]);
    cargo.args(options);
    cargo.args((!cfg!(debug_assertions)).then_some("--release"));
    let output = cargo.output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let executable =
        |line: &str| Some(serde_json::from_str::<Value>(line).ok()?["executable"].as_str()?.into());
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .rev()
        .find_map(executable)
        .expect("cargo names it")
}

/// Returns a command that runs cargo from within a test.
#[must_use]
pub fn cargo() -> Command {
    let mut cargo = Command::new(env!("CARGO"));
    // Build scripts watch the variables that cargo has set for this test, and would run again.
    for (key, _) in env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|it| key.to_string_lossy().starts_with(it))
        {
            cargo.env_remove(key);
        }
    }
    cargo
}
