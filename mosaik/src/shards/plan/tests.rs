use iroh::SecretKey;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;

const SIZE: ServiceSize = ServiceSize { shards: 32, copies: 3 };

fn host(number: u16) -> PeerId {
    let mut key = [0; 32];
    key[..2].copy_from_slice(&number.to_le_bytes());
    SecretKey::from_bytes(&key).public()
}

/// Hosts with these numbers, in `domains` failure domains; in none if that is 0.
fn survey(hosts: impl IntoIterator<Item = u16>, domains: u16) -> HostSurvey {
    let domain = |number: u16| Some(UniqueId::hash(&number.checked_rem(domains)?.to_le_bytes()));
    let responding = hosts.into_iter().map(|number| (host(number), domain(number))).collect();
    HostSurvey { responding, ..HostSurvey::default() }
}

fn first(size: ServiceSize, survey: &HostSurvey) -> ShardPlan {
    ShardPlan::new(size, survey.responding.clone().into_iter())
}

fn shards(plan: &ShardPlan) -> Vec<Vec<PeerId>> {
    plan.groups().take(plan.groups.len() - 1).map(|(_, holders)| holders).collect()
}

/// Returns the difference between the largest and the smallest count, of copies and of leaders.
fn spreads(plan: &ShardPlan, survey: &HostSurvey) -> [usize; 2] {
    let shards = shards(plan);
    [usize::MAX, 1].map(|places| {
        let count = |host: &PeerId| {
            shards.iter().filter(|holders| holders.iter().take(places).any(|id| id == host)).count()
        };
        let counts = Vec::from_iter(survey.responding.keys().map(count));
        counts.iter().max().unwrap() - counts.iter().min().unwrap()
    })
}

/// Returns the host of each copy that `after` has and `before` lacks.
fn new_copies(before: &ShardPlan, after: &ShardPlan) -> Vec<PeerId> {
    let added = |(before, after): (Vec<PeerId>, Vec<PeerId>)| {
        after.into_iter().filter(move |host| !before.contains(host))
    };
    shards(before).into_iter().zip(shards(after)).flat_map(added).collect()
}

fn fewest_domains(plan: &ShardPlan) -> usize {
    let domains = |holders: &Vec<usize>| {
        BTreeSet::from_iter(holders.iter().map(|host| plan.hosts[*host].domain)).len()
    };
    plan.groups.iter().map(domains).min().unwrap()
}

#[test]
fn growth_moves_copies_only_to_new_hosts_and_evens_counts_out() {
    for seed in 0..60 {
        let mut random = StdRng::seed_from_u64(seed);
        let size = ServiceSize {
            shards: random.random_range(1..70),
            copies: [1, 3, 5][random.random_range(0..3)],
        };
        let mut count = size.copies as u16 + random.random_range(0..3);
        let mut plan = first(size, &survey(0..count, 0));

        for _ in 0..3 {
            let old = survey(0..count, 0);
            count += random.random_range(1..7);
            let hosts = survey(0..count, 0);
            let (next, pause) = plan.next(&hosts);

            let to_old = new_copies(&plan, &next).iter().any(|id| old.responding.contains_key(id));
            assert!(!to_old, "seed {seed}");
            assert!(spreads(&next, &hosts).iter().all(|spread| *spread <= 1), "seed {seed}");
            assert_eq!((next.next(&hosts).0, pause), (next.clone(), None), "seed {seed}");
            assert_eq!(ShardPlan::decode(&next.encode(), size).as_ref(), Some(&next));
            plan = next;
        }
    }
}

#[test]
fn domains_come_before_equal_counts() {
    let plan = first(SIZE, &survey([0, 3, 6], 3));
    assert_eq!(fewest_domains(&plan), 1);

    let (plan, _) = plan.next(&survey([0, 3, 6, 1, 2], 3));
    assert_eq!(fewest_domains(&plan), 3);
    assert!(shards(&plan).iter().all(|holders| holders.contains(&host(1))));

    let hosts = survey(0..9, 3);
    let (plan, _) = plan.next(&hosts);
    assert_eq!((fewest_domains(&plan), spreads(&plan, &hosts)), (3, [1, 1]));
}

#[test]
fn silent_host_and_differing_builds_move_nothing() {
    let plan = first(SIZE, &survey(0..4, 0));

    let (next, pause) = plan.next(&survey(1..8, 0));
    assert_eq!((shards(&next), pause), (shards(&plan), Some(BalancePause::SilentHost(host(0)))));

    let (next, pause) = plan.next(&HostSurvey { builds_differ: true, ..survey(0..8, 0) });
    assert_eq!((shards(&next), pause), (shards(&plan), Some(BalancePause::BuildsDiffer)));
}

#[test]
fn lost_host_is_replaced_unless_that_crowds_a_domain() {
    let plan = first(SIZE, &survey(0..6, 3));
    let lose = |lost: &[u16]| {
        let hosts = survey((0..6).filter(|number| !lost.contains(number)), 3);
        plan.next(&HostSurvey { lost: lost.iter().copied().map(host).collect(), ..hosts }).0
    };

    let next = lose(&[0]);
    assert_eq!(new_copies(&plan, &next), [host(3); 16]);
    assert_eq!(next.hosts.len(), 5);
    assert_eq!(lose(&[0, 3]), plan);
}

#[test]
fn retired_host_gives_all_away_and_is_remembered_until_the_list_is_full() {
    let plan = first(SIZE, &survey([0, 1, 2, 4], 3));
    let retiring = BTreeSet::from([host(0)]);
    let hosts = HostSurvey { retiring, builds_differ: true, ..survey([0, 1, 2, 4], 3) };
    let (plan, _) = plan.next(&hosts);
    assert!(!plan.holds_any(host(0)));

    let (plan, _) = plan.next(&survey([1, 2, 4], 3));
    let (plan, _) = plan.next(&survey([0, 1, 2, 4], 3));
    assert!(!plan.holds_any(host(0)));

    let lost = BTreeSet::from([host(0)]);
    let is_listed = |hosts: HostSurvey| {
        // Differing builds spare the balancing.
        let hosts = HostSurvey { lost: lost.clone(), builds_differ: true, ..hosts };
        plan.next(&hosts).0.hosts.iter().any(|listed| listed.id == host(0))
    };
    assert!(is_listed(survey([1, 2, 4], 3)));
    assert!(!is_listed(survey(1..MAX_HOSTS as u16, 3)));
}

#[test]
fn plan_of_another_size_or_with_a_wrong_holder_is_refused() {
    let plan = first(SIZE, &survey(0..3, 0));
    assert_eq!(ShardPlan::decode(&plan.encode(), ServiceSize { shards: 31, ..SIZE }), None);

    for holders in [vec![0, 1], vec![0, 1, 1], vec![0, 1, 3]] {
        let mut wrong = plan.clone();
        wrong.groups[7] = holders;
        assert_eq!(ShardPlan::decode(&wrong.encode(), SIZE), None);
    }
}

#[test]
fn largest_service_grows_to_a_hundred_hosts() {
    let size = ServiceSize { shards: 1024, copies: 3 };
    let hosts = survey(0..99, 3);
    let (plan, _) = first(size, &survey(0..3, 3)).next(&hosts);
    assert_eq!((fewest_domains(&plan), spreads(&plan, &hosts)), (3, [1, 1]));
}
