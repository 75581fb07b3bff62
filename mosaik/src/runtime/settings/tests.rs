use std::{io::Write, path::Path};

use iroh::SecretKey;

use super::*;

const ID: &str = "3b6a27bcceb6a42d62a3a8d02a6f0d73653215771de243a63ac048a18b59da29";

fn node(host: &str) -> Bootstrap {
    format!("{ID}{host}").parse().unwrap()
}

fn resolve(flags: MosaikFlags, env: &[(&str, &str)]) -> Result<ProgramSettings, SettingsError> {
    let program = Program::new("app").tag("built-in").label(("zone", "eu"));
    ProgramSettings::resolve(&program, flags, NetworkCount::One, |name| {
        env.iter().find(|(key, _)| *key == name).map(|(_, value)| OsString::from(value))
    })
}

fn file(content: &str) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(content.as_bytes()).unwrap();
    file
}

#[test]
fn program_defaults_apply_without_flags_or_environment() {
    let settings = resolve(MosaikFlags::default(), &[("MOSAIK_NETWORK", "")]).unwrap();
    assert_eq!(settings.networks[0].name, "app");
    assert_eq!(settings.tags, [Tag::from("built-in")]);
    assert_eq!(settings.labels, [("zone", "eu").into()]);
    assert!(settings.log.starts_with("info,iroh=error"));
}

#[test]
fn flags_and_environment_override_program_defaults() {
    let program =
        || Program::new("app").offline(true).data_dir(Path::new("/its-own").to_owned()).log("warn");
    let resolve = |flags, env: &[(&str, &str)]| {
        let value = |name: &str| {
            env.iter().find(|(key, _)| *key == name).map(|(_, value)| OsString::from(value))
        };
        ProgramSettings::resolve(&program(), flags, NetworkCount::One, value).unwrap()
    };
    let folder = |settings: &ProgramSettings| settings.networks[0].folder.clone().unwrap().path;
    let its_own = resolve(MosaikFlags::default(), &[]);
    assert_eq!(folder(&its_own), Path::new("/its-own"));
    assert_eq!((its_own.log.as_str(), its_own.offline), ("warn,mainline=off", true));
    let env = [("MOSAIK_DATA_DIR", "/from-env"), ("MOSAIK_LOG", "error"), ("MOSAIK_OFFLINE", "no")];
    let from_env = resolve(MosaikFlags::default(), &env);
    assert_eq!(folder(&from_env), Path::new("/from-env"));
    assert_eq!((from_env.log.as_str(), from_env.offline), ("error,mainline=off", false));
    let flags = MosaikFlags {
        data_dir: Some("/from-flag".into()),
        offline: Some(true),
        verbose: 1,
        ..MosaikFlags::default()
    };
    let from_flags = resolve(flags, &env);
    assert_eq!(folder(&from_flags), Path::new("/from-flag"));
    assert!(from_flags.log.starts_with("debug") && from_flags.offline);
}

#[test]
fn node_is_open_by_the_flag_else_the_variable_else_the_attribute() {
    for (flag, variable, attribute, is_open) in [
        (None, None, false, false),
        (None, None, true, true),
        (None, Some("true"), false, true),
        (None, Some("false"), true, false),
        (Some(true), Some("false"), false, true),
        (Some(false), Some("true"), true, false),
    ] {
        let flags = MosaikFlags { open: flag, ..MosaikFlags::default() };
        let env = |name: &str| variable.filter(|_| name == "MOSAIK_OPEN").map(OsString::from);
        let program = Program::new("app").open(attribute);
        let settings = ProgramSettings::resolve(&program, flags, NetworkCount::One, env).unwrap();
        assert_eq!(settings.builder(&settings.networks[0]).config().open, is_open);
    }
}

#[test]
fn environment_is_read() {
    let settings = resolve(
        MosaikFlags::default(),
        &[
            ("MOSAIK_NETWORK", "net"),
            ("MOSAIK_NETWORK_SECRET", "hush"),
            ("MOSAIK_BOOTSTRAP", &format!("{ID}, {ID}@a:1,")),
            ("MOSAIK_BIND", "127.0.0.1:1,[::1]:2"),
            ("MOSAIK_TAG", "x"),
            ("MOSAIK_LABEL", "zone=us, rack=7"),
            ("MOSAIK_OFFLINE", "true"),
            ("MOSAIK_LOG", "warn"),
        ],
    )
    .unwrap();
    assert_eq!(settings.networks[0].name, "net");
    assert_eq!(settings.networks[0].secret.as_deref(), Some("hush"));
    assert_eq!(settings.bootstrap, [node(""), node("@a:1")]);
    assert_eq!(settings.networks[0].bind.len(), 2);
    assert_eq!(settings.tags, [Tag::from("built-in"), Tag::from("x")]);
    let labels = [("zone", "eu"), ("zone", "us"), ("rack", "7")].map(Label::from);
    assert_eq!(settings.labels, labels, "the last one of a name counts");
    assert!(settings.offline);
    assert_eq!(settings.log, "warn,mainline=off");
}

