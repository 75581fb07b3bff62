//! The examples of the chapter on testing.

mod simulated {
    use mosaik::{Network, futures::StreamExt};
    #[mosaik::network_test(sim, seed = 7, seeds = 20)]
    async fn readings_survive_a_partition(nodes: [Network; 3]) {
        let producer = nodes[0].streams().produce::<u64>();
        let mut consumer = nodes[1].streams().consume::<u64>();
        producer.when().subscribed().await;
        nodes.partition(&[&[0], &[1, 2]]);
        producer.send(1).await.unwrap();
        nodes.heal();
        assert_eq!(consumer.next().await, Some(1));
    }
}

mod disks {
    use mosaik::{Network, collections::Map};

    #[mosaik::network_test(sim, disk, seeds = 5)]
    async fn a_write_survives_a_power_cut(mut nodes: [Network; 1]) {
        let scores = Map::<String, u64>::writer(&nodes[0], "game.scores");
        scores.when().online().await;
        scores.insert("ada".into(), 7).await.unwrap();
        nodes.cut_power(0);
        nodes.restart(0).await;
        let scores = Map::<String, u64>::writer(&nodes[0], "game.scores");
        scores.when().online().await;
        assert_eq!(scores.get(&"ada".into()), Some(7));
    }
}

mod lock_file {
    #[mosaik::stream("sensors.temperature")]
    struct Reading {
        celsius: f64,
        place: Option<String>,
    }

    #[mosaik::function("math.divide")]
    async fn divide(a: u64, b: u64) -> Option<u64> {
        a.checked_div(b)
    }

    #[test]
    fn types_can_be_rolled_out() {
        mosaik::testing::assert_compatible!("schemas.lock", [Reading, divide]);
    }

    #[test]
    fn page_shows_the_file() {
        let page = include_str!("../../../mosaik/docs/testing.md");
        let (_, entries) = include_str!("../../schemas.lock").split_once("format 1\n").unwrap();
        assert!(page.contains(&format!("```text{entries}```")));
    }
}

mod mixed_fleet {
    /// Declares a version of the till, whose `add` also runs the given code.
    macro_rules! till {
        ($module:ident [$($options:tt)*] {$($fields:tt)*} |$till:ident, $ctx:ident| $more:expr) => {
            mod $module {
                #[mosaik::group_state("shop.till", quorum = 3, $($options)*)]
                #[derive(Clone, Default)]
                pub struct Till {
                    pub total: u64,
                    $($fields)*
                }

                #[mosaik::group_state]
                impl Till {
                    pub fn add(&mut self, amount: u64, ctx: &mosaik::groups::ApplyContext) -> u64 {
                        let ($till, $ctx) = (self, ctx);
                        $till.total += amount;
                        $more;
                        $till.total
                    }
                }
            }
        };
    }

    till!(v1 [] {} |till, _ctx| {});
    till!(v2 [] { #[serde(default)] calls: u64 } |till, ctx| till.calls += u64::from(ctx.upgraded()));
    till!(hasty [] { #[serde(default)] calls: u64 } |till, _ctx| till.calls += 1);
    till!(doubling [] {} |till, _ctx| till.total *= 2);
    till!(migrated [version = 1, migrate = |old: super::v1::Till| Till { total: old.total, unit: 'c' }] { unit: char } |till, _ctx| {});

    use mosaik::{Network, groups::GroupKey, testing::assert_no_divergence};

    #[mosaik::network_test(sim, seeds = 3)]
    async fn till_is_upgraded_node_by_node(mut nodes: [Network; 3]) {
        let key = GroupKey::from_secret("test");
        let old = nodes.each_ref().map(|node| v1::Till::join(node, key));
        old[0].when().online().await;
        old[0].add(1).await.unwrap();

        let mut new = Vec::new();
        for at in 0..3 {
            nodes.restart(at).await;
            new.push(v2::Till::join(&nodes[at], key));
            new[at].when().online().await;
            new[at].add(1).await.unwrap();
            assert_no_divergence(&nodes).await;
        }
        new[0].when().upgraded().await;
        assert_eq!(new[0].add(1).await.unwrap(), 5);
    }

    use mosaik::testing::Deployments;

    #[mosaik::network_test(sim, disk, seeds = 3)]
    async fn fix_keeps_earlier_results(mut nodes: [Network; 3]) {
        let key = GroupKey::from_secret("test");
        let old = nodes.each_ref().map(|node| doubling::Till::join(node, key));
        old[0].when().online().await;
        assert_eq!(old[0].add(5).await.unwrap(), 10);

        let mut fixed = Vec::new();
        for at in 0..3 {
            nodes.deploy(at, "fixed").await;
            fixed.push(v1::Till::join(&nodes[at], key));
            nodes[at].readiness().wait().await.unwrap();
        }
        assert_eq!(fixed[0].add(1).await.unwrap(), 11);
    }

    use mosaik::testing::compare_each_command;

    #[mosaik::network_test(sim)]
    async fn till_is_deterministic(nodes: [Network; 3]) {
        let comparison = compare_each_command(&nodes);
        let key = GroupKey::from_secret("test");
        let tills = nodes.each_ref().map(|node| v1::Till::join(node, key));
        tills[0].when().online().await;
        tills[0].add(1).await.unwrap();
        comparison.finish().await;
    }

    /// Founds the group, replaces its first member, and checks it after one command.
    async fn replace_first<T>(nodes: &mut [Network; 3], join: fn(&Network, GroupKey) -> T) {
        use mosaik::testing::Faults;

        let key = GroupKey::from_secret("test");
        let old = nodes.each_ref().map(|node| v1::Till::join(node, key));
        old[0].when().online().await;
        old[0].add(1).await.unwrap();
        nodes.restart(0).await;
        let _new = join(&nodes[0], key);
        tokio::time::sleep(std::time::Duration::from_secs(15)).await;
        old[1].add(1).await.unwrap();
        assert_no_divergence(nodes).await;
    }

    #[mosaik::network_test(sim, seed = 1)]
    #[should_panic(expected = "group shop.till has used the field `Till.calls` before the switch")]
    async fn early_use_of_a_field_fails(mut nodes: [Network; 3]) {
        replace_first(&mut nodes, hasty::Till::join).await;
    }

    #[mosaik::network_test(sim, seed = 1)]
    #[should_panic(expected = "group shop.till differs between the members")]
    async fn other_effect_with_the_same_types_fails(mut nodes: [Network; 3]) {
        replace_first(&mut nodes, doubling::Till::join).await;
    }

    #[mosaik::network_test(sim, seed = 1)]
    async fn member_that_waits_for_its_migration_passes(mut nodes: [Network; 3]) {
        replace_first(&mut nodes, migrated::Till::join).await;
    }

    #[mosaik::network_test(sim, seed = 1)]
    #[should_panic(expected = "group shop.till has no leader with a quorum")]
    async fn group_that_cannot_compare_fails(nodes: [Network; 1]) {
        let _alone = v1::Till::join(&nodes[0], GroupKey::from_secret("test"));
        assert_no_divergence(&nodes).await;
    }

    #[mosaik::network_test(sim, seed = 1)]
    #[should_panic(expected = "the nodes run no group")]
    async fn check_without_a_group_fails(nodes: [Network; 1]) {
        assert_no_divergence(&nodes).await;
    }
}

mod simulations {
    use mosaik::testing::simulate;

    #[test]
    fn runs() {
        simulate(7, async |simulation| {
            let nodes = simulation.nodes(5).await;
            println!("{:?}", simulation.traffic(&nodes[0]));
        });
    }
}
