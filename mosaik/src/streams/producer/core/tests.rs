//! The gate by itself.

use std::task::{Context, Wake, Waker};

use std::sync::atomic::AtomicU64;

use super::*;
use crate::{id::NetworkId, streams::producer::ring::CursorStart};

/// Counts how often it is woken.
#[derive(Default)]
struct Woke(AtomicU64);

impl Wake for Woke {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn any_sender_that_finds_capacity_wakes_the_waiters() {
    let mut config = ProducerConfig::new("stream".into(), NetworkId::zero());
    config.buffer_size = 8;
    let (requests, _receiver) = futures::channel::mpsc::unbounded();
    let core = ProducerState::new(config, 1, None, requests, None);
    core.set_online(true);
    let (cursor, _) = core.state.lock().sending.join(CursorStart::Retained, None);
    for _ in 0..8 {
        let mut frame = BytesMut::zeroed(MAX_PREFIX + 100_000);
        core.push(&mut frame, CapacityCheck::Everybody, PushMode::Flush).unwrap();
    }
    let woke = Arc::new(Woke::default());
    let waker = Waker::from(woke.clone());
    let (mut waits, mut gives_up) = (None, None);
    let poll = |key: &mut Option<u64>, waker: &Waker| {
        core.poll_ready(key, &mut Context::from_waker(waker))
    };
    assert!(poll(&mut waits, &waker).is_pending());
    for _ in 0..2 {
        core.next_batch(cursor, false, &mut Vec::new());
    }
    assert!(
        core.state.lock().sending.ring.has_capacity()
            && !core.state.lock().sending.ring.is_half_free()
    );
    assert_eq!(woke.0.load(Ordering::Relaxed), 0);
    // This one opens the gate, and does not go through.
    assert!(poll(&mut gives_up, Waker::noop()).is_pending());
    core.forget(gives_up);
    assert_eq!(woke.0.load(Ordering::Relaxed), 1);
    assert!(poll(&mut waits, &waker).is_ready());
}