#[test]
fn flags_win_over_the_environment() {
    let secret = file("from the file\n");
    let flags = MosaikFlags {
        network: vec!["flag".to_owned()],
        network_secret_file: vec![secret.path().to_owned()],
        bootstrap: vec![node("@c:3")],
        verbose: 1,
        ..MosaikFlags::default()
    };
    let env = [
        ("MOSAIK_NETWORK", "net"),
        ("MOSAIK_NETWORK_SECRET", "hush"),
        ("MOSAIK_BOOTSTRAP", ID),
        ("MOSAIK_LOG", "warn"),
    ];
    let settings = resolve(flags, &env).unwrap();
    assert_eq!(settings.networks[0].name, "flag");
    assert_eq!(settings.networks[0].secret.as_deref(), Some("from the file"));
    assert_eq!(settings.bootstrap, [node("@c:3")]);
    assert!(settings.log.starts_with("debug"));
    assert!(!format!("{settings:?}").contains("from the file"));
}

#[test]
fn relays_and_address_services_are_set_independently() {
    let own = "https://relay.example.org";
    let chosen = |flags, env: &[(&str, &str)]| {
        let settings = resolve(flags, env).unwrap();
        (settings.relays, settings.address_services)
    };
    let custom = RelayMode::custom([own.parse().unwrap()]);
    let flags = || MosaikFlags {
        relay: vec![own.parse().unwrap()],
        address_services: Some(false),
        ..MosaikFlags::default()
    };
    let (iroh, nobody) = (AddressServices::Default, AddressServices::Disabled);
    assert_eq!(chosen(MosaikFlags::default(), &[]), (RelayMode::Default, iroh));
    assert_eq!(chosen(flags(), &[]), (custom.clone(), nobody));
    let env = [("MOSAIK_RELAY", "none"), ("MOSAIK_ADDRESS_SERVICES", "true")];
    assert_eq!(chosen(MosaikFlags::default(), &env), (RelayMode::Disabled, iroh));
    assert_eq!(chosen(flags(), &env), (custom.clone(), nobody));
    let env = [("MOSAIK_RELAY", own), ("MOSAIK_ADDRESS_SERVICES", "false")];
    assert_eq!(chosen(MosaikFlags::default(), &env), (custom, nobody));
    assert!(resolve(MosaikFlags::default(), &[("MOSAIK_RELAY", "nowhere")]).is_err());
}

#[test]
fn tcp_lanes_are_off_unless_a_flag_or_the_environment_says_so() {
    let is_used = |tcp_lanes, env: &[(&str, &str)]| {
        resolve(MosaikFlags { tcp_lanes, ..MosaikFlags::default() }, env).unwrap().tcp_lanes
    };
    let env = [("MOSAIK_TCP_LANES", "true")];
    assert!(!is_used(None, &[]) && !is_used(Some(false), &env));
    assert!(is_used(None, &env) && is_used(Some(true), &[]));
}

#[test]
fn memory_limit_has_a_unit_or_is_in_bytes() {
    let limit = |text| resolve(MosaikFlags::default(), &[("MOSAIK_MEMORY_LIMIT", text)]);
    for text in ["2GiB", "2 gib", "2Gi", "2147483648"] {
        assert_eq!(limit(text).unwrap().memory_limit, Some(2 << 30), "{text}");
    }
    for text in ["512", "much"] {
        assert!(limit(text).unwrap_err().to_string().ends_with("no size such as 512MiB or 2GB"));
    }
}

#[test]
fn address_servers_are_named_by_flags_or_environment() {
    let chosen = |flags, env: &[(&str, &str)]| resolve(flags, env).unwrap().address_servers;
    let server = |text: &str| text.parse::<AddressServer>().unwrap();
    let env = [("MOSAIK_ADDRESS_SERVER", "http://a.example/pkarr, https://b.example/")];
    let both = [server("http://a.example/pkarr"), server("https://b.example/")];
    assert_eq!(chosen(MosaikFlags::default(), &[]), []);
    assert_eq!(chosen(MosaikFlags::default(), &env), both);
    let flags =
        MosaikFlags { address_server: vec![server("http://c.example")], ..MosaikFlags::default() };
    assert_eq!(chosen(flags, &env), [server("http://c.example")]);
    let error = resolve(MosaikFlags::default(), &[("MOSAIK_ADDRESS_SERVER", "c.example:1")]);
    assert!(error.unwrap_err().to_string().ends_with("which is no URL of an address server"));
}

