//! A program with `#[mosaik::main]` under a service manager: notifications, `/readyz` and SIGTERM.

use std::{
    io::{Read, Write},
    net::TcpStream,
    os::unix::net::UnixDatagram,
    process::Command,
};

use mosaik::{Network, functions::Caller};
use mosaik_tests::{Process, scaled, secs, unique_name, within};

fn get(address: &str, path: &str) -> String {
    let (mut stream, mut response) = (TcpStream::connect(address).unwrap(), String::new());
    write!(stream, "GET {path} HTTP/1.1\r\nConnection: close\r\n\r\n").unwrap();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// Reads notifications until one contains the text, and returns all of them.
fn notified(socket: &UnixDatagram, text: &str) -> String {
    let (mut all, mut buffer) = (String::new(), [0; 1024]);
    while !all.contains(text) {
        let length = socket.recv(&mut buffer).unwrap_or_else(|_| panic!("no {text} in {all}"));
        all += &String::from_utf8_lossy(&buffer[..length]);
    }
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn program_reports_readiness_and_finishes_its_call_and_its_own_work_at_sigterm() {
    let (directory, name) = (tempfile::tempdir().unwrap(), unique_name());
    let path = directory.path().join("notify");
    let systemd = UnixDatagram::bind(&path).unwrap();
    systemd.set_read_timeout(Some(scaled(secs(30)))).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_newcomer"));
    command.args(["serve", "--network", &name, "--prometheus-addr", "127.0.0.1:0"]);
    command
        .env("NOTIFY_SOCKET", &path)
        .env("MOSAIK_SHUTDOWN_TIMEOUT", "2m")
        .env("MOSAIK_LOG", "off");
    let mut program = Process::start(&mut command).unwrap();
    let line = |program: &Process| program.line_within(secs(30)).unwrap();
    let address = line(&program);

    assert!(!notified(&systemd, "STATUS=waiting for a line").contains("READY=1"));
    let held = get(&address, "/readyz");
    assert!(held.contains(" 503 ") && held.ends_with(": waiting for a line\n"), "{held}");
    program.send_line("go").unwrap();
    notified(&systemd, "READY=1");
    assert!(get(&address, "/readyz").contains(" 200 "));

    let client = Network::builder(name.as_str()).offline().build().await.unwrap();
    let caller: Caller<(), String> =
        client.functions().caller().with_function_id("newcomer.echo").build();
    let call = tokio::spawn(async move { caller.call(()).await });
    assert_eq!(line(&program), "called");
    program.terminate().unwrap();
    notified(&systemd, "STOPPING=1");
    assert_eq!(line(&program), "main has finished");
    let leaving = get(&address, "/readyz");
    assert!(leaving.contains(" 503 ") && leaving.ends_with("the node is leaving\n"), "{leaving}");
    program.send_line("late").unwrap();
    assert_eq!(within(secs(10), "the call", call).await.unwrap().unwrap(), "late");
    assert!(program.end_within(secs(10)).unwrap().is_some_and(|status| status.success()));
}
