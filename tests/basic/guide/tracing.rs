//! The examples of the chapter on tracing.

mod scope {
    use std::collections::HashMap;

    use mosaik::{Network, collections::Map, trace::TraceContext};

    #[mosaik::network_test(sim, seed = 1)]
    async fn runs(nodes: [Network; 1]) -> anyhow::Result<()> {
        let scores = Map::<String, u64>::new(&nodes[0], "scores");
        scores.when().online().await;
        let traceparent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let headers = HashMap::from([("traceparent", traceparent)]);
        let trace = TraceContext::from_headers(&headers).expect("it is well formed");

        trace.scope(async { scores.insert("alice".to_owned(), 3).await }).await?;
        Ok(())
    }
}

mod items {
    use mosaik::{Network, futures::StreamExt, trace::Traced};

    #[mosaik::stream("shop.orders")]
    #[derive(Debug)]
    pub struct Order(Traced<u64>);

    #[mosaik::network_test(sim, seed = 1)]
    async fn runs(nodes: [Network; 2]) -> anyhow::Result<()> {
        let (orders, mut received) = (Order::producer(&nodes[0]), Order::consumer(&nodes[1]));
        orders.send(Order(Traced::new(17))).await?;

        // On another node:
        let Order(order) = received.next().await.expect("an order");
        order.scope(|number| async move { tracing::info!(number, "shipping") }).await;
        Ok(())
    }
}
