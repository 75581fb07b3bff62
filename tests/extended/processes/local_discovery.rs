//! Processes of one user, which find each other through a directory.

use std::{fs, path::Path};

use mosaik_tests::{NodeProcess, eventually, private_dir, secs, unique_name};

fn watcher(name: &str, dir: &Path) -> NodeProcess {
    let dir = dir.to_str().expect("a path of ASCII characters");
    NodeProcess::start(env!("CARGO_BIN_EXE_test-node"), &[name, "watch", dir])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(unix), ignore = "needs Unix")]
async fn two_processes_find_each_other_and_what_a_dead_one_left_is_removed() {
    let (name, dir) = (unique_name(), private_dir().unwrap());
    let mut a = watcher(&name, dir.path());
    let b = watcher(&name, dir.path());
    let (id_a, id_b) = (a.ticket().id(), b.ticket().id());
    assert_eq!(a.line(), format!("discovered {id_b}"));
    assert_eq!(b.line(), format!("discovered {id_a}"));
    // A killed process leaves its entry behind; its lock is free.
    a.kill();
    let c = watcher(&name, dir.path());
    let of_network = fs::read_dir(dir.path()).unwrap().next().unwrap().unwrap().path();
    let stale = of_network.join(format!("{id_a}.entry"));
    let removed = || !stale.exists();
    eventually(secs(5), "the removal of what is stale", removed).await;
    let id_c = c.ticket().id();
    assert_eq!(b.line(), format!("discovered {id_c}"));
    // It may still discover the dead peer later, until that record is purged.
    assert_eq!(c.line(), format!("discovered {id_b}"));
}
