use clap::{CommandFactory, Parser};

use super::*;

const ID: &str = "3b6a27bcceb6a42d62a3a8d02a6f0d73653215771de243a63ac048a18b59da29";

/// My own program
#[derive(Parser, Debug, PartialEq, Eq)]
#[command(name = "app", version = "7")]
struct Plain {
    #[arg(long)]
    nickname: Option<String>,
}

#[derive(Parser, Debug, PartialEq, Eq)]
struct Clashing {
    #[arg(long)]
    network: Option<String>,
    #[arg(short, long)]
    verbose: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(clap::Subcommand, Debug, PartialEq, Eq)]
enum Action {
    Go { times: u8 },
}

fn parse_as<A: Parser>(line: &str) -> Result<(MosaikFlags, A), clap::Error> {
    let (flags, matches) = parse(A::command(), NetworkCount::One, &Roles::default(), argv(line))?;
    Ok((flags, A::from_arg_matches(&matches)?))
}

fn argv(line: &str) -> impl Iterator<Item = OsString> {
    line.split_whitespace().map(OsString::from)
}

#[test]
fn flag_of_addresses_takes_a_list() {
    let listed = parse_as::<Plain>("app --bootstrap a:1,b:2 --bind 127.0.0.1:4,[::1]:5").unwrap();
    let repeated = "app --bootstrap a:1 --bootstrap b:2 --bind 127.0.0.1:4 --bind [::1]:5";
    assert_eq!(listed, parse_as::<Plain>(repeated).unwrap());
}

#[test]
fn both_kinds_of_flags_are_read_from_one_line() {
    let (flags, args) = parse_as::<Plain>(&format!(
        "app --network a --nickname ann --bootstrap {ID}@a:1 --bootstrap {ID} -vv --tag t \
             --bind 127.0.0.1:4 --bind [::1]:5 --offline"
    ))
    .unwrap();
    assert_eq!(args.nickname.as_deref(), Some("ann"));
    assert_eq!(flags.network, ["a"]);
    assert_eq!(flags.bootstrap, [format!("{ID}@a:1"), ID.into()].map(|n| n.parse().unwrap()));
    assert_eq!(flags.bind.len(), 2);
    assert_eq!((flags.verbose, flags.offline), (2, Some(true)));
}

#[test]
fn help_lists_all_flags_and_keeps_the_program_description() {
    let help = parse_as::<Plain>("app --help").unwrap_err().to_string();
    for text in ["My own program", "--nickname", "Network:", "--network <NAME>", "--data-dir"] {
        assert!(help.contains(text), "{text} is missing in:\n{help}");
    }
    let version = parse_as::<Plain>("app --version").unwrap_err().to_string();
    assert_eq!(version, "app 7\n");
}

#[test]
fn clashing_mosaik_flag_is_renamed() {
    let (flags, args) =
        parse_as::<Clashing>("app --network mine --mosaik-network ours -v --mosaik-verbose")
            .unwrap();
    assert_eq!(args.network.as_deref(), Some("mine"));
    assert_eq!(flags.network, ["ours"]);
    assert!(args.verbose);
    assert_eq!(flags.verbose, 1);
}

#[test]
fn mosaik_flags_may_follow_a_subcommand() {
    let (flags, args) = parse_as::<Clashing>("app go 3 --offline --tag t").unwrap();
    assert_eq!(args.action, Some(Action::Go { times: 3 }));
    assert_eq!(flags.offline, Some(true));
    assert_eq!(flags.tag, ["t"]);
}

#[test]
fn offline_flag_can_be_set_and_unset() {
    for (line, offline) in
        [("app", None), ("app --offline", Some(true)), ("app --offline=false", Some(false))]
    {
        assert_eq!(parse_as::<Plain>(line).unwrap().0.offline, offline, "{line}");
    }
}

#[test]
fn wrong_value_names_its_flag() {
    for (flag, name) in [
        ("--bind", "--bind <ADDR>"),
        ("--bootstrap", "--bootstrap <NODE>"),
        ("--relay", "--relay <URL>"),
        ("--address-server", "--address-server <URL>"),
        ("--label", "--label <NAME=VALUE>"),
    ] {
        let error = parse_as::<Plain>(&format!("app {flag} nowhere")).unwrap_err().to_string();
        assert!(error.contains(name), "{error}");
    }
}

