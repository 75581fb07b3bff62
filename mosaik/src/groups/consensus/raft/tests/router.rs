//! Joins the nodes of a process, with faults.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, SinkExt, StreamExt, TryStreamExt, future::BoxFuture};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};
use tokio_util::sync::{CancellationToken, PollSender};

use crate::{
    groups::{
        consensus::raft::{
            Heartbeat, MessageSink, MessageSource, RaftNode, RaftServeError, Wire, WireError,
            messages::{Address, RaftRequest, RaftResponse, WireAppendResponse, decode, encode},
        },
        types::ids::MemberId,
    },
    util::{blob::Blob, sync::Mutex},
};

/// So many messages are under way on a stream.
const WINDOW: usize = 256;

#[derive(Clone, Default)]
pub(super) struct Router(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    nodes: HashMap<MemberId, RaftNode>,
    /// Who is on which side of a partition; those who are on none reach each other.
    sides: HashMap<MemberId, u8>,
    /// Ends the streams that cross a new partition, or lead to somebody who is gone.
    cut: CancellationToken,
    delay: Duration,
    /// Appends take so much longer to and from these.
    slow: HashMap<MemberId, Duration>,
    /// Appends and heartbeats do not arrive.
    only_votes: bool,
    /// Who answers them all with this.
    liar: Option<(MemberId, WireAppendResponse)>,
    snapshots: u32,
    /// The next snapshots that arrive are damaged.
    damage: u32,
}

impl Router {
    pub(super) fn add(&self, node: RaftNode) {
        self.0.lock().nodes.insert(node.me(), node.clone());
        let router = self.clone();
        tokio::spawn(node.tasks().token().clone().run_until_cancelled_owned(async move {
            drop(node.view().wait_for(|view| view.members.iter().count() > 1).await);
            loop {
                node.tick(Instant::now(), &mut |to, heartbeat| {
                    tokio::spawn(router.clone().heartbeat(node.clone(), to, heartbeat));
                });
                tokio::time::sleep(node.timing().heartbeat).await;
            }
        }));
    }

    /// Stands in for the heartbeat that the groups of two nodes share.
    async fn heartbeat(
        self,
        leader: RaftNode,
        to: MemberId,
        heartbeat: Heartbeat,
    ) -> Result<(), WireError> {
        self.leads()?;
        let (sent, (follower, delay)) = (Instant::now(), self.reach(leader.me(), to)?);
        pass(delay).await;
        let is_accepted = self.lie_of(to).is_none()
            && follower.accept_heartbeat(leader.me(), heartbeat, Instant::now());
        pass(delay).await;
        self.reach(leader.me(), to)?;
        leader.contact().answered(to, heartbeat, is_accepted.then_some(sent));
        Ok(())
    }

    pub(super) fn remove(&self, member: MemberId) {
        let mut state = self.0.lock();
        state.nodes.remove(&member);
        std::mem::take(&mut state.cut).cancel();
    }

    pub(super) fn partition(&self, sides: &[&[MemberId]]) {
        let mut state = self.0.lock();
        let sides = sides.iter().zip(1..);
        state.sides = sides
            .flat_map(|(members, side)| members.iter().map(move |member| (*member, side)))
            .collect();
        std::mem::take(&mut state.cut).cancel();
    }

    pub(super) fn heal(&self) {
        self.0.lock().sides.clear();
    }

    /// Of messages on streams that are opened from now on, and of all others.
    pub(super) fn delay(&self, delay: Duration) {
        self.0.lock().delay = delay;
    }

    /// A member takes so long for appends, and as long for its answers to them.
    pub(super) fn slow_down(&self, member: MemberId, delay: Duration) {
        let mut state = self.0.lock();
        state.slow.insert(member, delay);
        std::mem::take(&mut state.cut).cancel();
    }

    /// From now on a member answers all appends and heartbeats with this, whatever they are.
    pub(super) fn lie(&self, member: MemberId, answer: WireAppendResponse) {
        let mut state = self.0.lock();
        state.liar = Some((member, answer));
        std::mem::take(&mut state.cut).cancel();
    }

    /// Nobody lies any more.
    pub(super) fn be_honest(&self) {
        let mut state = self.0.lock();
        state.liar = None;
        std::mem::take(&mut state.cut).cancel();
    }

    fn lie_of(&self, member: MemberId) -> Option<WireAppendResponse> {
        self.0.lock().liar.filter(|(liar, _)| *liar == member).map(|(_, answer)| answer)
    }

    /// From now on a leader is heard by nobody; members still vote.
    pub(super) fn only_votes(&self) {
        let mut state = self.0.lock();
        state.only_votes = true;
        std::mem::take(&mut state.cut).cancel();
    }

    fn leads(&self) -> Result<(), WireError> {
        if self.0.lock().only_votes {
            return Err(WireError::Unreachable("only votes arrive".into()));
        }
        Ok(())
    }

    pub(super) fn damage_snapshots(&self, count: u32) {
        self.0.lock().damage = count;
    }

    /// How many snapshots were sent.
    pub(super) fn snapshots(&self) -> u32 {
        self.0.lock().snapshots
    }

