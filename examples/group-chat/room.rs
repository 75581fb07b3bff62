//! A chat room: one stream that every member both produces and consumes.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use futures::{SinkExt, StreamExt};
use mosaik::{
    Network, PeerId,
    discovery::PeerEntry,
    streams::{Consumer, Producer},
};
use mosaik_examples::{
    peers::{Change, Peers},
    screen::{Screen, printable},
};

/// The item type of a room's stream.
#[mosaik::stream("examples.group-chat")]
#[derive(Debug, Clone)]
struct Post {
    author: PeerId,
    nickname: String,
    content: Content,
}

#[mosaik::data]
#[derive(Debug, Clone)]
enum Content {
    /// Announces the author's nickname.
    Greeting,
    /// A chat message.
    Line(String),
}

/// The number of posts that each member retains for late joiners.
const RETAINED_POSTS: usize = 20;

/// This node's view of a room.
#[derive(Debug)]
pub struct Room<'a> {
    screen: &'a Screen,
    me: PeerEntry,
    nickname: String,
    producer: Producer<Post>,
    consumer: Consumer<Post>,
    members: Mutex<Members>,
}

#[derive(Debug, Default)]
struct Members {
    /// The producers that are currently connected.
    connected: BTreeMap<PeerId, PeerEntry>,
    /// Nicknames, kept after a peer leaves in case it reconnects.
    names: BTreeMap<PeerId, String>,
}

impl<'a> Room<'a> {
    pub fn enter(
        network: &Network,
        screen: &'a Screen,
        nickname: String,
        name: &str,
    ) -> anyhow::Result<Self> {
        let stream = Post::STREAM_ID.derive(name);
        let streams = network.streams();
        let producer = streams
            .producer::<Post>()
            .with_stream_id(stream)
            .retain(RETAINED_POSTS)
            // Accept posts in an empty room: they are retained for the next member.
            .online_when(|readers| readers.minimum_of(0));

        Ok(Self {
            screen,
            me: network.discovery().me().into(),
            nickname,
            producer: producer.build()?,
            consumer: streams.consumer::<Post>().with_stream_id(stream).build(),
            members: Mutex::default(),
        })
    }

    /// Sends a message to the current members, and retains it for late joiners.
    pub async fn send_message(&self, text: &str) -> anyhow::Result<()> {
        if !self.screen.is_interactive() {
            // Piped input waits for a subscriber, so that none of it is lost.
            self.producer.when().subscribed().await;
        }

        self.producer.send(self.post(Content::Line(printable(text)))).await?;
        if self.screen.is_interactive() && self.producer.consumers().next().is_none() {
            self.screen.print("* The room is empty: the next member to join will see this");
        }
        Ok(())
    }

    /// Announces this node's nickname. The post is retained, so late joiners get it too.
    pub async fn greet(&self) -> anyhow::Result<()> {
        Ok(self.producer.send(self.post(Content::Greeting)).await?)
    }

    /// Prints messages, joins and leaves until the network shuts down.
    pub async fn listen(&self) {
        // The clone shares the subscriptions. Only this handle is read.
        let mut posts = self.consumer.clone();
        let mut authors = Peers::of_consumer(&self.consumer);

        loop {
            tokio::select! {
                // Print a peer's last messages before the notice that it left.
                biased;
                post = posts.next() => match post {
                    Some(post) => self.on_post(post),
                    None => return,
                },
                change = authors.next() => match change {
                    Change::Joined(peer) => self.on_joined(peer),
                    Change::Left(peer) => self.on_left(peer),
                },
            }
        }
    }

    fn on_post(&self, Post { author, nickname, content }: Post) {
        let nickname = printable(&nickname);
        let mut members = self.members();
        let is_new = members.names.insert(author, nickname.clone()).is_none();
        if is_new && let Some(peer) = members.connected.get(&author) {
            self.print_joined(peer, &nickname);
        }

        if let Content::Line(text) = content {
            self.screen.print(format!("{nickname}> {}", printable(&text)));
        }
    }

    fn on_joined(&self, peer: PeerEntry) {
        let mut members = self.members();
        if let Some(nickname) = members.names.get(peer.id()) {
            self.print_joined(&peer, nickname);
        }
        members.connected.insert(*peer.id(), peer);
    }

    fn on_left(&self, peer: PeerId) {
        let mut members = self.members();
        if members.connected.remove(&peer).is_some()
            && let Some(nickname) = members.names.get(&peer)
        {
            self.screen.print(format!("* {nickname} has left"));
        }
    }

    fn print_joined(&self, peer: &PeerEntry, nickname: &str) {
        let was_first = peer.started_at() < self.me.started_at();
        let what = if was_first { "is here" } else { "has joined" };
        self.screen.print(format!("* {nickname} {what}"));
    }

    /// Returns the nicknames of all connected members.
    pub fn nicknames(&self) -> Vec<String> {
        let members = self.members();
        let others = members.connected.keys().map(|peer| match members.names.get(peer) {
            Some(nickname) => nickname.clone(),
            None => format!("unknown peer {}", peer.fmt_short()),
        });
        std::iter::once(format!("{} (you)", self.nickname)).chain(others).collect()
    }

    /// Flushes pending posts and leaves the room.
    pub async fn leave(self) -> anyhow::Result<()> {
        let mut producer = self.producer;
        producer.close().await?;
        Ok(())
    }

    fn post(&self, content: Content) -> Post {
        Post { author: *self.me.id(), nickname: self.nickname.clone(), content }
    }

    fn members(&self) -> MutexGuard<'_, Members> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
