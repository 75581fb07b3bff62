//! Bursts, handlers that finish nothing, and wrong clocks.

use mosaik::{Bytes, testing::LinkQuality};
use mosaik_tests::secs;
use tokio::time::{Instant, timeout};

use super::*;

#[mosaik::function("tests.weigh")]
async fn weigh(photo: Bytes) -> u64;

#[mosaik::pipeline(through(weigh), into = Chain::submit)]
async fn upload(photo: Bytes) -> usize;

/// Serves `weigh` on one core, which the calls share as threads do. A byte takes this long.
fn serve_on_one_core(node: &Network, per_byte: Duration) -> Handler<Bytes, u64, ()> {
    let core = Arc::new(tokio::sync::Mutex::new(()));
    let handler = weigh::serve_with(node, move |photo, _| {
        let core = core.clone();
        async move {
            for _ in 0..photo.len() * usize::from(!per_byte.is_zero()) {
                let _slice = core.lock().await;
                sleep(per_byte).await;
            }
            Ok(photo.len() as u64)
        }
    });
    handler.unwrap()
}

/// Returns the time until all items of a burst are applied.
async fn burst(uploads: &Pipeline<Bytes, usize>, items: usize, bytes: usize) -> Duration {
    let started = Instant::now();
    let mut receipts = Vec::new();
    for _ in 0..items {
        receipts.push(uploads.submit(vec![1; bytes].into()).await.unwrap());
    }

    futures::future::try_join_all(receipts).await.unwrap();
    started.elapsed()
}

#[mosaik::network_test(sim, timeout = "1h")]
async fn burst_takes_the_time_that_one_core_needs(nodes: [Network; 5]) {
    let _handler = serve_on_one_core(&nodes[4], Duration::from_millis(100));
    let (members, _) = start(&nodes).await;
    let uploads = upload::open(&nodes[0], &members[0]);

    let cold = burst(&uploads, 200, 6).await;
    assert!(cold < secs(125) && uploads.report().retries == 0, "{cold:?}");

    // A light item raises the share, which the heavy ones then overrun once.
    burst(&uploads, 1, 0).await;
    let after_light_item = burst(&uploads, 200, 6).await;
    assert!(after_light_item < secs(185), "{after_light_item:?}");
}

#[mosaik::network_test(sim, timeout = "3h")]
async fn burst_of_long_calls_on_one_core_fails_no_item(nodes: [Network; 5]) {
    let _handler = serve_on_one_core(&nodes[4], secs(1));
    let (members, _) = start(&nodes).await;

    for seconds in [7, 11, 20] {
        let time = burst(&upload::open(&nodes[0], &members[0]), 20, seconds).await;
        assert!(time < secs(20 * seconds as u64 + 130), "{seconds} s each: {time:?}");
    }
}

#[mosaik::network_test(sim, timeout = "3h", seeds = 3)]
async fn sources_that_overload_a_handler_together_fail_no_item(nodes: [Network; 5]) {
    let _handler = serve_on_one_core(&nodes[4], Duration::from_millis(500));
    let (members, _) = start(&nodes).await;

    for (sources, items, bytes) in [(8, 5, 8), (4, 1, 20)] {
        let sources = Vec::from_iter((0..sources).map(|_| upload::open(&nodes[0], &members[0])));
        let times = join_all(sources.iter().map(|source| burst(source, items, bytes))).await;
        assert!(times.iter().all(|time| *time < secs(600)), "{times:?}");
    }
}

#[mosaik::network_test(sim, timeout = "1h")]
async fn good_item_passes_a_run_of_bad_ones_which_then_fail(nodes: [Network; 4]) {
    let _handler = check::serve_with(&nodes[0], async |number, _| {
        assert!(number % KEYS != 0, "a bad item");
        Ok(Ok(number))
    });
    let (_members, pipeline) = start(&nodes).await;

    let mut bad = Vec::new();
    for number in 0..20 {
        bad.push(pipeline.submit(number * KEYS).await.unwrap());
    }
    sleep(secs(40)).await;

    timeout(secs(3), pipeline.submit(1).await.unwrap()).await.unwrap().unwrap().unwrap();
    assert!(timeout(secs(15), join_all(bad)).await.unwrap().iter().all(Result::is_err));
}

#[mosaik::network_test(sim, timeout = "1h")]
async fn item_that_hangs_holds_no_other_key_back(nodes: [Network; 4]) {
    let _handler = check::serve_with(&nodes[0], async |number, _| match number {
        0 => std::future::pending().await,
        number => Ok(Ok(number)),
    });
    let (_members, pipeline) = start(&nodes).await;

    let hanging = pipeline.submit(0).await.unwrap();
    for _ in 0..10 {
        timeout(secs(2), pipeline.submit(1).await.unwrap()).await.unwrap().unwrap().unwrap();
        sleep(secs(35)).await;
    }
    assert!(timeout(secs(60), hanging).await.unwrap().is_err());
}

