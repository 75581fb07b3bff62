//! The parameters of roles, and the settings that `#[mosaik::main]` reads for keys and traces.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    process::Command,
    sync::mpsc,
    thread,
};

use mosaik::groups::GroupKey;
use mosaik_tests::unique_name;

struct Run {
    code: i32,
    output: String,
    log: String,
}

fn run(words: &str, variables: &[(&str, &str)]) -> Run {
    let mut command = Command::new(env!("CARGO_BIN_EXE_role-node"));
    command
        .args(words.split(' '))
        .env("MOSAIK_NETWORK", unique_name())
        .envs(variables.iter().copied());

    let ended = command.output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    Run {
        code: ended.status.code().unwrap(),
        output: text(&ended.stdout),
        log: text(&ended.stderr),
    }
}

#[test]
fn role_gets_its_flags_and_the_value_of_main() {
    assert_eq!(run("--role greeter --name Ada --greeting hi", &[]).output, "HI hi Ada");

    let failed = run("--role greeter --name Ada --greeting=", &[]);
    assert!(failed.code == 1 && failed.output.is_empty() && failed.log.contains("no greeting"));
    assert!(run("--help", &[]).output.contains("Role greeter:\n      --name <NAME>"));
}

#[test]
fn flag_is_required_only_where_its_role_runs() {
    for words in ["--role greeter", "--local-cluster"] {
        let refused = run(words, &[]);
        assert!(refused.code == 2 && refused.log.contains("--name"), "{}", refused.log);
    }
    for words in ["--role key", "--role key --name Ada"] {
        assert_eq!(run(words, &[]).code, 0);
    }
}

#[test]
fn group_key_comes_from_a_file_a_variable_or_the_secret() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "\u{feff}of the file\r\n").unwrap();
    let path = file.path().to_str().unwrap();
    let variables = [
        ("MOSAIK_GROUP_KEY_FILE", path),
        ("MOSAIK_GROUP_KEY", "of the variable"),
        ("MOSAIK_NETWORK_SECRET", "of the network"),
    ];

    let by_flag = format!("--role key --group-key-file {path}");
    for (words, variables, key) in [
        (&*by_flag, &variables[1..], "of the file"),
        ("--role key", &variables[..], "of the file"),
        ("--role key", &variables[1..], "of the variable"),
        ("--role key", &variables[2..], "of the network"),
        ("--role key", &[], "public"),
    ] {
        let ended = run(words, variables);
        assert_eq!(ended.output, GroupKey::from_secret(key).secret().to_string(), "{key}");
    }
    assert_eq!(run("--role key", &[("MOSAIK_GROUP_KEY", "")]).code, 1);
    assert_eq!(run("--role key --group-key-file /no/such/file", &[]).code, 1);
}

#[test]
fn log_shows_only_the_first_digits_of_a_random_id() {
    let id = mosaik::NetworkId::random().to_string();
    let variables = [
        ("MOSAIK_NETWORK", id.as_str()),
        ("MOSAIK_BIND", "127.0.0.1:0"),
        ("MOSAIK_LOG", "mosaik=trace"),
    ];

    // The second start fails, with an error that names the network.
    for (words, code) in [("--role key", 0), ("--role key --advertise 0.0.0.0:1", 1)] {
        let ended = run(words, &variables);
        assert_eq!(ended.code, code, "{}", ended.log);
        assert!(ended.log.contains(&id[..10]) && !ended.log.contains(&id[..11]), "{}", ended.log);
    }
}

/// Stands for a collector. Returns its URL, and the requests that it gets, head and body.
fn collector() -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (sender, requests) = mpsc::channel();

    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let lines = stream.by_ref().lines().map(Result::unwrap);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.unwrap().parse().unwrap()];
            stream.read_exact(&mut body).unwrap();

            let _ = sender.send(head.join("\n") + &String::from_utf8_lossy(&body));
            let response = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
            stream.get_mut().write_all(response).unwrap();
        }
    });
    (url, requests)
}

#[test]
fn standard_variables_export_the_spans_of_a_request() {
    let (url, requests) = collector();
    let endpoint = ("OTEL_EXPORTER_OTLP_ENDPOINT", url.as_str());
    let direct = ("NO_PROXY", "127.0.0.1");

    assert_eq!(run("--role traced", &[endpoint, direct, ("OTEL_SDK_DISABLED", "true")]).code, 0);
    assert!(requests.try_recv().is_err());

    let refused = run("--role traced", &[endpoint, ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")]);
    assert!(refused.code == 1 && refused.log.contains("use http/protobuf"), "{}", refused.log);

    assert_eq!(
        run("--role traced", &[endpoint, direct, ("OTEL_TRACES_SAMPLER", "ALWAYS_OFF")]).code,
        0
    );
    assert!(requests.try_recv().is_err());

    let variables = [
        endpoint,
        direct,
        ("OTEL_SERVICE_NAME", "the-shop"),
        ("OTEL_EXPORTER_OTLP_HEADERS", "token=abc"),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "HTTP/protobuf"),
        ("OTEL_EXPORTER_OTLP_TRACES_TIMEOUT", "0"),
        ("OTEL_EXPORTER_OTLP_CLIENT_KEY", "key.pem"),
        ("MOSAIK_LOG", "warn"),
    ];
    let ended = run("--role traced", &variables);
    assert_eq!(ended.code, 0, "{}", ended.log);
    assert_eq!(ended.log.matches("does not support OTEL_").count(), 1, "{}", ended.log);
    assert!(ended.log.contains("OTEL_EXPORTER_OTLP_CLIENT_KEY"), "{}", ended.log);

    let sent = String::from_iter(requests.try_iter());
    for part in [
        "POST /v1/traces",
        "token: abc",
        "the-shop",
        "own-span",
        "functions.call",
        "functions.serve",
    ] {
        assert!(sent.contains(part), "{part} is not in {sent:?}");
    }
    assert!(!sent.contains("mosaik::tasks") && !sent.contains("iroh"), "{sent:?}");
}

#[test]
fn local_cluster_is_on_disk_only_with_a_data_directory() {
    let directory = mosaik_tests::private_dir().unwrap();
    let count = |data_dir: Option<&std::path::Path>| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cluster-node"));
        command.args(["--local-cluster", "--console=false", "--role", "count"]);
        if let Some(data_dir) = data_dir {
            command.arg("--data-dir").arg(data_dir);
        }

        let ended = command.output().unwrap();
        assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
        String::from_utf8(ended.stdout).unwrap()
    };

    assert!(count(None).contains("runs: 1"));
    for runs in ["runs: 1", "runs: 2"] {
        assert!(count(Some(directory.path())).contains(runs));
    }
}