#[test]
fn per_network_flags_repeat_only_with_several_networks() {
    for flag in ["--network", "--network-secret-file", "--secret-key-file"] {
        let line = format!("app {flag} a {flag} b");
        let error = parse_as::<Plain>(&line).unwrap_err().to_string();
        assert!(error.contains("cannot be used multiple times"), "{error}");
        let (flags, _) =
            parse(Plain::command(), NetworkCount::Several, &Roles::default(), argv(&line)).unwrap();
        let given =
            [flags.network.len(), flags.network_secret_file.len(), flags.secret_key_file.len()];
        assert_eq!(given.into_iter().sum::<usize>(), 2, "{flag}");
    }
}

#[test]
fn help_explains_flags_for_several_networks() {
    let help = |networks| {
        parse(Plain::command(), networks, &Roles::default(), argv("app --help"))
            .unwrap_err()
            .to_string()
    };
    let (one, several) = (help(NetworkCount::One), help(NetworkCount::Several));
    assert!(one.contains("Name of the network to join, or its id"), "{one}");
    assert!(several.contains("Name of a network to join; may be repeated"), "{several}");
    // Every flag that reads otherwise is one that there is.
    assert_eq!(several.matches("each further one has the next port").count(), 2, "{several}");
    assert!(several.contains("the key of each network's node"), "{several}");
}

#[test]
fn flag_of_a_subcommand_wins_too() {
    let own = Command::new("serve").arg(clap::Arg::new("storage").long("storage"));
    let line = "app serve --storage s3 --mosaik-storage Disk".split(' ').map(OsString::from);
    let (flags, matches) =
        parse(Command::new("app").subcommand(own), NetworkCount::One, &Roles::default(), line)
            .unwrap();
    assert_eq!(flags.storage, Some(Storage::Disk));
    assert_eq!(matches.subcommand().unwrap().1.get_one::<String>("storage").unwrap(), "s3");
}

/// Returns the flags of mosaik that a help text lists.
fn listed_flags(roles: &Roles, line: &str) -> Vec<String> {
    let help =
        parse(Plain::command(), NetworkCount::One, roles, argv(line)).unwrap_err().to_string();
    let ours = help.split_once("--version").unwrap().1;
    let lines = ours.lines().filter(|line| line.starts_with("      --") || line.starts_with("  -"));
    let flags = lines.filter_map(|line| line.split_once("--")?.1.split([' ', '[', '.']).next());
    flags.map(str::to_owned).collect()
}

#[test]
fn short_help_shows_six_flags() {
    let plain = ["network", "offline", "network-secret-file", "bootstrap", "data-dir", "verbose"];
    assert_eq!(listed_flags(&Roles::default(), "app -h"), plain);

    let with_roles =
        ["role", "local-cluster", "network", "network-secret-file", "bootstrap", "data-dir"];
    assert_eq!(listed_flags(&Roles::new([("api", 1)]).unwrap(), "app -h"), with_roles);
}

#[test]
fn long_help_shows_all_flags_and_at_most_six_under_a_heading() {
    let command = merge(Command::new("app"), NetworkCount::One, &Roles::default());
    let headings = Vec::from_iter(command.get_arguments().map(clap::Arg::get_help_heading));
    assert_eq!(listed_flags(&Roles::default(), "app --help").len(), headings.len());

    for heading in &headings {
        assert!(headings.iter().filter(|other| *other == heading).count() <= 6, "{heading:?}");
    }
}

#[test]
fn only_a_program_with_roles_has_their_flags() {
    for flag in ["--role api", "--local-cluster"] {
        let line = format!("app {flag}");
        let error = parse_as::<Plain>(&line).unwrap_err().to_string();
        assert!(error.contains("unexpected argument"), "{error}");

        let roles = Roles::new([("api", 1)]).unwrap();
        let (flags, _) = parse(Plain::command(), NetworkCount::One, &roles, argv(&line)).unwrap();
        assert_ne!(flags.roles, RoleFlags::default());
    }
}