#[mosaik::network_test(sim, timeout = "1h")]
#[ignore = "long"]
async fn burst_takes_the_time_that_a_slow_link_needs(nodes: [Network; 5]) {
    let _handler = serve_on_one_core(&nodes[4], Duration::ZERO);
    let (members, _) = start(&nodes).await;
    nodes.set_link(0, 4, LinkQuality::default().with_bandwidth(250_000));

    let time = burst(&upload::open(&nodes[0], &members[0]), 30, 1_000_000).await;
    assert!(time < secs(130), "{time:?}");
}

#[mosaik::network_test(sim)]
async fn slow_handler_that_works_in_parallel_gets_64_items_at_a_time(nodes: [Network; 4]) {
    let handler = check::serve_with(&nodes[0], async |number, _| {
        // Nearly the whole timeout.
        sleep(Duration::from_millis(2900)).await;
        Ok(Ok(number))
    });
    let (_members, pipeline) = start(&nodes).await;

    submit(&pipeline, 0..1000).await;
    sleep(secs(36)).await;
    assert_eq!(handler.unwrap().stats().inflight(), 64);
}

/// Serves `check` by hanging or by a panic, and records each number that it gets.
fn serve_broken(
    node: &Network,
    hangs: bool,
    seen: &Shared<u64>,
) -> Handler<u64, Verdict, ErrorText> {
    let seen = seen.clone();
    let handler = check::serve_with(node, move |number, _| {
        seen.lock().unwrap().push(number);
        async move {
            assert!(hangs, "a bad build");
            std::future::pending().await
        }
    });
    handler.unwrap()
}

#[mosaik::network_test(sim, timeout = "1h")]
async fn items_outlast_an_only_handler_that_hangs_or_panics(nodes: [Network; 4]) {
    let (members, pipeline) = start(&nodes).await;
    let mut receipts = Vec::new();

    for (hangs, numbers, cause) in [(true, 0..20, "`timeout`"), (false, 20..40, "has panicked")] {
        let broken = serve_broken(&nodes[0], hangs, &Shared::default());
        receipts.extend(submit(&pipeline, numbers).await);
        sleep(secs(400)).await;

        let report = pipeline.report();
        assert!(report.failed == 0 && broken.stats().inflight() <= 1, "{report:?}");
        assert!(report.waits_for.as_ref().unwrap().contains(cause), "{report:?}");

        drop(broken);
        let _mended = check::serve(&nodes[0]);
        mosaik_tests::eventually(secs(130), "all items", || pipeline.report().window == 0).await;
    }
    assert_applied(&members[0], receipts).await;
}

#[mosaik::network_test(sim, timeout = "1h")]
async fn broken_handlers_beside_a_sound_one_are_only_probed(nodes: [Network; 6]) {
    let seen = [0, 1, 2, 4].map(|at| (at, Shared::default()));
    let _broken = seen.each_ref().map(|(at, seen)| serve_broken(&nodes[*at], *at == 4, seen));
    let (members, pipeline) = start(&nodes).await;
    let _sound = check::serve(&nodes[5]);
    sleep(secs(5)).await;

    let mut receipts = Vec::new();
    for number in 0..300 {
        receipts.push(pipeline.submit(number).await.unwrap());
        sleep(Duration::from_millis(500)).await;
    }

    assert_applied(&members[0], receipts).await;
    let calls = seen.map(|(_, seen)| seen.lock().unwrap().len());
    assert!(calls.iter().all(|calls| (2..15).contains(calls)), "{calls:?}");
}

#[mosaik::network_test(sim, timeout = "1h")]
async fn probes_of_a_hung_handler_delay_no_item(nodes: [Network; 6]) {
    let seen = Shared::default();
    let _hung = serve_broken(&nodes[4], true, &seen);
    let _sound = check::serve(&nodes[5]);
    let (_members, pipeline) = start(&nodes).await;
    sleep(secs(5)).await;

    // These find out that it hangs.
    for receipt in submit(&pipeline, 0..20).await {
        receipt.await.unwrap().unwrap();
    }
    let before = seen.lock().unwrap().len();

    for number in 20..320 {
        let receipt = pipeline.submit(number).await.unwrap();
        assert!(timeout(secs(1), receipt).await.is_ok(), "item {number} waits");
        sleep(Duration::from_millis(500)).await;
    }
    assert!(seen.lock().unwrap().len() > before, "it was not probed");
}

#[mosaik::network_test(sim, timeout = "1h")]
async fn items_flow_after_a_clock_has_jumped(nodes: [Network; 5]) {
    let _handler = check::serve(&nodes[4]);
    let (members, pipeline) = start(&nodes).await;
    let mut numbers = 0..;

    // The source is ahead, and then the handler is behind.
    for (ahead, behind) in [(70, 0), (0, 3600)] {
        pipeline.submit(numbers.next().unwrap()).await.unwrap().await.unwrap().unwrap();
        nodes.set_clock_ahead(3, secs(ahead));
        nodes.set_clock_behind(4, secs(behind));

        for number in numbers.by_ref().take(45) {
            let receipt = pipeline.submit(number).await.unwrap();
            let outcome = timeout(secs(10), receipt).await;
            assert!(outcome.is_ok(), "{:?}", pipeline.report());
            sleep(secs(10)).await;
        }
    }
    assert_eq!(members[0].all().await.unwrap().len(), 92);
}
