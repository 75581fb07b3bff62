//! Follows the tutorial: its files and patches give a program for each step, and the last is the example.

use std::{
    fs,
    io::Write,
    net::{SocketAddr, TcpListener},
    path::Path,
    process::{Command, Stdio},
};

use mosaik_tests::{Process, cargo, eventually, http_get, http_request, secs, unique_name};

use super::{read, root};

/// Writes the package as it is after each step, to `folder/1` and so on.
fn write_steps(folder: &Path) {
    let page = read(&root().join("mosaik/docs/tutorial.md"));
    let sections = Vec::from_iter(page.split("\n## ").skip(1));
    for step in 1..=sections.len() {
        let package = folder.join(step.to_string());
        fs::create_dir_all(package.join("src")).unwrap();
        sections[..step].iter().for_each(|section| follow(section, &package));
    }
}

fn follow(section: &str, package: &Path) {
    let mut last_quote = "";
    for part in section.split("```") {
        if let Some(code) = part.strip_prefix("rust\n") {
            fs::write(package.join(last_quote), code).unwrap();
        } else if let Some(patch) = part.strip_prefix("diff\n") {
            let mut git = Command::new("git");
            git.arg("apply").env("GIT_CEILING_DIRECTORIES", package.parent().unwrap());
            let mut git = git.current_dir(package).stdin(Stdio::piped()).spawn().unwrap();
            git.stdin.take().unwrap().write_all(patch.as_bytes()).unwrap();
            assert!(git.wait().unwrap().success(), "{patch}");
        }
        last_quote = part.rsplit('`').nth(1).unwrap_or_default();
        let copied = part.split_once("\nCopy ").and_then(|(_, rest)| rest.split_once(" from "));
        for file in copied.unwrap_or_default().0.split('`').skip(1).step_by(2) {
            fs::copy(root().join("examples/shop").join(file), package.join("src").join(file))
                .unwrap();
        }
    }
}

#[test]
fn last_step_is_the_example() {
    let folder = tempfile::tempdir().unwrap();
    write_steps(folder.path());
    for file in fs::read_dir(root().join("examples/shop")).unwrap().map(Result::unwrap) {
        assert_eq!(read(&folder.path().join("8/src").join(file.file_name())), read(&file.path()));
    }
}

/// Builds the steps as the examples `shop-1` to `shop-7`. Their package joins a copy of this workspace,
/// so that the dependencies have the features with which they are built already.
fn build_steps(target: &Path) {
    let workspace = target.join("tutorial");
    let _ = fs::remove_dir_all(&workspace);
    write_steps(&workspace.join("shop"));
    #[cfg(unix)]
    for member in ["mosaik", "mosaik-macros", "examples", "tests", "ui-tests"] {
        std::os::unix::fs::symlink(root().join(member), workspace.join(member)).unwrap();
    }
    fs::copy(root().join("Cargo.lock"), workspace.join("Cargo.lock")).unwrap();
    let members = read(&root().join("Cargo.toml")).replace("members = [", "members = [\"shop\", ");
    fs::write(workspace.join("Cargo.toml"), members).unwrap();

    let page = read(&root().join("mosaik/docs/tutorial.md"));
    let dependencies = page.split("```").find_map(|it| it.strip_prefix("toml")).unwrap();
    let mut manifest = format!("[package]\nname = 'shop'\nedition = '2024'{dependencies}");
    let mut build = cargo();
    build.current_dir(&workspace).args(["build", "--target-dir"]).arg(target);
    // Step 6 adds only the test, which runs with the example.
    for step in [1, 2, 3, 4, 5, 7] {
        manifest += &format!("[[example]]\nname = 'shop-{step}'\npath = '{step}/src/main.rs'\n");
        build.args(["--example", &format!("shop-{step}")]);
    }
    fs::write(workspace.join("shop/Cargo.toml"), manifest.replace("mosaik/mosaik", "mosaik"))
        .unwrap();
    assert!(build.status().unwrap().success());
}

