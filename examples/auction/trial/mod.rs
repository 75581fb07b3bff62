//! All that stands in for production: the machines, the key service, and the people with their keys.
//! **These keys are public, so nothing here protects anything.**
//!
//! `AUCTION_IMAGE` names the image that a node pretends to run, and `AUCTION_KEY` the storage key that it
//! asks for. Both are numbers, and default to 1. In production, both are fixed by the image.
//!
//! For the `mosaik` command, `release.key` signs documents and `operator.key`
//! issues operators' tickets, both with `--algorithm EdDSA`.

use std::{env, time::Duration};

use anyhow::{Context, Result, ensure};
use mosaik::{
    Network, PeerId, SecretKey, Signature, UniqueId,
    collections::Map,
    network::StorageKey,
    tee::Governed,
    tickets::{EdDsaSigningKey, Jwt, PolicyDocument, TrustZone},
};
use simulated_tee::{SimulatedMachine, tdx::Domain};
use tokio::time::timeout;

use crate::{
    auction::{bid, close, round},
    roles::{BOARD, on_disk},
};

/// The time for which the demo waits for the winner on the board.
const BOARD_TIMEOUT: Duration = Duration::from_secs(60);

/// The seeds of `release.key` and `operator.key`.
const RELEASE_SEED: [u8; 32] = [1; 32];
const OPERATOR_SEED: [u8; 32] = [2; 32];

fn auctioneer_key() -> SecretKey {
    SecretKey::from_bytes(&[3; 32])
}

/// In production, only its public half is in the image.
fn key_service() -> SecretKey {
    SecretKey::from_bytes(&[4; 32])
}

pub fn auctioneer() -> PeerId {
    auctioneer_key().public()
}

/// Admits those to whom `operator.key` has issued a ticket.
pub fn on_call() -> Jwt {
    Jwt::with_key(EdDsaSigningKey::from_bytes(OPERATOR_SEED).verifying_key())
}

fn number(variable: &str) -> Result<u8> {
    let text = env::var(variable).unwrap_or_else(|_| "1".into());
    text.trim().parse().with_context(|| format!("{variable} must be a number up to 255"))
}

/// Puts a node on a simulated machine, and returns the policy. A real image needs only the call of `governed`.
pub fn images(network: &Network) -> Result<Governed> {
    let mut machine = Domain { mrtd: [0xf1; 48], ..Domain::default() };
    machine.rtmr[2] = [number("AUCTION_IMAGE")?; 48];

    let release_key = EdDsaSigningKey::from_bytes(RELEASE_SEED).verifying_key();
    let images = machine.host(network).governed("auction.images", [release_key]);
    Ok(images.with_tdx(Domain::validator()))
}

/// Returns the keys up to this number, oldest first, and the service's signature. Its zone admits only
/// allowed images.
#[mosaik::function("auction.storage_keys", zone = "keys", idempotent = true, timeout = "60s")]
async fn storage_keys(latest: u8) -> (Vec<[u8; 32]>, Signature) {
    let key = |number: u8| *UniqueId::from("storage key of the trial").derive([number]).as_bytes();
    let keys = Vec::from_iter((0..=latest).map(key));
    let signature = key_service().sign(keys.as_flattened());
    (keys, signature)
}

/// Runs before the node starts, on a temporary one.
pub async fn fetch_key(network: Network) -> Result<StorageKey> {
    let latest = number("AUCTION_KEY")?;

    // A local cluster gives the key service a data directory too.
    let (mut keys, signature) = if env::var("MOSAIK_ROLE").is_ok_and(|role| role == "keys") {
        storage_keys(latest).await
    } else {
        network.zones().define(TrustZone::new("keys").require(images(&network)?));
        network.tee().install_own_ticket().await?;
        let keys = storage_keys::caller(&network).call(latest).await;
        keys.context("the role `keys` does not run, or its policy refuses this image")?
    };

    // The zone does not authenticate the service: a temporary node has no data, so its host can show it an old
    // document, and answer from an image that was shut out.
    let is_signed = key_service().public().verify(keys.as_flattened(), &signature).is_ok();
    ensure!(
        is_signed && keys.len() == usize::from(latest) + 1,
        "these are not the key service's keys"
    );

    let current = StorageKey::new(keys.pop().context("the key service has sent no key")?);
    Ok(keys.into_iter().fold(current, StorageKey::with_older))
}

/// The key service. It also brings the first policy document into the network.
pub async fn keys(network: Network) -> Result<()> {
    let images = images(&network)?;
    if images.document().is_none() {
        let release_key = EdDsaSigningKey::from_bytes(RELEASE_SEED);
        images.adopt(&PolicyDocument::sign(include_str!("rules.json"), release_key)?)?;
    }

    network.zones().define(TrustZone::new("keys").require(images));
    network.run(storage_keys::serve(&network)?).await
}

/// Plays three bidders and the auctioneer for one round.
pub async fn demo(network: Network) -> Result<()> {
    let bids = bid::caller(&network);
    bids.when().available().await;
    for (id, bidder, amount) in [(1, "ada", 30), (2, "ben", 50), (3, "cleo", 40)] {
        let round =
            bids.call((id, bidder.into(), amount, format!("the bundle of {bidder}"))).await?;
        println!("{bidder} has a sealed bid in round {round}");
    }

    let round = round::caller(&network).call(()).await?;
    close::caller(&network).call(auctioneer_key().sign(round.digest().as_bytes())).await?;

    let board = Map::<u64, (String, u64)>::reader_with_config(&network, BOARD, on_disk());
    let winner = async {
        loop {
            let updated = board.when().updated();
            match board.get(&round.number) {
                Some(winner) => return winner,
                None => updated.await,
            }
        }
    };
    let (bidder, amount) =
        timeout(BOARD_TIMEOUT, winner).await.context("the board shows no winner")?;
    println!("the board says: {bidder} wins round {} with {amount}", round.number);
    Ok(())
}
