//! Sends a greeting with `--say TEXT`; without it, prints the greetings that it receives.

use mosaik::{Network, clap, futures::StreamExt};

#[mosaik::stream("hello.greeting")]
#[derive(Debug, Clone)]
struct Greeting {
    text: String,
}

#[derive(clap::Parser)]
struct Args {
    /// What to say. Without it the program listens.
    #[arg(long)]
    say: Option<String>,
}

#[mosaik::main("hello")]
async fn main(network: Network, args: Args) -> anyhow::Result<()> {
    if let Some(text) = args.say {
        // Waits until somebody listens.
        Greeting::producer(&network).send(Greeting { text }).await?;
        return Ok(());
    }
    let mut greetings = Greeting::consumer(&network);
    while let Some(greeting) = greetings.next().await {
        println!("{}", greeting.text);
    }
    Ok(())
}
