//! Mail between shards.

use mosaik::testing::simulate;

use super::*;

#[test]
fn mail_arrives_once_and_in_order_while_hosts_crash() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 3).await;
        let bank = cluster.bank();
        let accounts = fund(&bank).await;

        for node in 1..=3 {
            // Each account also pays itself, and so sends mail to its own shard.
            let pairs =
                accounts.iter().flat_map(|from| accounts.iter().map(move |to| (*from, *to)));
            let transfers =
                try_join_all(pairs.cycle().take(180).map(|(from, to)| bank.transfer(from, to, 1)));
            assert!(transfers.await.unwrap().iter().all(|sent| *sent == Ok(true)));
            cluster.restart(node).await;
        }
        assert_funds_are_whole(&bank).await;
        assert_eq!(bank.total().await.unwrap(), [1000; SHARDS as usize]);
    });
}

#[test]
fn handler_that_panics_blocks_only_its_pair_until_it_is_fixed() {
    simulate(1, async |simulation| {
        let cluster = Cluster::founded::<Bank>(simulation, 3).await;
        let bank = cluster.bank();
        let [from, to, other, ..] = fund(&bank).await[..] else { panic!() };

        PANICS.set(true);
        let blocked = [1, 1, 1, POISON, 1].map(|coins| bank.transfer(from, to, coins));
        try_join_all(blocked).await.unwrap();
        sleep(secs(10)).await;

        bank.transfer(other, to, 100).await.unwrap().unwrap();
        bank.transfer(from, other, 100).await.unwrap().unwrap();
        sleep(secs(1)).await;
        assert_eq!(bank.total().await.unwrap()[..3], [883, 1103, 1000]);
        let stuck =
            "mail from bank/0 waits for bank/1: its handler panics; deploy a build that fixes it";
        cluster.until("stuck", |hosts| hosts.iter().any(|host| host.stuck_mail == [stuck])).await;

        PANICS.set(false);
        assert_funds_are_whole(&bank).await;
        assert!(cluster.reports().iter().all(|host| host.stuck_mail.is_empty()));
    });
}

#[test]
#[should_panic = "right: [883, 1103, 1000]"]
fn batch_that_overtakes_a_failed_one_is_found() {
    let _fault = DeliberateFault::OvertakesBatches.begin();
    handler_that_panics_blocks_only_its_pair_until_it_is_fixed();
}

/// Takes the quorum from shard 0, and has another one send it a mail. Returns that shard, and the dead hosts.
async fn send_to_a_shard_that_is_down(cluster: &mut Cluster) -> (u32, Vec<usize>) {
    let bank = cluster.bank();
    let accounts = fund(&bank).await;

    let down = cluster.holders(0)[..2].to_vec();
    let is_up =
        |shard: &u32| cluster.holders(*shard).iter().filter(|node| down.contains(node)).count() < 2;
    let sender = (1..SHARDS).find(is_up).unwrap();
    down.iter().for_each(|node| cluster.kill(*node));
    bank.transfer(accounts[sender as usize], accounts[0], 1).await.unwrap().unwrap();

    cluster.until("stuck", |hosts| hosts.iter().any(|host| !host.stuck_mail.is_empty())).await;
    (sender, down)
}

#[test]
fn mail_for_a_shard_that_is_down_does_not_delay_a_stop() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 6).await;
        let (sender, _) = send_to_a_shard_that_is_down(&mut cluster).await;
        let (leader, _) = cluster.leader(sender).await;
        timeout(secs(2), cluster.nodes[leader].clone().shutdown()).await.unwrap();
    });
}

#[test]
fn leader_that_is_elected_again_queues_no_further_copy_of_its_mail() {
    simulate(1, async |simulation| {
        let mut cluster = Cluster::founded::<Bank>(simulation, 6).await;
        let (sender, down) = send_to_a_shard_that_is_down(&mut cluster).await;
        let inspector = cluster.nodes[0].inspector().clone();
        for _ in 0..8 {
            let (leader, group) = cluster.leader(sender).await;
            inspector.step_down(cluster.nodes[leader].local().id(), group, &key()).await.unwrap();
            sleep(secs(2)).await;
        }

        for node in down {
            cluster.restart(node).await;
        }
        assert_funds_are_whole(&cluster.bank()).await;
        sleep(secs(10)).await;

        let (leader, group) = cluster.leader(0).await;
        let report = inspector.status(cluster.nodes[leader].local().id()).await.unwrap();
        let receiver = report.members.iter().find(|member| member.declaration.id == group).unwrap();
        assert!(
            receiver.committed <= 1 + 3,
            "more than a deposit, and a batch from each holder: {}",
            receiver.committed
        );
        assert!(cluster.reports().iter().all(|host| host.stuck_mail.is_empty()));
    });
}

#[test]
fn delivered_mail_does_not_use_up_the_capacity() {
    simulate(1, async |simulation| {
        let cluster = Cluster::founded::<Bank>(simulation, 3).await;
        let bank = cluster.bank();
        let [from, to, ..] = accounts(&bank)[..] else { panic!() };
        bank.deposit(from, 12_000).await.unwrap();

        for _ in 0..12 {
            let sent = try_join_all((0..1000).map(|_| bank.transfer(from, to, 1))).await.unwrap();
            assert!(sent.iter().all(|sent| *sent == Ok(true)));
            sleep(Duration::from_millis(50)).await;
        }
    });
}

#[test]
fn capacity_counts_for_each_receiver() {
    let mut shards = mosaik::shards::LocalShards::<Bank>::default();
    let [from, to, other] = [1, 2, 3];
    shards.of(&from).deposit(from, 20_000);
    for _ in 0..10_000 {
        assert_eq!(shards.of(&from).transfer(from, to, 1), Ok(true));
    }

    assert!(shards.of(&from).transfer(from, to, 1).is_err());
    let elsewhere = (other..).find(|account| shards.of(&from).transfer(from, *account, 1).is_ok());
    shards.deliver_mail();
    assert_eq!(shards.of(&to).balance(to), 10_000);
    assert_eq!(shards.of(&elsewhere.unwrap()).balance(elsewhere.unwrap()), 1);
    assert_eq!(shards.of(&from).transfer(from, to, 1), Ok(true));
}
