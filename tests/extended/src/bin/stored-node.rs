//! A node with one list, for tests of `--data-dir` and `--storage`. It responds to each input line:
//! `push` appends 8 KiB and `push TEXT` that text; `length`, `items` and `role` wait until the list is
//! online.

use mosaik::{
    Network,
    collections::{CollectionConfig, Vec as List},
    groups::Quorum,
};

#[derive(clap::Parser)]
struct StoredNodeArgs {
    list: String,
    quorum: usize,
}

#[mosaik::main("stored-node", offline = true, log = "error")]
async fn main(network: Network, args: StoredNodeArgs) -> anyhow::Result<()> {
    let config = CollectionConfig::default().with_quorum(Quorum::Strict(args.quorum));
    let list = List::<String>::writer_with_config(&network, args.list.as_str(), config);
    let mut lines = mosaik_examples::input::lines();
    while let Some(line) = lines.recv().await {
        let (word, text) = line.split_once(' ').unzip();
        match word.unwrap_or(&line) {
            "push" => {
                match list.push_back(text.map_or_else(|| "x".repeat(8 << 10), Into::into)).await {
                    Ok(_) => println!("pushed"),
                    Err(error) => println!(
                        "{}",
                        list.storage_error().map_or(error.to_string(), |it| it.to_string())
                    ),
                }
            }
            "length" => {
                list.when().online().await;
                println!("{}", list.len());
            }
            "items" => {
                list.when().online().await;
                println!("items: {}", Vec::from_iter(list.iter()).join(" "));
            }
            "role" => {
                list.when().online().await;
                let leader = network.topology().leaders.into_values().next();
                let leads = leader == Some(network.local().id());
                println!("{}", if leads { "leader" } else { "follower" });
            }
            other => anyhow::bail!("`{other}` is not `push`, `length`, `items` or `role`"),
        }
    }
    Ok(())
}
