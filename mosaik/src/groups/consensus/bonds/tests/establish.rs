//! Tests of establishing and refusing bonds.

use super::*;

#[tokio::test(start_paused = true)]
async fn two_members_bond_and_exchange_messages() {
    let Pair { mut a, mut b, to_b, to_a, nodes } = pair().await;
    assert_eq!(to_b.id(), to_a.id());
    assert_eq!(to_b.member(), MemberId::new(&b.id, 2));
    assert_eq!(to_a.member(), MemberId::new(&a.id, 1));
    assert_eq!((&to_b.status()[..], &to_a.status()[..]), (&b"status 2"[..], &b"status 1"[..]));
    for i in 0..100u8 {
        to_b.send(vec![i; 600].into()).unwrap();
    }
    for i in 0..100u8 {
        assert_eq!(b.message().await, (to_a.member(), vec![i; 600].into()));
    }
    assert_eq!(to_b.send(vec![0; protocol::MESSAGE_LIMIT].into()), Err(BondSendError::TooLarge));
    b.bonds.publish_status("news".into());
    match a.event().await {
        BondEvent::Status { from, status } => {
            assert_eq!((from, &status[..]), (to_b.member(), &b"news"[..]));
        }
        other => panic!("{other:?}"),
    }
    assert!(nodes[0].bonds.join(spec(7)).is_err(), "it is in the group already");
}