#[cfg(feature = "mdns")]
#[test]
fn multicast_can_be_turned_off() {
    let mdns = |flag, env: &[(&str, &str)]| {
        resolve(MosaikFlags { mdns: flag, ..MosaikFlags::default() }, env).unwrap().mdns
    };
    assert!(mdns(None, &[]));
    assert!(!mdns(None, &[("MOSAIK_MDNS", "false")]));
    assert!(mdns(Some(true), &[("MOSAIK_MDNS", "false")]));
    assert!(!mdns(Some(false), &[]));
}

#[cfg(feature = "dht")]
#[test]
fn dht_can_be_turned_off_or_replaced() {
    let dht = |flags, env: &[(&str, &str)]| {
        let settings = resolve(flags, env).unwrap();
        (settings.dht, settings.dht_nodes)
    };
    let off = MosaikFlags { dht: Some(false), ..MosaikFlags::default() };
    assert_eq!(dht(MosaikFlags::default(), &[]), (true, vec![]));
    assert_eq!(dht(MosaikFlags::default(), &[("MOSAIK_DHT", "false")]), (false, vec![]));
    assert_eq!(dht(off, &[("MOSAIK_DHT", "true")]), (false, vec![]));
    let nodes = vec!["a:1".to_owned(), "b:2".to_owned()];
    assert_eq!(dht(MosaikFlags::default(), &[("MOSAIK_DHT_NODE", "a:1,b:2")]), (true, nodes));
}

#[test]
fn key_is_64_hex_digits() {
    let key = SecretKey::from_bytes(&[7; 32]);
    let good = file(&format!("\u{feff}\"{}\" \r\n", "07".repeat(32)));
    let flags = |path: &Path| MosaikFlags {
        secret_key_file: vec![path.to_owned()],
        ..MosaikFlags::default()
    };
    let settings = resolve(flags(good.path()), &[]).unwrap();
    assert_eq!(settings.networks[0].secret_key.clone().unwrap().to_bytes(), key.to_bytes());

    let error = resolve(flags(file("nonsense").path()), &[]).unwrap_err();
    std::assert_matches!(error, SettingsError::Node(_));
    let error = resolve(flags(Path::new("/nowhere/key")), &[]).unwrap_err();
    std::assert_matches!(error, SettingsError::Node(_));
}

#[cfg(feature = "prometheus")]
#[test]
fn flag_for_metrics_wins_over_the_environment() {
    let addr = |text: &str| text.parse::<SocketAddr>().ok();
    let env = [("MOSAIK_PROMETHEUS_ADDR", "[::1]:9100")];
    assert_eq!(resolve(MosaikFlags::default(), &[]).unwrap().prometheus_addr, None);
    let from_env = resolve(MosaikFlags::default(), &env).unwrap();
    assert_eq!(from_env.prometheus_addr, addr("[::1]:9100"));
    let flags = MosaikFlags { prometheus_addr: addr("127.0.0.1:9000"), ..MosaikFlags::default() };
    assert_eq!(resolve(flags, &env).unwrap().prometheus_addr, addr("127.0.0.1:9000"));
    let error = resolve(MosaikFlags::default(), &[("MOSAIK_PROMETHEUS_ADDR", "9000")]).unwrap_err();
    assert!(error.to_string().ends_with("`9000`, which is no socket address"), "{error}");
}

#[test]
fn storage_key_in_place_of_its_file_is_refused_and_not_quoted() {
    let key = "ab".repeat(32);
    let error = resolve(MosaikFlags::default(), &[("MOSAIK_STORAGE_KEY_FILE", &key)]).unwrap_err();
    let error = format!("{error:?}");
    assert!(error.contains("in place of a file") && !error.contains(&key), "{error}");
}

#[test]
fn empty_secret_or_directory_is_refused_unless_another_is_given() {
    for name in [
        "MOSAIK_DATA_DIR",
        "MOSAIK_SECRET_KEY_FILE",
        "MOSAIK_NETWORK_SECRET",
        "MOSAIK_NETWORK_SECRET_FILE",
        "MOSAIK_ROTATED_SECRETS",
        "MOSAIK_GROUP_KEY",
        "MOSAIK_GROUP_KEY_FILE",
    ] {
        for value in ["", "\"\"\r"] {
            let error = resolve(MosaikFlags::default(), &[(name, value)]).unwrap_err().to_string();
            assert!(error.contains(&format!("{name} is empty")), "{error}");
        }
    }
    let exact = [("MOSAIK_NETWORK_SECRET", "\r"), ("MOSAIK_EXACT_TEXT", "true")];
    let settings = resolve(MosaikFlags::default(), &exact).unwrap();
    assert_eq!(settings.networks[0].secret.as_deref(), Some("\r"));
    let env = [("MOSAIK_NETWORK_SECRET_FILE", ""), ("MOSAIK_NETWORK_SECRET", "hush")];
    let settings = resolve(MosaikFlags::default(), &env).unwrap();
    assert_eq!(settings.networks[0].secret.as_deref(), Some("hush"));
    #[cfg(feature = "console")]
    resolve(MosaikFlags::default(), &[("MOSAIK_CONSOLE", "on"), ("MOSAIK_CONSOLE_TOKEN", "")])
        .expect_err("the console would be open");
}

