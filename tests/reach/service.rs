//! A program with all defaults: a map, a stream with a share group, and a function.
//!
//! It prints the map's latest value when the map is online, and again when the node is ready. Then it
//! responds to each input line with one line. With the tag `bootstrap` it opens nothing.

use std::time::Instant;

use mosaik::{Network, collections::Map, futures::StreamExt};

const LATEST: &str = "latest";

#[mosaik::function("service.echo")]
async fn echo(number: u64) -> u64 {
    number
}

#[mosaik::main("service", open = true)]
pub async fn main(network: Network) -> anyhow::Result<()> {
    if network.discovery().me().tags().contains(&mosaik::tag!("bootstrap")) {
        return std::future::pending().await;
    }

    let map = Map::<String, u64>::new(&network, "service.map");
    let latest = || map.get(&LATEST.to_owned());
    let producer = network.streams().produce::<u64>();
    let _handler = echo::serve(&network)?;
    let caller = echo::caller(&network);

    map.when().online().await;
    println!("online {:?}", latest());
    while latest().is_none() && map.insert(LATEST.into(), 0).await.is_err() {
        map.when().online().await;
    }

    let mut items = network.streams().consumer::<u64>().in_group("workers").build();
    let work = async {
        while let Some(item) = items.next().await {
            while map.insert(format!("item {item}"), item).await.is_err() {
                map.when().online().await;
            }
        }
        std::future::pending().await
    };

    let respond = async {
        network.readiness().wait().await?;
        println!("ready {:?}", latest());

        let mut lines = mosaik_examples::input::lines();
        while let Some(line) = lines.recv().await {
            let (word, number) = line.split_once(' ').unwrap_or((&line, "0"));
            let number: u64 = number.parse()?;
            match word {
                "write" => {
                    let entries =
                        [format!("write {number}"), LATEST.into()].map(|key| (key, number));
                    println!("{}", map.extend(entries).await.is_ok());
                }
                "send" => println!("{}", producer.send(number).await.is_ok()),
                "call" => {
                    let begun = Instant::now();
                    caller.call(number).await?;
                    println!("{}", begun.elapsed().as_millis());
                }
                "state" => {
                    let count = |kind| map.iter().filter(|(key, _)| key.starts_with(kind)).count();
                    println!("{:?}", (count("write"), count("item"), latest()));
                }
                other => anyhow::bail!("`{other}` is not `write`, `send`, `call` or `state`"),
            }
        }
        Ok(())
    };

    tokio::select! {
        ended = respond => ended,
        ended = work => ended,
    }
}