/// `tests/console/shop.mjs` runs the demo of steps 7 and 8.
#[tokio::test]
#[ignore = "compiles six programs, on Unix"]
async fn each_step_runs() {
    build_steps(target());

    // The steps of the servers and of the API node.
    for (servers, api) in [(1, 3), (4, 4), (5, 5)] {
        let network = unique_name();
        let start = |step, args: &[&str]| Process::start(&mut shop(step, &network, args)).unwrap();
        let _servers = if servers == 1 {
            // Later clusters would take the ports 8080 and 8081.
            let cluster = start(1, &["--local-cluster", "--console=false"]);
            assert_succeeds(start(2, &["--role", "api"]));
            vec![cluster]
        } else {
            Vec::from([(); 3].map(|()| start(servers, &["--role", "server"])))
        };

        let address = free_address();
        let mut command = shop(api, &network, &["--role", "api"]);
        command.env("MOSAIK_ROLE_INDEX", (address.port() - 8080).to_string());
        let _api = Process::start(&mut command).unwrap();
        await_ready(address).await;

        assert_sells_once(address, api);
        if api == 5 {
            assert_mails(start(5, &["--role", "mailer"]));
        }
    }

    subcommands_run_their_roles().await;
}

async fn subcommands_run_their_roles() {
    let (network, address) = (unique_name(), free_address());
    let start = |args: &[&str]| Process::start(&mut shop(7, &network, args)).unwrap();
    let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let paths = folders.each_ref().map(|folder| folder.path().to_str().unwrap());
    let _servers = paths.map(|path| start(&["server", "--data-dir", path]));
    let _api = start(&["api", &address.to_string()]);
    await_ready(address).await;

    assert_succeeds(start(&["open", "7", "19.90"]));
    assert_sells_once(address, 7);
    assert_eq!(post(address, "/orders", 3, 8, "Ada").0, 409, "only `open` adds seats");
    assert_mails(start(&["mailer"]));

    let address = free_address();
    let _second_api = start(&["--role", "api", "--port", &address.port().to_string()]);
    await_ready(address).await;
}

fn target() -> &'static Path {
    Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap()
}

fn shop(step: u8, network: &str, args: &[&str]) -> Command {
    let mut command = Command::new(target().join(format!("debug/examples/shop-{step}")));
    command.args(args).args(["--network", network]);
    command
}

fn free_address() -> SocketAddr {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
}

async fn await_ready(api: SocketAddr) {
    let is_ready = || http_get(api, "/readyz").is_ok_and(|response| response.0 == 200);
    eventually(secs(30), "the API node is ready", is_ready).await;
}

fn post(api: SocketAddr, path: &str, key: u8, seat: u32, buyer: &str) -> (u16, String) {
    let headers = format!("Idempotency-Key: {key}\r\nContent-Type: application/json\r\n");
    let body = format!(r#"{{"seat": {seat}, "buyer": "{buyer}"}}"#);
    http_request(api, &format!("POST {path}"), &headers, &body).unwrap()
}

fn assert_sells_once(api: SocketAddr, step: u8) {
    if step >= 4 {
        assert_eq!(post(api, "/holds", 0, 7, "Ada").0, 200);
        assert_eq!(post(api, "/orders", 0, 7, "Bob").0, 409);
    }

    let order = post(api, "/orders", 1, 7, "Ada");
    assert!(order.1.contains("21.39250"), "{order:?}");
    assert_eq!(post(api, "/orders", 1, 7, "Ada"), order);
    assert_eq!(post(api, "/orders", 2, 7, "Ada").0, 409);
}

fn assert_succeeds(mut process: Process) {
    assert!(process.end_within(secs(30)).unwrap().unwrap().success());
}

fn assert_mails(mailer: Process) {
    assert!(mailer.line_within(secs(30)).unwrap().ends_with("for \"Ada\""));
}
