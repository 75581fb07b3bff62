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
    static BUILT: Mutex<BTreeMap<&str, PathBuf>> = Mutex::new(BTreeMap::new());
    let mut built = BUILT.lock().unwrap_or_else(PoisonError::into_inner);
    built.entry(name).or_insert_with(|| build(name)).clone()
}

fn build(name: &str) -> PathBuf {
    let mut cargo = cargo();
    cargo.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    cargo.args([
        "build",
        "--locked",
        "--message-format=json-render-diagnostics",
        "--example",
        name,
    ]);
    // With the features of this test's own build, the library is not compiled again.
    cargo.args(cfg!(feature = "workspace").then_some("--workspace"));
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
    // Build scripts watch the variables that cargo and `.ci/timed` have set for this test, and would run again.
    cargo.env_remove("RUSTC_BOOTSTRAP");
    for (key, _) in env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|it| key.to_string_lossy().starts_with(it))
        {
            cargo.env_remove(key);
        }
    }
    cargo
}