#[tokio::test(start_paused = true)]
async fn three_members_are_all_bonded() {
    let nodes = nodes(&net(3), 3);
    let mut members: Vec<_> = (0..3).map(|i| nodes[i].join(spec(i as u64))).collect();
    let all: Vec<_> = nodes.iter().map(|node| node.id).collect();
    members.iter().for_each(|member| member.set_peers(&all));
    for member in &mut members {
        member.up().await;
        member.up().await;
    }
    for member in &mut members {
        member.stays_silent(Duration::from_secs(10)).await;
        assert_eq!(member.bonds.bonds().len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn missing_key_group_or_ticket_get_the_same_refusal() {
    let nodes = nodes(&net(1), 2);
    let refusing: BondTicketCheck = Arc::new(|_| std::future::ready(false).boxed());
    let others = [
        GroupSpec { secret: UniqueId::from("another key"), ..spec(2) },
        spec_of("another group", 2),
        GroupSpec { check_tickets: refusing, ..spec(2) },
    ];
    for (other, has_same_key) in others.into_iter().zip([false, true, true]) {
        let (mut a, mut b) = (nodes[0].join(spec(1)), nodes[1].join(other));
        let link = nodes[0].link(&nodes[1]).await;
        let refused = super::super::establish::open(a.bonds.group(), link).await;
        assert_eq!(refused.err(), Some(CloseReason::GroupRefused));
        a.set_peers(&[b.id]);
        b.set_peers(&[a.id]);

        tokio::time::sleep(Duration::from_secs(20)).await;
        for side in [&mut a, &mut b] {
            let events = Vec::from_iter(std::iter::from_fn(|| {
                side.events.try_recv().ok().map(|event| *event)
            }));
            assert!(
                events
                    .iter()
                    .all(|event| matches!(event, BondEvent::OtherKey { rotated_key: None, .. }))
            );
            assert_eq!(events.is_empty(), has_same_key);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn either_side_can_refuse_tickets_and_a_late_ticket_allows_the_bond() {
    let nodes = nodes(&net(1), 2);
    for judging in 0..2 {
        let paid = Arc::new(Mutex::new(false));
        let known = paid.clone();
        let check_tickets: BondTicketCheck =
            Arc::new(move |_| std::future::ready(*known.lock().unwrap()).boxed());
        let mut specs = [spec(1), spec(2)];
        specs[judging].check_tickets = check_tickets;
        let [first, second] = specs;
        let (mut a, mut b) = (nodes[0].join(first), nodes[1].join(second));
        a.set_peers(&[b.id]);
        b.set_peers(&[a.id]);
        a.stays_silent(Duration::from_secs(20)).await;
        b.stays_silent(Duration::ZERO).await;
        *paid.lock().unwrap() = true;
        a.bonds.nudge(&b.id);
        let begun = Instant::now();
        a.up().await;
        b.up().await;
        assert!(begun.elapsed() < Duration::from_secs(1));
    }
}

#[tokio::test(start_paused = true)]
async fn both_sides_report_the_config_mismatch() {
    let nodes = nodes(&net(1), 2);
    let theirs = Agreement { quorum: "elastic".into(), ..agreement() };
    let other = GroupSpec { agreement: theirs, ..spec(2) };
    let (mut a, mut b) = (nodes[0].join(spec(1)), nodes[1].join(other));
    a.set_peers(&[b.id]);
    b.set_peers(&[a.id]);
    let (at_a, at_b) = (a.mismatch().await, b.mismatch().await);
    let (ours, theirs) = ("strict 3".to_string(), "elastic".to_string());
    let expected =
        Mismatch { field: "quorum", ours: ours.clone(), theirs: theirs.clone(), detail: None };
    assert_eq!(at_a, expected);
    assert_eq!(at_b, Mismatch { field: "quorum", ours: theirs, theirs: ours, detail: None });
    assert_eq!(a.mismatch().await, expected, "each attempt is reported");
}

#[tokio::test(start_paused = true)]
async fn two_observers_are_not_bonded() {
    let nodes = nodes(&net(1), 3);
    let observer = |session| GroupSpec { observer: true, ..spec(session) };
    let mut a = nodes[0].join(observer(1));
    let mut b = nodes[1].join(observer(2));
    let mut c = nodes[2].join(spec(3));
    a.set_peers(&[b.id, c.id]);
    b.set_peers(&[a.id, c.id]);
    assert_eq!(a.up().await.peer(), c.id);
    assert_eq!(b.up().await.peer(), c.id);
    assert!(c.up().await.is_observer() && c.up().await.is_observer());
    a.stays_silent(Duration::from_secs(10)).await;
    b.stays_silent(Duration::ZERO).await;
}

#[tokio::test(start_paused = true)]
async fn simultaneous_dials_keep_the_bond_of_the_smaller_id() {
    for seed in 0..40 {
        // So slow that the larger one begins before it has heard of the other one's attempt.
        let latency = Duration::from_millis(100 + seed * 5);
        let net =
            SimNet::new(seed, SimConfig { latency: latency..=latency * 2, ..Default::default() });
        let nodes = nodes(&net, 2);
        let (a, b) = (nodes[0].join(spec(1)), nodes[1].join(spec(2)));
        let link = nodes[0].link(&nodes[1]).await;
        b.set_peers(&[a.id]);
        // From the larger one's first frame on its way to the smaller one's last on its.
        sleep(Duration::from_millis(400) + latency * (seed as u32 % 6)).await;
        a.set_peers(&[b.id]);
        sleep(Duration::from_secs(15)).await;
        let (to_b, to_a) = (a.bonds.get(&b.id).unwrap(), b.bonds.get(&a.id).unwrap());
        assert_eq!(to_b.id(), to_a.id(), "seed {seed}");
        assert!(!link.is_closed());
        sleep(Duration::from_secs(15)).await;
        assert_eq!(a.bonds.get(&b.id).unwrap().id(), to_b.id(), "it comes and goes");
        assert_eq!(b.bonds.get(&a.id).unwrap().id(), to_b.id(), "it comes and goes");
    }
}

#[tokio::test(start_paused = true)]
async fn bond_of_the_smaller_id_replaces_that_of_the_larger() {
    let nodes = nodes(&net(1), 2);
    let (mut a, mut b) = (nodes[0].join(spec(1)), nodes[1].join(spec(2)));
    b.set_peers(&[a.id]);
    let (of_b, _) = (a.up().await, b.up().await);
    let link = nodes[0].link(&nodes[1]).await;
    let session = soon(super::super::establish::open(a.bonds.group(), link)).await.unwrap();
    let bond = session.bond.clone();
    tokio::spawn(session.run());
    assert_eq!(a.down().await.0.id(), of_b.id());
    assert_eq!(a.up().await.id(), bond.id());
    assert_eq!(b.down().await.1, CloseReason::AlreadyBonded);
    assert_eq!(b.up().await.id(), bond.id());
    // The replaced bond's reader may still hold a status.
    a.bonds.group().report_status(&of_b, "late".into()).await.unwrap();
    a.stays_silent(Duration::from_secs(10)).await;
    b.stays_silent(Duration::ZERO).await;
}

#[tokio::test(start_paused = true)]
async fn bond_reconnects_after_link_failure() {
    let Pair { nodes, mut a, mut b, to_b, .. } = pair().await;
    for _ in 0..5 {
        let begun = Instant::now();
        nodes[1].transport.close_links(CloseReason::Failed);
        a.down().await;
        b.down().await;
        let (to_b, to_a) = (a.up().await, b.up().await);
        assert_eq!(to_b.id(), to_a.id());
        assert!(begun.elapsed() < Duration::from_secs(3), "{:?}", begun.elapsed());
    }
    assert!(to_b.is_over());
    assert_eq!(to_b.send("nothing".into()), Err(BondSendError::Closed));
}

#[tokio::test(start_paused = true)]
async fn bond_reconnects_after_partition() {
    let net = net(5);
    let Pair { mut a, mut b, .. } = pair_on(&net).await;
    net.partition(&[vec![a.id], vec![b.id]]);
    a.down().await;
    b.down().await;
    sleep(Duration::from_secs(60)).await;
    net.heal();
    let begun = Instant::now();
    a.up().await;
    b.up().await;
    assert!(begun.elapsed() < Duration::from_secs(10), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn leaving_member_flushes_its_last_messages() {
    let Pair { a, mut b, to_b, .. } = pair().await;
    for i in 0..10u8 {
        to_b.send(vec![i; 50_000].into()).unwrap();
    }
    drop(a);
    for i in 0..10u8 {
        assert_eq!(b.message().await.1, vec![i; 50_000]);
    }
    assert_eq!(b.down().await.1, CloseReason::GracefulShutdown);
    b.stays_silent(Duration::from_secs(10)).await;
}

#[tokio::test(start_paused = true)]
async fn member_can_rejoin_after_leaving() {
    let Pair { nodes, a, mut b, .. } = pair().await;
    drop(a);
    b.down().await;
    let mut a = nodes[0].join(spec(9));
    assert_eq!(b.up().await.member(), MemberId::new(&a.id, 9));
    a.up().await;
}

#[tokio::test(start_paused = true)]
async fn identity_change_is_reported_to_peers() {
    let Pair { a, mut b, to_b, to_a, .. } = pair().await;
    let renewed = a.bonds.renew(8, true, "fresh".into());
    let (old, reason) = b.down().await;
    assert_eq!((old.member(), reason), (to_a.member(), CloseReason::Superseded));
    let new = b.up().await;
    assert_eq!((new.member(), new.id(), new.is_observer()), (renewed, to_a.id(), true));
    assert_eq!(&new.status()[..], b"fresh");
    to_b.send("as another one".into()).unwrap();
    assert_eq!(b.message().await.0, renewed);
    assert!(b.bonds.member(&to_a.member()).is_none());
    assert!(b.bonds.member(&renewed).is_some());
}

#[tokio::test(start_paused = true)]
async fn identity_change_during_handshake_reaches_the_peer() {
    for delay in 0..60 {
        let net = net(delay);
        let nodes = nodes(&net, 2);
        let (a, b) = (nodes[0].join(spec(1)), nodes[1].join(spec(2)));
        a.set_peers(&[b.id]);
        sleep(Duration::from_millis(delay)).await;
        let (a_now, b_now) =
            (a.bonds.renew(11, false, Bytes::new()), b.bonds.renew(12, false, Bytes::new()));
        sleep(Duration::from_secs(2)).await;
        assert!(a.bonds.member(&b_now).is_some() && b.bonds.member(&a_now).is_some(), "{delay}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_task_outlives_its_group() {
    let Pair { nodes, a, b, .. } = pair().await;
    let running = || Vec::from_iter(nodes.iter().map(|node| node.tasks.running()));
    drop((a, b));
    sleep(Duration::from_secs(60)).await;
    // The tasks of the link stay, so only a second group shows what one leaves behind.
    let without_group = running();

    let (mut a, mut b) = (nodes[0].join(spec(1)), nodes[1].join(spec(2)));
    a.set_peers(&[b.id]);
    b.set_peers(&[a.id]);
    drop((a.up().await, b.up().await));
    assert_ne!(running(), without_group);

    drop((a, b));
    sleep(Duration::from_secs(60)).await;
    assert_eq!(running(), without_group);
}

#[tokio::test(start_paused = true)]
async fn observer_limit_is_separate_and_refusal_gives_the_reason() {
    let net = net(1);
    let nodes = nodes(&net, 195);
    let (hub, others) = nodes.split_last().unwrap();
    let mut center = hub.join(spec(1));
    let dial = |node: &Node, observer| {
        let member = node.join(GroupSpec { observer, ..spec(1) });
        member.bonds.set_peers(&BTreeSet::from([hub.id]));
        member
    };
    let mut observers = Vec::new();
    for node in &others[..192] {
        observers.push(dial(node, true));
        center.up().await;
    }
    let mut surplus = dial(&others[192], true);
    std::assert_matches!(surplus.event().await, BondEvent::NoCapacity(peer) if peer == hub.id);
    let voter = dial(&others[193], false);
    assert_eq!(center.up().await.peer(), voter.id);
}
