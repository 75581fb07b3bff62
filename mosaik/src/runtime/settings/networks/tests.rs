use std::io::Write;

use tempfile::NamedTempFile;

use super::*;
use crate::runtime::settings::ProgramSettings;

fn resolve(
    flags: MosaikFlags,
    env: &[(&str, &str)],
) -> Result<Vec<NetworkSettings>, SettingsError> {
    let lookup = |name: &str| {
        env.iter().find(|(key, _)| *key == name).map(|(_, value)| OsString::from(value))
    };
    let settings =
        ProgramSettings::resolve(&Program::new("app"), flags, NetworkCount::Several, lookup);
    settings.map(|settings| settings.networks)
}

/// Flags that name these networks.
fn join(networks: &[&str]) -> MosaikFlags {
    MosaikFlags {
        network: networks.iter().copied().map(String::from).collect(),
        ..MosaikFlags::default()
    }
}

fn addresses(texts: &[&str]) -> Vec<SocketAddr> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

fn files(contents: &[&str]) -> (Vec<NamedTempFile>, Vec<PathBuf>) {
    let files = contents.iter().map(|content| {
        let mut file = NamedTempFile::new().unwrap();
        writeln!(file, "{content}").unwrap();
        file
    });
    let files: Vec<_> = files.collect();
    let paths = files.iter().map(|file| file.path().to_owned()).collect();
    (files, paths)
}

fn names(networks: &[NetworkSettings]) -> Vec<&str> {
    networks.iter().map(|network| network.name.as_str()).collect()
}

#[test]
fn networks_are_named_by_flags_or_a_variable_or_the_program() {
    let env = [("MOSAIK_NETWORK", "x, y,")];
    assert_eq!(names(&resolve(join(&["a", "b,c"]), &env).unwrap()), ["a", "b,c"]);
    assert_eq!(names(&resolve(MosaikFlags::default(), &env).unwrap()), ["x", "y"]);
    assert_eq!(names(&resolve(MosaikFlags::default(), &[]).unwrap()), ["app"]);
}

#[test]
fn comma_belongs_to_the_name_where_there_is_one_network() {
    let lookup = |name: &str| (name == "MOSAIK_NETWORK").then(|| OsString::from("x, y"));
    let settings = ProgramSettings::resolve(
        &Program::new("app"),
        MosaikFlags::default(),
        NetworkCount::One,
        lookup,
    )
    .unwrap();
    assert_eq!(names(&settings.networks), ["x, y"]);
}

#[test]
fn network_that_is_named_twice_is_refused() {
    let id = NetworkId::from("a").to_string();
    for (networks, shown) in [(["a", "a"], "a"), (["a", &id], &id[..10])] {
        let error = resolve(join(&networks), &[]).unwrap_err().to_string();
        assert_eq!(error, format!("the network `{shown}` is named twice"));
    }
}

#[test]
fn each_network_has_the_next_port() {
    let flags = MosaikFlags {
        bind: addresses(&["0.0.0.0:4700", "[::]:0"]),
        advertise: addresses(&["203.0.113.5:80"]),
        ..join(&["a", "b", "c"])
    };
    let networks = resolve(flags, &[]).unwrap();
    assert_eq!(networks[0].bind, addresses(&["0.0.0.0:4700", "[::]:0"]));
    assert_eq!(networks[2].bind, addresses(&["0.0.0.0:4702", "[::]:0"]));
    assert_eq!(networks[1].advertise, addresses(&["203.0.113.5:81"]));
}

#[test]
fn ports_that_are_missing_or_taken_are_refused() {
    let bind = |texts: &[&str], networks: &[&str]| {
        resolve(MosaikFlags { bind: addresses(texts), ..join(networks) }, &[])
    };
    let error = bind(&["127.0.0.1:65535"], &["a", "b"]).unwrap_err();
    std::assert_matches!(error, SettingsError::NoPort { index: 1, .. });
    let error = bind(&["127.0.0.1:1", "127.0.0.1:2"], &["a", "b"]).unwrap_err();
    std::assert_matches!(error, SettingsError::SameAddress { .. });
    // A single network accepts the same value twice.
    assert!(bind(&["127.0.0.1:1", "127.0.0.1:1"], &["a"]).is_ok());
}

#[test]
fn secret_is_shared_or_given_per_network() {
    let (_files, paths) = files(&["first", "second"]);
    let secrets = |networks: &[&str], paths: &[PathBuf], env: &[(&str, &str)]| {
        let flags = MosaikFlags { network_secret_file: paths.to_vec(), ..join(networks) };
        let networks = resolve(flags, env)?;
        Ok::<_, SettingsError>(
            networks.into_iter().filter_map(|network| network.secret).collect::<Vec<_>>(),
        )
    };
    let env = [("MOSAIK_NETWORK_SECRET", "a,b")];
    assert_eq!(secrets(&["a", "b"], &[], &env).unwrap(), ["a,b", "a,b"]);
    assert_eq!(secrets(&["a", "b"], &paths[..1], &env).unwrap(), ["first", "first"]);
    assert_eq!(secrets(&["a", "b"], &paths, &env).unwrap(), ["first", "second"]);
    let both = paths.iter().map(|path| path.to_str().unwrap()).collect::<Vec<_>>().join(",");
    let env = [("MOSAIK_NETWORK_SECRET_FILE", both.as_str())];
    assert_eq!(secrets(&["a", "b"], &[], &env).unwrap(), ["first", "second"]);
    let error = secrets(&["a", "b", "c"], &paths, &[]).unwrap_err();
    std::assert_matches!(error, SettingsError::Secrets { networks: 3, secrets: 2 });
    let error = secrets(&["a"], &paths, &[]).unwrap_err();
    std::assert_matches!(error, SettingsError::Secrets { networks: 1, secrets: 2 });
}

#[test]
fn each_node_has_a_key_of_its_own() {
    let (_files, paths) = files(&[&"07".repeat(32), &"08".repeat(32)]);
    let resolve = |paths: &[PathBuf]| {
        resolve(MosaikFlags { secret_key_file: paths.to_vec(), ..join(&["a", "b"]) }, &[])
    };
    let keys =
        resolve(&paths).unwrap().into_iter().map(|network| network.secret_key.unwrap().to_bytes());
    assert_eq!(keys.collect::<Vec<_>>(), [[7; 32], [8; 32]]);
    let error = resolve(&paths[..1]).unwrap_err();
    std::assert_matches!(error, SettingsError::Keys { networks: 2, keys: 1 });
    let error = resolve(&[paths[0].clone(), paths[0].clone()]).unwrap_err();
    std::assert_matches!(error, SettingsError::SameKey { .. });
}

#[test]
fn each_node_has_a_folder_of_its_own() {
    let directory = tempfile::tempdir().unwrap();
    let flags = MosaikFlags { data_dir: Some(directory.path().to_owned()), ..join(&["a", "b"]) };
    let networks = resolve(flags, &[]).unwrap();
    let folders: Vec<_> =
        networks.into_iter().map(|network| network.folder.unwrap().path).collect();
    assert_eq!(folders[0], directory.path());
    assert!(folders[1].starts_with(directory.path().join("networks")), "{folders:?}");
}
