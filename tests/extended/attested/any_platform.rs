//! The attacks that apply to all platforms.

use mosaik::{
    SecretKey,
    tee::{ConfigFs, Evidence, EvidenceError, EvidenceSource, MeasurementListing, Platform},
    tickets::{Cca, Snp, Tdx},
};
use mosaik_tests::secs;
use simulated_tee::{cca::Realm, snp::Guest, tdx::Domain};

use super::*;

fn matching_machine_passes_until_its_ticket_expires<M: SimulatedMachine>() {
    let (validator, shown) = (M::validator(), M::default().peer(DAY));
    assert_eq!(check_ticket_after(DAY - secs(1), &validator, &shown), until_day(1));
    assert_eq!(check_ticket_after(DAY, &validator, &shown), Err("expired"));
    assert_eq!(validator.fault(), None);
}

fn stolen_ticket_is_refused<M: SimulatedMachine>() {
    let (owner, ticket) = M::default().peer(DAY);
    let thief = SecretKey::from_bytes(&[9; 32]).public();
    let stolen = (PeerEntry::new(*owner.network_id(), thief), ticket);
    assert_eq!(check_ticket(&M::validator(), &stolen), Err("issued_for_another_peer"));
    let renamed = edit(&stolen, owner.id().as_bytes(), thief.as_bytes());
    assert_eq!(check_ticket(&M::validator(), &renamed), Err("report_data"));
}

fn ticket_of_another_network_is_refused<M: SimulatedMachine>() {
    let (owner, ticket) = M::default().peer(DAY);
    let shown = (PeerEntry::new("another network", *owner.id()), ticket);
    assert_eq!(check_ticket(&M::validator(), &shown), Err("issued_for_another_network"));
}

/// Changes the report data on their way to the kernel.
struct TamperingSource(ConfigFs, fn(&mut [u8; 64]));

impl EvidenceSource for TamperingSource {
    fn platform(&self) -> Result<Platform, EvidenceError> {
        self.0.platform()
    }

    fn evidence(&self, data: &[u8; 64]) -> Result<Evidence, EvidenceError> {
        let mut data = *data;
        self.1(&mut data);
        self.0.evidence(&data)
    }
}

/// Returns a ticket that was issued after `delay`, with changed report data.
fn issue<M: SimulatedMachine>(delay: Duration, change: fn(&mut [u8; 64])) -> PeerTicket {
    simulate(0, async |simulation| {
        tokio::time::advance(delay).await;
        let node = simulation.builder().build().await.unwrap();
        let tee = M::default().host(&node);
        tee.set_evidence_source(TamperingSource(M::default().configfs(), change));
        (PeerEntry::new(*node.network_id(), node.local().id()), tee.ticket().await.unwrap())
    })
}

fn other_report_data_are_refused<M: SimulatedMachine>() {
    let changes: [fn(&mut [u8; 64]); 3] = [
        |data| data.fill(0),
        |data| data[32..].fill(0),
        |data| {
            blake3::Hasher::new_derive_key("another context").update(data).finalize_xof().fill(data)
        },
    ];
    for change in changes {
        assert_eq!(
            check_ticket(&M::validator(), &issue::<M>(Duration::ZERO, change)),
            Err("report_data")
        );
    }
}

fn ticket_from_the_future_is_refused_beyond_the_leeway<M: SimulatedMachine>() {
    assert!(check_ticket(&M::validator(), &issue::<M>(secs(5), |_| ())).is_ok());
    assert_eq!(check_ticket(&M::validator(), &issue::<M>(secs(6), |_| ())), Err("not_yet_valid"));
}

fn truncated_extended_and_oversized_tickets_are_refused<M: SimulatedMachine>() {
    let (validator, shown) = (M::validator(), M::default().peer(DAY));
    let data = shown.1.data();
    simulate(0, async |_| {
        let check_ticket = |data: Vec<u8>| check_ticket_now(&validator, &with_data(&shown, data));
        for length in 0..data.len() {
            assert_eq!(check_ticket(data[..length].to_vec()), Err("malformed"), "{length} bytes");
        }
        assert_eq!(check_ticket([data, &[0]].concat()), Err("malformed"));
        assert_eq!(check_ticket([data, &vec![0; 1 << 20]].concat()), Err("oversized"));
    });
}

