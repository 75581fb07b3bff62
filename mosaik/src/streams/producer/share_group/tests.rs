//! A share group by itself.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::streams::frames::{DataFrame, Splitter};

fn frame(number: u64) -> ShareGroupFrame {
    let bytes = Bytes::from(vec![1, u8::try_from(number).unwrap()]);
    ShareGroupFrame { number, bytes, payload_bytes: 1, redelivered: false }
}

fn group(frames: usize) -> ShareGroup {
    ShareGroup::new(Window { frames, bytes: 1 << 20 })
}

/// The frames sent to a member: the number of each, and whether it is marked.
fn sent(group: &mut ShareGroup, id: CursorId) -> Vec<(u64, bool)> {
    let mut batch = Vec::new();
    let taken = group.next_batch(id, &mut batch);
    let (mut out, mut marked) = (Vec::new(), false);
    let mut splitter = Splitter::new();
    for bytes in batch {
        splitter.buffers()[0] = bytes;
        splitter.filled(1, 0);
        while let Some(item) = splitter.next().unwrap() {
            match item {
                DataFrame::Item(body) => {
                    out.push((u64::from(body[0]), std::mem::take(&mut marked)));
                }
                DataFrame::Mark(FrameMark::Redelivered(1)) => marked = true,
                DataFrame::Mark(mark) => panic!("{mark:?}"),
            }
        }
    }
    assert_eq!(out.len(), taken.frames);
    out
}

fn fresh(numbers: impl IntoIterator<Item = u64>) -> Vec<(u64, bool)> {
    numbers.into_iter().map(|number| (number, false)).collect()
}

fn ids() -> impl Iterator<Item = CursorId> {
    (0..).map(CursorId::new)
}

#[test]
fn frames_go_to_the_freest_member_and_ties_rotate() {
    let mut group = group(4);
    let ids: Vec<_> = ids().take(2).collect();
    ids.iter().for_each(|id| group.join(*id));
    assert_eq!(group.capacity().frames, 8);
    group.add((0..4).map(frame), 0);
    assert_eq!(sent(&mut group, ids[0]), fresh([0, 2]));
    assert_eq!(sent(&mut group, ids[1]), fresh([1, 3]));
    group.acknowledge(ids[1], 2);
    group.add((4..6).map(frame), 0);
    assert_eq!(sent(&mut group, ids[1]), fresh([4, 5]));
    assert_eq!(sent(&mut group, ids[0]), []);
    group.add((6..12).map(frame), 0);
    assert_eq!((group.capacity().frames, group.pending.len()), (0, 2));
    sent(&mut group, ids[0]);
    group.acknowledge(ids[0], 1);
    assert_eq!(sent(&mut group, ids[0]), fresh([10]), "who has room gets what waits");
}

#[test]
fn unacknowledged_frames_are_redelivered_with_a_mark() {
    let mut group = group(8);
    let ids: Vec<_> = ids().take(2).collect();
    group.join(ids[0]);
    group.add((0..4).map(frame), 0);
    assert_eq!(sent(&mut group, ids[0]), fresh(0..4));
    group.acknowledge(ids[0], 1);
    group.add([frame(4)], 0);
    group.leave(ids[0]);
    assert!(group.is_empty());
    group.join(ids[1]);
    let marked = [(1, true), (2, true), (3, true), (4, true)];
    assert_eq!(sent(&mut group, ids[1]), marked);
    group.acknowledge(ids[1], 99);
    assert_eq!(group.into_undelivered().count(), 0);
}

proptest! {
    /// Every frame is taken by somebody, in order among those that are not marked; and twice
    /// only if a member has left meanwhile.
    #[test]
    fn every_item_is_taken(
        window in 1usize..5,
        steps in prop::collection::vec((0u8..5, 0usize..3), 0..200),
    ) {
        let mut group = group(window);
        let mut ids = ids();
        // Each member: its id, what it has taken, the last number that was not marked.
        let mut members: Vec<(CursorId, u64, Option<u64>)> = Vec::new();
        let (mut next, mut taken, mut left) = (0, BTreeSet::new(), false);
        let mut take = |group: &mut ShareGroup,
                        member: &mut (CursorId, u64, Option<u64>),
                        left| {
            for (number, marked) in sent(group, member.0) {
                if !marked {
                    assert!(member.2 < Some(number), "in order");
                    member.2 = Some(number);
                }
                assert!(taken.insert(number) || left);
                member.1 += 1;
            }
            taken.len() as u64
        };
        for (step, which) in steps {
            let member = (!members.is_empty()).then(|| which % members.len());
            match (step, member) {
                (0, _) if members.len() < 4 => {
                    let id = ids.next().unwrap();
                    group.join(id);
                    members.push((id, 0, None));
                }
                (1, Some(at)) => {
                    group.leave(members.swap_remove(at).0);
                    left = true;
                }
                (2, Some(at)) => { take(&mut group, &mut members[at], left); }
                (3, Some(at)) => {
                    let (id, count, _) = members[at];
                    group.acknowledge(id, count);
                }
                _ if next < 200 && group.capacity().frames > 0 => {
                    group.add([frame(next)], 0);
                    next += 1;
                }
                _ => {}
            }
            prop_assert!(group.members.iter().all(|member| member.given.len() <= window));
        }
        let mut last = (ids.next().unwrap(), 0, None);
        for (id, ..) in members { group.leave(id) }
        group.join(last.0);
        let mut count = 0;
        for _ in 0..=next {
            count = take(&mut group, &mut last, true);
            group.acknowledge(last.0, last.1);
        }
        prop_assert_eq!(count, next);
    }
}
