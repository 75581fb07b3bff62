//! The service that the guide shows.

use std::{env, fs, process::Command};

use super::{read, root};

mod several {
    use mosaik::Network;

    #[mosaik::main("my-app")]
    async fn main(networks: Vec<Network>) {
        for network in &networks {
            println!("{}: --bootstrap {}", network.name(), network.local().ticket());
        }
        mosaik::futures::future::join_all(networks.iter().map(Network::closed)).await;
    }
}

mod slow_start {
    async fn load_catalogue() -> anyhow::Result<Vec<(String, u64)>> {
        Ok(Vec::new())
    }

    use mosaik::{Network, collections::Map};

    #[mosaik::main("my-app")]
    async fn main(network: Network) -> anyhow::Result<()> {
        let drain = network.drain_guard();
        let starting = network.readiness().hold("the catalogue is loading");
        let catalogue = load_catalogue().await?;
        let stock = Map::<String, u64>::new(&network, "shop.stock");
        drop(starting);
        stock.when().online().or_ended().await?; // fails if its stored state does not fit

        drain.started().await; // SIGTERM
        stock.extend(catalogue).await?; // the node leaves only after this
        Ok(())
    }
}

#[test]
#[ignore = "needs systemd-analyze"]
fn systemd_understands_the_unit() {
    let page = read(&root().join("mosaik/docs/deploying.md"));
    let unit = page.split_once("```ini\n").unwrap().1.split_once("```").unwrap().0;
    // A target waits for each unit that it wants, unless that is ordered after it.
    assert!(unit.lines().any(|it| it.starts_with("After=") && it.contains("multi-user.target")));
    // It looks for the program.
    let program = env::current_exe().unwrap();
    let unit = unit.replace("/usr/local/bin/my-app", program.to_str().unwrap());
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("my-app.service");
    fs::write(&path, unit).unwrap();
    let verified = Command::new("systemd-analyze").arg("verify").arg(&path).output().unwrap();
    let said = String::from_utf8_lossy(&verified.stderr);
    // It looks at the units of this machine as well.
    assert!(verified.status.success() && !said.contains("my-app"), "{said}");
}
