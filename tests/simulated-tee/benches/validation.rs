//! The time to validate an attested ticket again, beside the first time as its twin:
//! `cargo bench -p simulated-tee [-- NAME] [--quick]`.

#[path = "../../../mosaik/benches/figures/mod.rs"]
mod figures;

use std::time::{Duration, Instant};

use figures::{Figures, Goal, Unit, median};
use mosaik::{futures::executor::block_on, tickets::TicketValidator};
use simulated_tee::{SimulatedMachine, cca::Realm, snp::Guest, tdx::Domain};

fn compare<M: SimulatedMachine>(figures: &mut Figures, name: &str) {
    let (peer, ticket) = M::default().peer(Duration::MAX);
    let time = |span: Duration, validator: &dyn Fn() -> M::Validator| {
        let (mut times, begun) = (Vec::new(), Instant::now());
        while times.is_empty() || begun.elapsed() < span {
            let (validator, begun) = (validator(), Instant::now());
            assert!(validator.validate(ticket.data(), &peer).is_ok());
            times.push(begun.elapsed());
        }
        median(times)
    };
    let cached = M::validator();
    block_on(figures.compare(
        name,
        Unit::Seconds,
        Goal::None,
        async |span| time(span, &|| cached.clone()),
        async |span| time(span, &M::validator),
    ));
}

fn main() {
    let mut figures = Figures::from_args("validation");
    compare::<Domain>(&mut figures, "tdx");
    compare::<Guest>(&mut figures, "snp");
    compare::<Realm>(&mut figures, "cca");
    figures.finish();
}
