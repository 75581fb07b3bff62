//! A chat in the terminal.
//!
//! Start it twice on one machine, and both instances join the same room:
//!
//! ```sh
//! cargo run --example group-chat -- --nickname Alice
//! cargo run --example group-chat -- --nickname Bob
//! ```
//!
//! For several machines, give all the same `MOSAIK_NETWORK_SECRET`. Beyond one LAN, also pass
//! `--bootstrap` with the ticket of any node: the one that `/ticket` prints, or that of
//! `cargo run --example bootstrap`.
//!
//! Each room is a stream that every member both produces and consumes. A node retains its last
//! posts, so late joiners see recent history. The member list is the set of connected producers.
//! Nicknames travel with the posts, and a member's first post carries only its nickname.

mod room;

use anyhow::ensure;
use mosaik::{Network, clap};
use mosaik_examples::{
    input,
    screen::{self, Screen},
};

use room::Room;

/// A chat in the terminal. /who lists the members, /ticket prints the bootstrap ticket, /quit exits
#[derive(Debug, clap::Parser)]
struct Args {
    /// The name shown to other members
    #[arg(long)]
    nickname: String,

    /// The room to join
    #[arg(long, default_value = "lobby")]
    room: String,
}

// Log only warnings, to keep the chat readable.
#[mosaik::main("mosaik-examples", offline = true, log = "warn")]
async fn main(network: Network, args: Args) -> anyhow::Result<()> {
    let nickname = screen::printable(args.nickname.trim());
    ensure!(
        (1..=32).contains(&nickname.chars().count()),
        "a nickname must have 1 to 32 characters"
    );

    let screen = Screen::new(format!("{nickname}> "));
    screen.print(format!("* You are in `{}`. /who, /ticket, /quit", args.room));
    let room = Room::enter(&network, &screen, nickname, &args.room)?;
    room.greet().await?;

    tokio::select! {
        result = read_input(&network, &screen, &room) => result?,
        () = room.listen() => {}
    }
    room.leave().await
}

/// Sends each input line, or runs it if it is a slash command. Returns on `/quit` or end of input.
async fn read_input(network: &Network, screen: &Screen, room: &Room<'_>) -> anyhow::Result<()> {
    let mut input = input::lines();
    loop {
        screen.prompt();
        let Some(line) = input.recv().await else {
            screen.end_prompt();
            return Ok(());
        };
        match line.trim() {
            "" => {}
            "/quit" => return Ok(()),
            "/who" => screen.print(format!("* Members: {}", room.nicknames().join(", "))),
            "/ticket" => screen.print(format!("* --bootstrap {}", network.local().ticket())),
            other if other.starts_with('/') => screen.print("* Commands: /who, /ticket, /quit"),
            text => room.send_message(text).await?,
        }
    }
}