fn flipped_bit_in_any_byte_is_refused<M: SimulatedMachine>() {
    let (validator, shown) = (M::validator(), M::default().peer(DAY));
    simulate(0, async |_| {
        assert_eq!(check_ticket_now(&validator, &shown), until_day(1));
        for index in 0..shown.1.data().len() {
            let mut data = shown.1.data().to_vec();
            data[index] ^= 1 << (index % 8);
            assert!(validator.validate(&data, &shown.0).is_err(), "byte {index}");
        }
    });
}

fn peer_with_many_tickets_is_refused<M: SimulatedMachine>() {
    let (peer, ticket) = M::default().peer(DAY);
    let add =
        |peer: PeerEntry, byte: u8| peer.add_ticket(Ticket::new(ticket.class, vec![byte].into()));
    let showing = |count: u8| ((0..count).fold(peer.clone(), add), ticket.clone());
    assert_eq!(check_ticket(&M::validator(), &showing(4)), until_day(1));
    assert_eq!(check_ticket(&M::validator(), &showing(5)), Err("too_many_tickets"));
}

fn ticket_has_the_measurements_of_its_machine<M: SimulatedMachine>() {
    let evidence = M::default().configfs().evidence(&[0; 64]).unwrap();
    let listing = MeasurementListing::of_ticket(M::default().peer(DAY).1.data()).unwrap();
    assert_eq!(listing, MeasurementListing::of_evidence(&evidence).unwrap());
    assert_eq!(listing.platform(), M::PLATFORM);
}

macro_rules! instantiate {
    ($machine:ty: $($test:ident)*) => {$(
        #[test]
        fn $test() {
            super::$test::<$machine>();
        }
    )*};
}

macro_rules! platform {
    ($name:ident, $machine:ty, $validator:ty, $other:ty) => {
        mod $name {
            use super::*;

            instantiate! {
                $machine:
                matching_machine_passes_until_its_ticket_expires
                stolen_ticket_is_refused
                ticket_of_another_network_is_refused
                other_report_data_are_refused
                ticket_from_the_future_is_refused_beyond_the_leeway
                truncated_extended_and_oversized_tickets_are_refused
                peer_with_many_tickets_is_refused
                ticket_has_the_measurements_of_its_machine
            }

            #[test]
            #[ignore = "long"]
            fn flipped_bit_in_any_byte_is_refused() {
                super::flipped_bit_in_any_byte_is_refused::<$machine>();
            }

            #[test]
            fn age_and_lifetime_are_limited() {
                let (validator, shown) =
                    (<$machine>::validator, <$machine>::default().peer(3 * DAY));
                assert_eq!(check_ticket(&validator().max_age(DAY), &shown), until_day(1));
                assert_eq!(
                    check_ticket_after(DAY, &validator().max_age(DAY), &shown),
                    Err("too_old")
                );
                assert_eq!(check_ticket(&validator().not_before(day(1)), &shown), Err("too_old"));
                assert_eq!(check_ticket(&validator().max_lifetime(3 * DAY), &shown), until_day(3));
                assert_eq!(check_ticket(&validator().max_lifetime(DAY), &shown), Err("lifetime"));
                assert_ne!(validator().max_age(DAY).signature(), validator().signature());
            }

            #[test]
            fn validator_without_a_measurement_refuses_all() {
                let (validator, shown) = (<$validator>::new(), <$machine>::default().peer(DAY));
                assert_eq!(check_ticket(&validator, &shown), Err("no_measurement_required"));
                assert!(validator.fault().unwrap().contains("call `require_"));
            }

            #[test]
            fn ticket_of_another_platform_is_refused() {
                let shown = <$other>::default().peer(DAY);
                assert_eq!(check_ticket(&<$machine>::validator(), &shown), Err("other_platform"));
            }
        }
    };
}

platform!(tdx, Domain, Tdx, Guest);
platform!(snp, Guest, Snp, Realm);
platform!(cca, Realm, Cca, Domain);
