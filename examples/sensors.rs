//! Sensors that stream measurements, and a watcher that summarizes them.
//!
//! In as many terminals as you like:
//!
//! ```sh
//! cargo run --example sensors -- produce --room kitchen
//! cargo run --example sensors -- produce --room garage --rate 100
//! cargo run --example sensors -- watch
//! cargo run --example sensors -- watch --room kitchen
//! ```
//!
//! A sensor labels its node with its room. The watcher subscribes only to producers with a matching
//! label, so other measurements are never sent to it.

use std::{
    collections::BTreeMap,
    io::{IsTerminal, stdout},
    time::Duration,
};

use futures::StreamExt;
use mosaik::{Network, PeerId, clap, primitives::ShortFmtExt, streams::producer::SendError};
use tokio::time::{Instant, interval, interval_at};

/// Sensors that stream measurements, and a watcher that summarizes them
#[derive(Debug, clap::Parser)]
struct Args {
    #[command(subcommand)]
    role: Role,
}

#[derive(Debug, clap::Subcommand)]
enum Role {
    /// Stream measurements
    Produce {
        /// The room that the sensor is in
        #[arg(long)]
        room: String,
        /// Measurements per second
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1000))]
        rate: u32,
    },
    /// Print a summary of the measurements every second
    Watch {
        /// Watch only the sensors in this room
        #[arg(long)]
        room: Option<String>,
    },
}

#[mosaik::stream("examples.sensors")]
#[derive(Debug, Clone)]
struct Measurement {
    sensor: PeerId,
    room: String,
    celsius: f64,
}

#[mosaik::main("mosaik-examples", offline = true)]
async fn main(network: Network, args: Args) -> anyhow::Result<()> {
    match args.role {
        Role::Produce { room, rate } => produce(&network, room, rate).await,
        Role::Watch { room } => {
            watch(&network, room).await;
            Ok(())
        }
    }
}

async fn produce(network: &Network, room: String, rate: u32) -> anyhow::Result<()> {
    // Add the label first, so that a peer that discovers the stream also sees the label.
    network.discovery().add_labels(("room", &room))?;
    let producer = Measurement::producer(network);
    let sensor = network.local().id();
    println!("Sensor {} in `{room}` measures {rate} times a second.", sensor.short());

    let mut clock = interval(Duration::from_secs(1) / rate);
    let started = Instant::now();
    loop {
        clock.tick().await;
        let measurement = Measurement { sensor, room: room.clone(), celsius: measure(started) };
        match producer.try_send(measurement) {
            // Drop the measurement if there is no consumer or one is too slow: the next one
            // supersedes it. `send` would wait instead.
            Ok(()) | Err(SendError::Offline(_) | SendError::Full(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Simulates a temperature that oscillates once a minute, with some noise.
fn measure(started: Instant) -> f64 {
    let seconds = started.elapsed().as_secs_f64();
    20.0 + 2.0 * (seconds / 60.0 * std::f64::consts::TAU).sin() + 0.2 * (seconds * 97.0).sin()
}

async fn watch(network: &Network, room: Option<String>) {
    let builder = network.streams().consumer::<Measurement>();
    let mut consumer = match room {
        Some(room) => builder.require(move |peer| peer.label("room") == Some(&room)).build(),
        None => builder.build(),
    };

    let mut table = Table::default();
    let second = Duration::from_secs(1);
    let mut clock = interval_at(Instant::now() + second, second);
    loop {
        tokio::select! {
            Some(measurement) = consumer.next() => table.add(&measurement),
            _ = clock.tick() => {
                table.show(consumer.producers().count());
            }
            else => return,
        }
    }
}

/// The last second's measurements, by room and sensor.
#[derive(Debug, Default)]
struct Table {
    rows: BTreeMap<(String, PeerId), Summary>,
    /// The number of printed lines that the next table overwrites.
    shown: usize,
}

#[derive(Debug, Clone, Copy)]
struct Summary {
    count: u32,
    min: f64,
    max: f64,
    sum: f64,
}

impl Table {
    fn add(&mut self, Measurement { sensor, room, celsius }: &Measurement) {
        let empty = Summary { count: 0, min: f64::INFINITY, max: f64::NEG_INFINITY, sum: 0.0 };
        let row = self.rows.entry((room.clone(), *sensor)).or_insert(empty);
        row.count += 1;
        row.min = row.min.min(*celsius);
        row.max = row.max.max(*celsius);
        row.sum += celsius;
    }

    /// Prints the table over the previous one, and resets it.
    fn show(&mut self, sensors: usize) {
        let mut lines = vec![
            format!("Sensors: {sensors}"),
            format!(
                "{:<12} {:<10} {:>5} {:>6} {:>6} {:>6}",
                "room", "sensor", "n", "min", "mean", "max"
            ),
        ];
        for ((room, sensor), Summary { count, min, max, sum }) in std::mem::take(&mut self.rows) {
            let mean = sum / f64::from(count);
            let sensor = sensor.short().to_string();
            lines.push(format!("{room:<12} {sensor} {count:>5} {min:>6.2} {mean:>6.2} {max:>6.2}"));
        }

        if stdout().is_terminal() && self.shown > 0 {
            // Move the cursor to the top of the previous table and clear from there.
            print!("\x1b[{}A\x1b[J", self.shown);
        }
        self.shown = lines.len();
        println!("{}", lines.join("\n"));
    }
}
