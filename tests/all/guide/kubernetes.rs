//! The pods of `kubernetes.yaml`, as processes on loopback. `.ci/run` checks the file's schema.

use std::{
    fs,
    path::Path,
    process::{self, Command},
};

use mosaik_tests::{
    Process, eventually, http_get, private_dir, secs,
    unix::{set_mode, symlink},
};

const MANIFEST: &str = include_str!("../../../mosaik/docs/kubernetes.yaml");
const PROGRAM: &str = env!("CARGO_BIN_EXE_stored-node");

/// Returns the values of all fields with this name.
fn values(field: &str) -> impl Iterator<Item = &'static str> {
    MANIFEST.lines().filter_map(move |line| line.trim().strip_prefix(field)?.strip_prefix(": "))
}

/// Returns the text that stands for a pod's host and its colon. The address is this process's own, and
/// the port is raised by 20,000, since a service of the machine may listen on all addresses.
fn host(pod: usize) -> String {
    let [.., high, low] = process::id().to_be_bytes();
    format!("127.{}.{high}.{low}:2", 100 + pod)
}

/// Runs the commands at the top of the manifest, and leaves the files as the Secret's volume has them.
fn make_keys(dir: &Path) {
    let lines = MANIFEST.lines().filter_map(|line| line.strip_prefix("#   "));
    let script = Vec::from_iter(lines.filter(|line| !line.starts_with("kubectl"))).join("\n");
    symlink(env!("CARGO_BIN_EXE_mosaik-command"), dir.join("mosaik")).unwrap();
    fs::create_dir(dir.join("keys")).unwrap();
    let mut shell = Command::new("sh");
    shell.arg("-ec").arg(format!("PATH={}:$PATH\n{script}", dir.display()));
    assert!(shell.current_dir(dir.join("keys")).status().unwrap().success());
    let mode = values("defaultMode").next().unwrap().parse().unwrap();
    for file in fs::read_dir(dir.join("keys")).unwrap() {
        set_mode(file.unwrap().path(), mode).unwrap();
    }
}

/// Returns a pod's variables, with local paths and addresses.
fn variables(dir: &Path, pod: usize) -> Vec<(String, String)> {
    let variables = MANIFEST.split("- name: MOSAIK_").skip(1).map(|entry| {
        let mut lines = entry.lines().map(str::trim);
        let name = format!("MOSAIK_{}", lines.next().unwrap());
        let mut value = match lines.next().unwrap().strip_prefix("value: ") {
            Some(value) => value.trim_matches('"').replace("$(POD_NAME)", &format!("my-app-{pod}")),
            None => {
                let key = lines.find_map(|line| line.strip_prefix("key: ")).unwrap();
                fs::read_to_string(dir.join("keys").join(key)).unwrap()
            }
        };
        let service = values("serviceName").next().unwrap();
        for peer in 0..3 {
            value = value.replace(&format!("my-app-{peer}.{service}:"), &host(peer));
        }
        if value.starts_with('/') {
            assert!(values("mountPath").any(|mount| value.starts_with(mount)), "{value}");
            value = format!("{}{}", dir.display(), value.replace("/data", &format!("/data{pod}")));
        }
        (name, value.replace("0.0.0.0:", &host(pod)))
    });
    variables.collect()
}

async fn start_pods(dir: &Path) -> [Process; 3] {
    let pods = [0, 1, 2].map(|pod| {
        // Pods share no temporary directory in which they could find each other.
        let temporary = dir.join(format!("tmp{pod}"));
        fs::create_dir_all(&temporary).unwrap();
        let mut command = Command::new(PROGRAM);
        command.env_clear().env("TMPDIR", temporary).envs(variables(dir, pod));
        Process::start(command.args(["list", "3"])).unwrap()
    });
    let port = values("containerPort").last().unwrap();
    for (pod, path) in (0..3).flat_map(|pod| values("path").map(move |path| (pod, path))) {
        let address = format!("{}{port}", host(pod)).parse().unwrap();
        eventually(secs(20), path, || matches!(http_get(address, path), Ok((200, _)))).await;
    }
    pods
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
async fn pods_find_each_other_and_resume_from_their_volumes() {
    let dir = private_dir().unwrap();
    make_keys(dir.path());
    // A program ignores a variable that it does not know.
    let help = Command::new(PROGRAM).arg("--help").output().unwrap().stdout;
    let help = String::from_utf8(help).unwrap();
    for (name, _) in variables(dir.path(), 0) {
        let mut words = help.split(|it: char| !it.is_alphabetic() && it != '_');
        assert!(words.any(|word| word == name), "{name} is not in --help");
    }

    let mut pods = start_pods(dir.path()).await;
    for (request, response) in [("length", "0"), ("push", "pushed")] {
        pods[0].send_line(request).unwrap();
        assert_eq!(pods[0].line_within(secs(20)).as_deref(), Some(response));
    }
    drop(pods);

    // Kubernetes does this to a volume for `fsGroup`.
    let mut chmod = Command::new("chmod");
    chmod.args(["-R", "g+rwX", "data0", "data1", "data2"]).current_dir(dir.path());
    assert!(chmod.status().unwrap().success());
    let mut pods = start_pods(dir.path()).await;
    pods[2].send_line("length").unwrap();
    assert_eq!(pods[2].line_within(secs(20)).as_deref(), Some("1"));
}
