//! A program as somebody writes it in the first hour with mosaik, with a type that has changed since: for
//! tests of what its log says.

use mosaik::{Network, collections::Map, futures::StreamExt, tickets::TrustZone};

mod yesterday {
    #[mosaik::stream("newcomer.greeting")]
    #[derive(Debug, Clone)]
    pub struct Greeting {
        pub text: String,
    }
}

mod today {
    #[mosaik::stream("newcomer.greeting")]
    #[derive(Debug, Clone)]
    pub struct Greeting {
        pub text: String,
        pub lang: String,
    }
}

#[derive(clap::Parser)]
struct Args {
    #[command(subcommand)]
    role: Role,
}

#[derive(clap::Subcommand)]
enum Role {
    /// Greet everybody, or only friends.
    Greet {
        #[arg(long)]
        friends: bool,
    },
    /// Print what is heard.
    Listen {
        /// With the type as it is today.
        #[arg(long)]
        today: bool,
    },
    /// Count the starts of this program in the network.
    Count,
    /// Wait for a line of input, on the thread of the program's main function.
    Block {
        /// Only once the shutdown has begun.
        #[arg(long)]
        late: bool,
    },
    /// Be ready after a line of input, and respond to each call with the next line.
    Serve,
    /// Panic with a text that quotes a value.
    Panic {
        /// After defining a trust zone.
        #[arg(long)]
        zone: bool,
    },
}

async fn read_line() -> Result<String, ()> {
    let line = tokio::task::spawn_blocking(|| std::io::stdin().lines().next());
    line.await.ok().flatten().and_then(Result::ok).ok_or(())
}

#[mosaik::main("newcomer", offline = true)]
async fn main(network: Network, args: Args) -> anyhow::Result<()> {
    match args.role {
        Role::Greet { friends } => {
            let producer = network.streams().producer::<yesterday::Greeting>();
            let producer = producer.require(move |peer| !friends || peer.label("friend").is_some());
            let producer = producer.build()?;
            loop {
                producer.send(yesterday::Greeting { text: "hello".into() }).await?;
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
        }
        Role::Listen { today: true } => {
            let mut greetings = today::Greeting::consumer(&network);
            while let Some(greeting) = greetings.next().await {
                println!("{} in {}", greeting.text, greeting.lang);
            }
        }
        Role::Listen { today: false } => {
            let mut greetings = yesterday::Greeting::consumer(&network);
            while let Some(greeting) = greetings.next().await {
                println!("{}", greeting.text);
            }
        }
        Role::Panic { zone } => {
            if zone {
                network.zones().define(TrustZone::new("bids"));
            }
            panic!("a bid of 4711");
        }
        Role::Count => {
            let starts = Map::<String, u64>::new(&network, "newcomer.starts");
            starts.when().online().await;
            starts.insert(network.local().id().to_string(), 1).await?;
            println!("{} have started", starts.len());
            std::future::pending::<()>().await;
        }
        Role::Block { late } => {
            let drain = late.then(|| network.drain_guard());
            println!("waiting");
            if let Some(drain) = drain {
                drain.started().await;
            }
            std::io::stdin().read_line(&mut String::new())?;
        }
        Role::Serve => {
            let (drain, held) =
                (network.drain_guard(), network.readiness().hold("waiting for a line"));
            println!("{}", network.prometheus_addr().expect("the test asks for metrics"));
            let _ = read_line().await;
            let _handler = network.functions().handler().with_function_id("newcomer.echo").serve(
                |(), _| {
                    println!("called");
                    read_line()
                },
            )?;
            drop(held);
            drain.started().await;
            println!("main has finished");
        }
    }
    Ok(())
}
