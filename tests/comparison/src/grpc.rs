//! Unary calls with tonic over one channel, without TLS.

use anyhow::{Result, ensure};
use futures::FutureExt;
use tokio::net::TcpListener;
use tonic::{
    Request, Response, Status,
    transport::{Endpoint, Server, server::TcpIncoming},
};

use self::echo::{Blob, echo_client::EchoClient, echo_server::EchoServer};
use crate::{
    load,
    server::{Member, ports, report_ready},
    workload::{Case, PAYLOAD, Samples, Workload},
};

mod echo {
    tonic::include_proto!("echo");
}

struct Echo;

#[tonic::async_trait]
impl echo::echo_server::Echo for Echo {
    async fn call(&self, request: Request<Blob>) -> Result<Response<Blob>, Status> {
        Ok(Response::new(request.into_inner()))
    }
}

pub async fn measure(case: &Case) -> Result<Option<Samples>> {
    let Workload::Calls { in_flight } = case.workload else { return Ok(None) };
    let [port] = ports()?;
    let _handler = Member::start_one(&case.dir, "grpc", "handler", port).await?;

    let endpoint = Endpoint::from_shared(format!("http://127.0.0.1:{port}"))?;
    let client = EchoClient::new(endpoint.tcp_nodelay(true).connect().await?);
    let samples = load::calls(case.span, in_flight, client, |client, _| {
        async move {
            let response = client.call(Blob { data: PAYLOAD.into() }).await?;
            ensure!(response.into_inner().data == PAYLOAD, "wrong response");
            Ok(())
        }
        .boxed()
    });
    samples.await.map(Some)
}

/// Responds to calls until the process is killed.
pub async fn run(member: Member) -> Result<()> {
    let listener = TcpListener::bind(("127.0.0.1", member.ports[0])).await?;
    report_ready()?;

    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    Ok(Server::builder().add_service(EchoServer::new(Echo)).serve_with_incoming(incoming).await?)
}
