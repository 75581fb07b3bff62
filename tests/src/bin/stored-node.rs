//! A node with one list, for tests of `--data-dir` and `--storage`. It responds to each input line:
//! `push` appends 8 KiB, and `length` waits until the list is online.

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
        match line.as_str() {
            "push" => match list.push_back("x".repeat(8 << 10)).await {
                Ok(_) => println!("pushed"),
                Err(error) => println!(
                    "{}",
                    list.storage_error().map_or(error.to_string(), |it| it.to_string())
                ),
            },
            "length" => {
                list.when().online().await;
                println!("{}", list.len());
            }
            other => anyhow::bail!("`{other}` is neither `push` nor `length`"),
        }
    }
    Ok(())
}
