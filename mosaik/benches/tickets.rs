//! The cost of validating peers' tickets:
//! `cargo bench -p mosaik --bench tickets [-- NAME] [--quick]`.

mod figures;

use std::time::{Duration, Instant};

use figures::{Figures, Goal, Unit, median};
use jiff::SignedDuration;
use mosaik::{
    SecretKey,
    discovery::PeerEntry,
    tickets::{Es256SigningKey, Jwt, JwtTicketBuilder},
};

const PEERS: u32 = 10_000;

/// Peers with a token each.
fn peers(office: &JwtTicketBuilder) -> Vec<PeerEntry> {
    let peer = |number: u32| {
        let mut seed = [0; 32];
        seed[..4].copy_from_slice(&number.to_le_bytes());
        let id = SecretKey::from_bytes(&seed).public();
        PeerEntry::new("bench", id).add_ticket(office.build(&id))
    };
    (0..PEERS).map(peer).collect()
}

/// Measures the validation of all `peers`: the first pass, which verifies each signature, or a
/// repeated one.
fn validation_time(span: Duration, peers: &[PeerEntry], jwt: &Jwt, is_first: bool) -> f64 {
    let (mut times, begun) = (Vec::new(), Instant::now());
    while times.is_empty() || begun.elapsed() < span {
        // A validator with another option begins without what the first one knows.
        let jwt = if is_first {
            jwt.clone().add_key(Es256SigningKey::random().verifying_key())
        } else {
            jwt.clone()
        };
        let begun = Instant::now();
        assert!(peers.iter().all(|peer| peer.validate_ticket(&jwt).is_ok()));
        times.push(begun.elapsed());
    }
    median(times)
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let mut figures = Figures::from_args("tickets");
    let key = Es256SigningKey::random();
    let jwt = Jwt::with_key(key.verifying_key()).allow_issuer("office");
    let office =
        JwtTicketBuilder::new(key).issuer("office").expires_in(SignedDuration::from_hours(24));
    let peers = peers(&office);
    assert!(peers.iter().all(|peer| peer.validate_ticket(&jwt).is_ok()));
    figures
        .compare(
            "10000-judged-again",
            Unit::Seconds,
            Goal::Itself(0.05),
            async |span| validation_time(span, &peers, &jwt, false),
            async |span| validation_time(span, &peers, &jwt, true),
        )
        .await;
    figures.finish();
}
