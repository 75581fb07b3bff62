//! Nodes that run different versions of their types.

mod collections;
mod groups;
mod lock_file;
mod migrations;

use std::time::Duration;

use tokio::time::{sleep, timeout};

async fn within<T>(what: impl IntoFuture<Output = T>) -> T {
    timeout(Duration::from_secs(60), what).await.expect("it takes too long")
}

/// Lets simulated time pass until a change of the members has taken effect.
async fn let_members_catch_up() {
    sleep(Duration::from_secs(15)).await;
}
