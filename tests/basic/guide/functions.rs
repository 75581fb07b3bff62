//! The examples of the chapter on functions.

mod divide {
    use mosaik::Network;

    #[mosaik::data]
    #[derive(Debug)]
    pub struct DivisionByZero;

    #[mosaik::function("calculator.divide")]
    pub async fn divide(a: i64, b: i64) -> Result<i64, DivisionByZero> {
        a.checked_div(b).ok_or(DivisionByZero)
    }

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let here = Network::builder(crate::own("guide-functions")).offline().build().await?;
        let there = Network::builder(crate::own("guide-functions")).offline().build().await?;

        let _serving = divide::serve(&here)?; // until it is dropped

        // On another node:
        let divide = divide::caller(&there);
        assert_eq!(divide.call((6, 3)).await?, 2);
        Ok(())
    }
}

mod streamed {
    use mosaik::Network;
    use mosaik::futures::{Stream, StreamExt, stream};

    #[mosaik::function("log.tail")]
    pub async fn tail(lines: usize) -> impl Stream<Item = String> + use<> {
        stream::iter((0..lines).map(|line| format!("line {line}")))
    }

    #[tokio::test]
    async fn runs() -> anyhow::Result<()> {
        let here = Network::builder(crate::own("guide-streamed")).offline().build().await?;
        let there = Network::builder(crate::own("guide-streamed")).offline().build().await?;

        let _serving = tail::serve(&here)?;
        let mut lines = tail::caller(&there).stream(2).await?;
        while let Some(line) = lines.next().await {
            println!("{}", line?);
        }
        Ok(())
    }
}

mod declared {
    use mosaik::Network;

    /// In the crate that both use:
    #[mosaik::function("text.count_words")]
    pub async fn count_words(text: String) -> usize;

    /// In the program that serves it:
    async fn serve(network: &Network) -> anyhow::Result<()> {
        let serving = count_words::serve_with(network, |text, _| async move {
            Ok(text.split_whitespace().count())
        })?;
        network.run(serving).await // until the node stops
    }
}
