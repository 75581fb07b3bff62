//! Runs the whole shop on one machine. It stands in for a service manager and a load balancer.

use std::{env, net::SocketAddr, path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use mosaik::{Network, futures::future::try_join_all};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    process::Command,
    time::{sleep, timeout},
};

const RESTART_PAUSE: Duration = Duration::from_secs(2);
const START_TIMEOUT: Duration = Duration::from_secs(60);

pub async fn run(network: &Network) -> Result<()> {
    network.readiness().opened_all();

    // Read once, so that a node which restarts runs whichever build is at this path then.
    let program = env::current_exe()?;
    let command = |role: &[&str]| {
        let mut command = Command::new(&program);
        command.args(role).args(["--network", network.name()]).kill_on_drop(true);
        command.env("RUST_LOG", env::var("RUST_LOG").unwrap_or("warn".into()));
        command
    };

    let bind = || TcpListener::bind("127.0.0.1:0");
    let listener = bind().await?;
    let apis = [bind().await?.local_addr()?, bind().await?.local_addr()?];
    let nodes = [
        ("server-1", command(&["server"])),
        ("server-2", command(&["server"])),
        ("server-3", command(&["server"])),
        ("api-1", command(&["api", &apis[0].to_string()])),
        ("api-2", command(&["api", &apis[1].to_string()])),
        ("mailer", command(&["mailer"])),
    ];

    let serve = async {
        // Until the servers have founded their group, `open` would print an error.
        sleep(RESTART_PAUSE).await;
        let opened = timeout(START_TIMEOUT, succeed(command(&["open", "96", "19.90"]))).await;
        opened.context("no seats could be added; see the errors above")??;
        println!("the shop is at http://{}/", listener.local_addr()?);
        balance(listener, apis).await
    };

    let nodes = nodes.map(|(name, command)| supervise(network, name, command));
    tokio::select! {
        ended = try_join_all(nodes) => ended.map(drop),
        ended = serve => ended,
    }
}

/// Repeats a command until it succeeds.
async fn succeed(mut command: Command) -> Result<()> {
    while !command.status().await?.success() {
        sleep(RESTART_PAUSE).await;
    }
    Ok(())
}

/// Restarts a node whenever it is stopped or killed. Ctrl-C reaches the node too, and this waits for its end.
async fn supervise(network: &Network, name: &str, mut command: Command) -> Result<()> {
    let drain = network.drain_guard();
    command.args(["--label", &format!("name={name}"), "--data-dir"]);
    command.arg(Path::new("shop-data").join(name));

    loop {
        let mut process = command.spawn()?;
        println!("{name} is process {}", process.id().unwrap_or_default());
        let status = process.wait().await?;

        // The mailer also ends if it was cut off for long, and another may have taken over.
        ensure!(
            status.code() != Some(1) || name == "mailer",
            "{name} has failed; see its error above"
        );
        if timeout(RESTART_PAUSE, drain.started()).await.is_ok() {
            return Ok(());
        }
    }
}

/// Passes each connection to the first API node that accepts it.
async fn balance(listener: TcpListener, apis: [SocketAddr; 2]) -> Result<()> {
    loop {
        let (mut browser, _) = listener.accept().await?;
        tokio::spawn(async move {
            let mut api = TcpStream::connect(&apis[..]).await?;
            copy_bidirectional(&mut browser, &mut api).await
        });
    }
}
