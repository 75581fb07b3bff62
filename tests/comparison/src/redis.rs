//! One Redis server without replicas. All callers share one connection.

use anyhow::{Result, ensure};
use futures::FutureExt;
use redis::{AsyncCommands, Client};

use crate::{
    load,
    server::{Server, ports, wait_until_listening},
    workload::{Case, PAYLOAD, Samples, Workload},
};

pub async fn measure(case: &Case) -> Result<Option<Samples>> {
    let Workload::Reads { in_flight, is_weak: true } = case.workload else { return Ok(None) };
    let [port] = ports()?;
    let arguments = format!("--bind 127.0.0.1 --port {port}");
    let _server = Server::start(&case.dir, "redis-server", &arguments)?;
    wait_until_listening(port).await?;
    let client = Client::open(format!("redis://127.0.0.1:{port}/"))?;
    let mut connection = client.get_multiplexed_async_connection().await?;
    for key in (0..in_flight).map(load::key) {
        let () = connection.set(key, PAYLOAD).await?;
    }
    let samples = load::calls(case.span, in_flight, connection, |connection, key| {
        async move {
            let value: Vec<u8> = connection.get(key).await?;
            ensure!(value == PAYLOAD, "wrong value");
            Ok(())
        }
        .boxed()
    });
    samples.await.map(Some)
}