#[test]
fn names_and_secrets_are_cleaned_with_a_warning_or_kept_by_the_switch() {
    let saved = file("\u{feff}hush \r\n");
    let in_file = ("MOSAIK_NETWORK_SECRET_FILE", saved.path().to_str().unwrap());
    for (secret, released) in
        [(("MOSAIK_NETWORK_SECRET", "\"hush\"\n"), "\"hush\"\n"), (in_file, "\u{feff}hush ")]
    {
        let read = |exact| {
            let env = [secret, ("MOSAIK_NETWORK", "net\r"), ("MOSAIK_EXACT_TEXT", exact)];
            let mut settings = resolve(MosaikFlags::default(), &env).unwrap();
            let network = settings.networks.remove(0);
            assert!(!settings.warnings.concat().contains("hush"));
            (network.name, network.secret.unwrap(), settings.warnings.len())
        };
        assert_eq!(read(""), ("net".into(), "hush".into(), 2));
        assert_eq!(read("True"), ("net\r".into(), released.into(), 0));
    }
}

#[test]
fn variables_and_flags_accept_common_notations() {
    let env = [
        ("MOSAIK_DATA_DIR", "dd\r"),
        ("MOSAIK_OFFLINE", "True"),
        ("MOSAIK_BIND", "\":9000, localhost:4701\"\r"),
        ("MOSAIK_TAG", "'x','y'"),
        ("MOSAIK_STORAGE", "'Disk'"),
        ("MOSAIK_UPGRADE", "By-Hand\r"),
    ];
    let line = "app|--data-dir|dd\r|--offline=True|--bind|:9000|--bind|localhost:4701\r|--tag|x|\
        --tag|y\r|--storage|'Disk'|--upgrade|by-hand";
    let (program, argv) = (clap::Command::new("app"), line.split('|').map(OsString::from));
    let (flags, _) =
        crate::runtime::flags::parse(program, NetworkCount::One, &Roles::default(), argv).unwrap();
    for settings in [resolve(MosaikFlags::default(), &env), resolve(flags, &[])] {
        let settings = settings.unwrap();
        let network = &settings.networks[0];
        assert_eq!(network.folder.clone().unwrap().path, Path::new("dd"));
        assert_eq!(
            network.bind,
            ["0.0.0.0:9000", "127.0.0.1:4701"].map(|text| text.parse().unwrap())
        );
        assert_eq!(settings.tags[1..], ["x", "y"].map(Tag::from));
        assert_eq!((settings.offline, settings.storage), (true, Some(Storage::Disk)));
        let groups = settings.builder(network).config().groups.clone().build().unwrap();
        assert_eq!(groups.upgrade, Upgrade::ByHand);
    }
}

#[test]
fn invalid_variable_is_named_in_the_error() {
    let error = resolve(MosaikFlags::default(), &[("MOSAIK_BIND", "nowhere")]).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the environment variable MOSAIK_BIND is `nowhere`, which is no socket address"
    );
    assert!(resolve(MosaikFlags::default(), &[("MOSAIK_OFFLINE", "maybe")]).is_err());
    assert!(resolve(MosaikFlags::default(), &[("MOSAIK_LABEL", "eu")]).is_err());
    assert!(resolve(MosaikFlags::default(), &[("MOSAIK_UPGRADE", "manual")]).is_err());
}

#[test]
fn build_id_comes_from_the_flag_or_the_variable() {
    let id = |flag: Option<&str>, variable| {
        let flags = MosaikFlags { build_id: flag.map(Into::into), ..MosaikFlags::default() };
        let settings = resolve(flags, &[("MOSAIK_BUILD_ID", variable)]);
        settings.map(|settings| settings.builder(&settings.networks[0]).config().build_id.clone())
    };
    assert_eq!(id(Some("v2"), "v1").unwrap().as_deref(), Some("v2"));
    assert_eq!(id(None, "v1\r").unwrap().as_deref(), Some("v1"));
    assert_eq!(id(None, "").unwrap(), None);
    assert!(id(None, "v\t1").unwrap_err().to_string().contains("MOSAIK_BUILD_ID"));
}