    pub(super) fn wire(&self, from: MemberId) -> Arc<dyn Wire> {
        Arc::new(Routed { router: self.clone(), from })
    }

    fn reach(&self, from: MemberId, to: MemberId) -> Result<(RaftNode, Duration), WireError> {
        let state = self.0.lock();
        assert_ne!(from, to, "nobody calls himself");
        let side = |member: &MemberId| state.sides.get(member).copied().unwrap_or(0);
        let node = if side(&from) == side(&to) { state.nodes.get(&to) } else { None };
        let node = node.ok_or_else(|| WireError::Unreachable("no way there".into()))?;
        Ok((node.clone(), state.delay))
    }
}

struct Routed {
    router: Router,
    from: MemberId,
}

fn refused(error: RaftServeError) -> WireError {
    match error {
        RaftServeError::Gone | RaftServeError::Malformed => {
            WireError::Unreachable(error.to_string())
        }
        RaftServeError::Broken => WireError::Broken(error.to_string()),
    }
}

async fn pass(delay: Duration) {
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
}

impl Wire for Routed {
    fn request(
        &self,
        to: MemberId,
        request: Bytes,
        limit: Duration,
    ) -> BoxFuture<'static, Result<Bytes, WireError>> {
        let (router, from) = (self.router.clone(), self.from);
        async move {
            if let Ok((_, RaftRequest::Heartbeat { .. })) =
                decode::<(Address, RaftRequest)>(&request)
            {
                router.leads()?;
                if let Some(lie) = router.lie_of(to) {
                    return Ok(encode(&RaftResponse::Heartbeat(lie)));
                }
            }
            let requested = async {
                let (node, delay) = router.reach(from, to)?;
                pass(delay).await;
                let answer = node.answer(from, request).await.map_err(refused)?;
                pass(delay).await;
                router.reach(from, to)?;
                Ok(answer)
            };
            timeout(limit, requested).await.unwrap_or(Err(WireError::Timeout))
        }
        .boxed()
    }

    fn open_append(
        &self,
        to: MemberId,
        _: Duration,
    ) -> BoxFuture<'static, Result<(MessageSink, MessageSource), WireError>> {
        let reached = self.router.leads().and_then(|()| self.router.reach(self.from, to));
        let (cut, from) = (self.router.0.lock().cut.child_token(), self.from);
        let (lie, slow) = (self.router.lie_of(to), self.router.0.lock().slow.get(&to).copied());
        async move {
            let (node, delay) = reached?;
            let delay = delay + slow.unwrap_or_default();
            let (sink, their_source) = pipe(delay, cut.clone());
            let (mut their_sink, source) = pipe(delay, cut.clone());
            if let Some(lie) = lie {
                tokio::spawn(async move {
                    let mut appends = their_source.skip(1);
                    while appends.next().await.is_some() {
                        their_sink.send(encode(&lie)).await.ok();
                    }
                });
                return Ok((sink, source));
            }
            tokio::spawn(cut.run_until_cancelled_owned(async move {
                node.serve_append(from, their_source, their_sink).await.ok();
            }));
            Ok((sink, source))
        }
        .boxed()
    }

    fn snapshot(
        &self,
        to: MemberId,
        head: Bytes,
        body: Blob,
        _: Duration,
        _: Box<dyn Fn(usize) + Send>,
    ) -> BoxFuture<'static, Result<Bytes, WireError>> {
        let (router, from) = (self.router.clone(), self.from);
        async move {
            let (node, delay) = router.reach(from, to)?;
            let parts = body.stream(0).in_chunks(1 << 20).try_collect::<Vec<_>>().await;
            let mut body = parts.map_err(|error| WireError::Broken(error.to_string()))?.concat();
            {
                let mut state = router.0.lock();
                state.snapshots += 1;
                if state.damage > 0 {
                    state.damage -= 1;
                    body[0] ^= 1;
                }
            }
            pass(delay).await;
            let mut spool = node.snapshot_spool(&head).map_err(refused)?;
            spool.write(&body).await.unwrap();
            node.install(head, spool).await.map_err(refused)
        }
        .boxed()
    }
}

/// One direction of a stream.
fn pipe(delay: Duration, cut: CancellationToken) -> (MessageSink, MessageSource) {
    let (sender, receiver) = mpsc::channel::<Bytes>(WINDOW);
    let broken = |_| WireError::Broken("cut".into());
    let sink = PollSender::new(sender).sink_map_err(broken);
    let messages = futures::stream::unfold(receiver, |mut receiver| async move {
        receiver.recv().await.map(|message| (message, receiver))
    });
    let source: MessageSource = if delay.is_zero() {
        Box::pin(messages.map(Ok).take_until(cut.cancelled_owned()))
    } else {
        let delayed = messages.map(move |message| async move {
            tokio::time::sleep(delay).await;
            Ok(message)
        });
        Box::pin(delayed.buffered(WINDOW).take_until(cut.cancelled_owned()))
    };
    (Box::pin(sink), source)
}

pub(super) fn set(members: &[MemberId]) -> BTreeSet<MemberId> {
    members.iter().copied().collect()
}
