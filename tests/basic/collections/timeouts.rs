//! Writes whose responses come late.

use std::{fmt::Debug, time::Duration};

use mosaik::{
    Network,
    collections::{Cell, CollectionConfig, Error, Vec as List},
    groups::{ConsensusConfig, Quorum},
    testing::LinkQuality,
};
use tokio::join;

use super::{done, online};

/// Awaits a write again after each timeout, of which there must be one.
async fn resumed<R, T>(
    mut write: impl Future<Output = Result<R, Error<T>>> + Unpin,
) -> Result<R, Error<T>>
where
    R: Debug,
{
    let mut outcome = (&mut write).await;
    std::assert_matches!(outcome, Err(Error::Timeout(_)));
    while let Err(Error::Timeout(_)) = outcome {
        outcome = (&mut write).await;
    }
    outcome
}

#[mosaik::network_test(sim, seed = 1, seeds = 3)]
async fn retried_write_applies_once(nodes: [Network; 3]) {
    let mut consensus = ConsensusConfig::default();
    consensus.forward_timeout = Duration::from_millis(100);
    let config =
        CollectionConfig::default().with_quorum(Quorum::Strict(3)).with_consensus_config(consensus);
    let lists = nodes.each_ref().map(|it| List::<u8>::new_with_config(it, "list", config.clone()));
    let cells = nodes.each_ref().map(|it| Cell::<u8>::new_with_config(it, "cell", config.clone()));
    let (list, cell) = (&lists[0], &cells[0]);
    join!(online(list.when()), online(cell.when()));
    done(list.push_back(1)).await;
    done(cell.write(1)).await;
    nodes.set_links(LinkQuality::default().with_latency(Duration::from_millis(80)));
    let (pushed, extended, popped, updated) = join!(
        resumed(list.push_back(2)),
        resumed(list.extend([3, 4])),
        resumed(list.pop_front_and_get()),
        resumed(cell.update(|value| value.map(|value| value + 1))),
    );
    for written in
        [pushed.map_err(|it| format!("{it:?}")), extended.map_err(|it| format!("{it:?}"))]
    {
        assert!(written.as_ref().err().is_none_or(|it| it.starts_with("Lagging")), "{written:?}");
    }
    assert_eq!((popped.unwrap().1, updated.unwrap().1), (Some(1), Some(2)));
    assert_eq!((list.iter().collect::<Vec<_>>(), cell.read()), (vec![2, 3, 4], Some(2)));
}
