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
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let endpoint = Endpoint::from_shared(format!("http://{}", listener.local_addr()?))?;
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    let service = Server::builder().add_service(EchoServer::new(Echo));
    let server = tokio::spawn(service.serve_with_incoming(incoming));
    let client = EchoClient::new(endpoint.tcp_nodelay(true).connect().await?);
    let samples = load::calls(case.span, in_flight, client, |client, _| {
        async move {
            let response = client.call(Blob { data: PAYLOAD.into() }).await?;
            ensure!(response.into_inner().data == PAYLOAD, "wrong response");
            Ok(())
        }
        .boxed()
    });
    let samples = samples.await;
    server.abort();
    samples.map(Some)
}
