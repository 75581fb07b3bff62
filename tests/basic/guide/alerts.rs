//! The examples of the chapter on alerts, and the log lines that it quotes.

use std::{fs, path::Path};

use super::{read, root};

/// Appends the code under `path`, without test files and comment lines. String literals that
/// continue on the next line are joined.
fn collect_code(path: &Path, code: &mut String) {
    if path.ends_with("tests") || path.ends_with("tests.rs") {
        return;
    }
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            collect_code(&entry.unwrap().path(), code);
        }
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        for line in read(path).lines().map(str::trim).filter(|line| !line.starts_with("//")) {
            match line.strip_suffix('\\') {
                Some(continued) => code.push_str(continued),
                None => code.extend([line, "\n"]),
            }
        }
    }
}

#[test]
fn each_quoted_log_line_occurs_in_the_code() {
    let mut code = String::new();
    collect_code(&root().join("mosaik/src"), &mut code);
    let page = read(&root().join("mosaik/docs/alerts.md"));
    let mut count = 0;
    for row in page.lines().filter(|line| line.starts_with('|')) {
        let first_cell = row.split('|').nth(1).unwrap();
        for piece in first_cell.split('`').skip(1).step_by(2) {
            assert!(code.contains(piece), "no log line contains `{piece}`");
            count += 1;
        }
    }
    assert!(count > 20, "{count}");
}

mod saved {
    use mosaik::{
        Network,
        groups::{GroupEvent, GroupKey, decode_state, encode_state},
    };
    use std::{fs, io, path::Path};

    #[mosaik::group_state("guide.settings", quorum = elastic, on_rivals = "keep-winner")]
    #[derive(Default, Clone, Debug, PartialEq)]
    pub struct Settings {
        volume: u8,
    }

    #[mosaik::group_state]
    impl Settings {
        pub fn set_volume(&mut self, volume: u8) {
            self.volume = volume;
        }
    }

    /// Loads the saved state, or the default at the first start.
    fn load(file: &Path) -> anyhow::Result<Settings> {
        match fs::read(file) {
            Ok(bytes) => Ok(decode_state(&bytes)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Settings::default()),
            Err(error) => Err(error.into()),
        }
    }

    /// Replaces the file atomically.
    fn save(settings: &Settings, file: &Path) -> anyhow::Result<()> {
        let new = file.with_extension("new");
        fs::write(&new, encode_state(settings)?)?;
        Ok(fs::rename(new, file)?)
    }

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let network = Network::builder(crate::own("guide-settings")).offline().build().await?;
        let key = GroupKey::from_secret("a secret that the members share");
        let folder = std::env::temp_dir().join(format!("mosaik-guide-{}", std::process::id()));
        fs::create_dir_all(&folder)?;
        let file = folder.join("settings");
        let settings = Settings::join_with(&network, key, load(&file)?);
        let mut events = settings.events();
        settings.when().online().await;
        while let Ok(event) = events.try_recv() {
            if event == GroupEvent::StartReplaced {
                println!("the founder's state has replaced this node's file");
            }
        }

        settings.set_volume(7).await?;
        let now = settings.read(Settings::clone);
        save(&now, &file)?;
        assert_eq!(load(&file)?, now);
        fs::remove_dir_all(folder)?;
        Ok(())
    }
}
