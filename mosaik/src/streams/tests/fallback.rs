//! Nodes on loopback, whose TCP lanes fall silent when the data cannot be asked for again.

use super::*;

/// Returns two nodes with a stream between them, whose bulk lane has just fallen silent.
async fn silenced_stream() -> ([Network; 2], Producer<u64>, Consumer<u64>) {
    let id = crate::NetworkId::random();
    let node = async || {
        let discovery = discovery::Config::builder().with_local(false).with_mdns(false);
        let builder = Network::builder(id).offline().bind(([127, 0, 0, 1], 0).into());
        builder.with_tcp_lanes(true).with_discovery(discovery).build().await.unwrap()
    };
    let n = [node().await, node().await];
    soon(n[1].discovery().dial(n[0].local().addr())).await;

    let producer = n[0].streams().produce::<u64>();
    let mut consumer = n[1].streams().consume::<u64>();
    soon(producer.send(0)).await.unwrap();
    assert_eq!(soon(consumer.recv()).await, Some(0));

    let link = n[0].streams().0.transport.link(&n[1].local().id()).unwrap();
    assert!(link.uses_tcp());
    link.silence_tcp_lanes();
    (n, producer, consumer)
}

#[tokio::test]
async fn last_items_of_an_ending_producer_arrive() {
    for stops_node in [false, true] {
        let (n, producer, consumer) = silenced_stream().await;
        for item in 1..=10 {
            soon(producer.send(item)).await.unwrap();
        }

        if stops_node {
            // The window of `leave` alone has too little margin for a busy machine.
            n[0].streams().depart(Duration::from_secs(10)).await;
            n[0].leave().await;
        } else {
            drop(producer);
        }
        assert_eq!(soon(consumer.take(10).collect::<Vec<_>>()).await, Vec::from_iter(1..=10));
    }
}

#[tokio::test]
async fn call_with_long_messages_gets_its_response() {
    let (n, _producer, _consumer) = silenced_stream().await;
    let handler = n[0].functions().handler::<String, String, ()>().with_function_id("echo");
    let _handler = handler.serve(|text, _| std::future::ready(Ok(text))).unwrap();

    let caller = n[1].functions().caller::<String, String, ()>().with_function_id("echo").build();
    let text = "x".repeat(200_000);
    assert!(soon(caller.call(text.clone())).await.unwrap() == text);
}
