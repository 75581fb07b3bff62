//! The failures that a group tolerates.

use tokio::time::sleep;

use super::{logged::LogLines, *};
use crate::testing::Faults;

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn each_member_counts_tolerated_failures_and_warns_at_none() {
    let (lines, _keeping) = LogLines::keep();
    let nodes = nodes(5).await;
    let mut groups: Vec<_> = nodes.iter().map(join).collect();
    let tolerated = |group: &Group<Sum>| group.shared().core().tolerated_failures();
    assert_eq!(tolerated(&groups[0]), None);
    for (expected, warnings) in [(2, 0), (1, 0), (1, 0), (0, 2)] {
        sleep(Duration::from_secs(60)).await;
        assert!(groups.iter().all(|group| tolerated(group) == Some(expected)), "{expected}");
        assert_eq!(lines.count("tolerates no further failure"), warnings);
        // The last node is a follower, so that the leader notices its silence at once.
        let last = groups.len() - 1;
        if groups[last].is_leader() {
            groups[last].step_down().await.unwrap();
        }
        nodes.crash(last);
        groups.pop();
        sleep(Duration::from_secs(1)).await;
        if last == 4 {
            assert_eq!(groups.iter().find(|it| it.is_leader()).and_then(tolerated), Some(1));
        }
    }
}
