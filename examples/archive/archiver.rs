//! Moves the ledger's history into PostgreSQL.

use std::time::Duration;

use anyhow::{Context, Result};
use mosaik::{
    futures::StreamExt,
    groups::{Delivery, OutboxError},
};
use tokio::time::{sleep, timeout};
use tokio_postgres::{Client, NoTls};

use crate::ledger::{ARCHIVER, Deposit, LedgerHandle};

/// The most deposits in one statement.
const BATCH: usize = 1000;
/// A database that takes longer for one step counts as lost.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(5);

const CREATE: &str = "CREATE TABLE IF NOT EXISTS deposits (
    time_us bigint, sequence bigint, account bigint NOT NULL, amount bigint NOT NULL,
    PRIMARY KEY (time_us, sequence))";
const INSERT: &str = "INSERT INTO deposits
    SELECT * FROM unnest($1::bigint[], $2::bigint[], $3::bigint[], $4::bigint[])
    ON CONFLICT (time_us, sequence) DO NOTHING";

/// Every node runs it. One holds the name and archives, and the others wait to take over.
pub async fn run(ledger: LedgerHandle, url: String) {
    while let Err(error) = archive(&ledger, &url).await {
        if error.downcast_ref() == Some(&OutboxError::GroupTerminated) {
            return;
        }
        tracing::warn!("the archiver starts again: {error:#}");
        sleep(Duration::from_secs(1)).await;
    }
}

async fn archive(ledger: &LedgerHandle, url: &str) -> Result<()> {
    let database = timeout(DATABASE_TIMEOUT, connect(url)).await?.context("cannot connect")?;

    let mut batches = ledger.history().subscribe_or_wait(ARCHIVER).ready_chunks(BATCH);
    while let Some(batch) = batches.next().await {
        let batch = batch.into_iter().collect::<Result<Vec<_>, _>>()?;
        timeout(DATABASE_TIMEOUT, insert(&database, &batch)).await??;

        // Only now may the outbox drop them. After a crash before this, they are inserted again.
        for deposit in batch {
            deposit.done().await?;
        }
    }
    Ok(())
}

async fn connect(url: &str) -> Result<Client> {
    let (database, connection) = tokio_postgres::connect(url, NoTls).await?;
    tokio::spawn(connection);
    // Otherwise a statement that waits for a lock outlasts our timeout, and keeps its connection.
    database.batch_execute("SET statement_timeout = '4s'").await?;
    database.batch_execute(CREATE).await?;
    Ok(database)
}

/// An offset names one item for ever, so the primary key ignores a repeated one.
async fn insert(database: &Client, batch: &[Delivery<Deposit>]) -> Result<()> {
    let column = |value: fn(&Delivery<Deposit>) -> i64| Vec::from_iter(batch.iter().map(value));
    let times = column(|deposit| deposit.offset().timestamp().as_microsecond());
    let sequences = column(|deposit| deposit.offset().sequence().cast_signed());
    let accounts = column(|deposit| deposit.account.into());
    let amounts = column(|deposit| deposit.amount.into());

    database.execute(INSERT, &[&times, &sequences, &accounts, &amounts]).await?;
    Ok(())
}
