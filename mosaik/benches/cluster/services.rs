//! Clients, timers and an outbox, on a group of three.

use std::time::Duration;

use chrono::{DateTime, Utc};
use futures::StreamExt;
use mosaik::{
    Bytes,
    groups::{ApplyContext, Connect, GroupKey, GroupLink, Offset, Outbox},
};

use super::{load::drive, nodes, online, roles};
use crate::figures::{Figures, Goal, Unit, quantile_of};

#[mosaik::group_state("bench.service", quorum = 3)]
#[derive(Clone, Default)]
struct Service {
    #[outbox(keep = 10_000)]
    items: Outbox<Bytes>,
    deadline: Option<DateTime<Utc>>,
}

#[mosaik::group_state]
impl Service {
    pub fn write(&mut self, item: Bytes, emits: bool) {
        if emits {
            self.items.push(item);
        }
    }

    pub fn set_deadline(&mut self, deadline: DateTime<Utc>) {
        self.deadline = Some(deadline);
    }

    #[timer(at = self.deadline)]
    fn expire(&mut self, _: &ApplyContext) {
        self.deadline = None;
    }
}

async fn write_rate<L: GroupLink<Machine = Service>>(
    service: &ServiceHandle<Service, L>,
    span: Duration,
    in_flight: usize,
    emits: bool,
) -> f64 {
    let service = service.clone();
    let call = move || {
        let written = service.write(Bytes::from_static(&[7; 64]), emits);
        async { written.await.expect("written") }
    };
    drive(span, in_flight, call).await[0]
}

pub async fn all(figures: &mut Figures) {
    let names =
        ["client/1", "client/64", "outbox/64", "timer/p99"].map(|it| format!("services/{it}"));
    if !names.iter().any(|name| figures.wants(name)) {
        return;
    }
    let (nodes, key) = (nodes(4).await, GroupKey::from_secret("bench"));
    let members = Vec::from_iter(nodes[..3].iter().map(|node| Service::join(node, key)));
    let groups = Vec::from_iter(members.iter().map(|member| (**member).clone()));
    online(&groups).await;
    let (leader, follower) = roles(&groups);
    let (leader, follower) = (&members[leader], &members[follower.expect("a follower")]);
    let client = Service::client(&nodes[3], key);
    client.online().await;

    // The twin is a follower.
    for (name, in_flight) in names.iter().zip([1, 64]) {
        let ours = |span| write_rate(&client, span, in_flight, false);
        let twin = |span| write_rate(follower, span, in_flight, false);
        figures.compare(name, Unit::PerSecond, Goal::Ratio(1.0), ours, twin).await;
    }

    // A client subscribes. The twin emits nothing.
    let mut items = client.items().after(Offset::START);
    let subscriber = tokio::spawn(async move { while items.next().await.is_some() {} });
    let rate = |emits| move |span| write_rate(leader, span, 64, emits);
    figures.compare(&names[2], Unit::PerSecond, Goal::Ratio(0.8), rate(true), rate(false)).await;
    subscriber.abort();

    // From the deadline until the leader has applied the timer's command.
    let lateness = async |span: Duration| {
        let (mut times, step) = (Vec::new(), Duration::from_millis(5));
        for _ in 0..span.div_duration_f64(step) as usize {
            let deadline = Utc::now() + step;
            leader.set_deadline(deadline).await.expect("set");
            let mut deadlines = leader.watch(|service| service.deadline);
            while deadlines.next().await.flatten().is_some() {}
            times.push((Utc::now() - deadline).to_std().expect("it is not early"));
        }
        [quantile_of(times, 0.99)]
    };
    figures.alone_all([(&*names[3], Unit::Seconds, Goal::Itself(0.01))], lateness).await;
}
