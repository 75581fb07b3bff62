//! The attacks on ARM CCA.

use mosaik::tee::cca::RealmMeasurement;
use simulated_tee::cca::Realm;

use super::*;

#[test]
fn platform_must_be_listed_secured_and_of_a_known_profile() {
    assert_eq!(
        check_machine(Realm { instance: [2; 33], ..Realm::default() }),
        Err("untrusted_root")
    );
    assert_eq!(check_machine(Realm { lifecycle: 0x4000, ..Realm::default() }), Err("lifecycle"));
    assert_eq!(check_machine(Realm { profile: "another", ..Realm::default() }), Err("profile"));
    let other_key = Realm::validator().accept_platform([1; 33], [4; 97]);
    assert_eq!(check_ticket(&other_key, &Realm::default().peer(DAY)), Err("signature"));
}

#[test]
fn platform_and_realm_of_two_tokens_are_refused() {
    assert_eq!(
        check_machine(Realm { certified_key: "another", ..Realm::default() }),
        Err("realm_binding")
    );
}

#[test]
fn measurements_firmware_and_personalization_can_be_required() {
    assert_eq!(check_machine(Realm { initial: [9; 32], ..Realm::default() }), Err("measurement"));
    let (Realm { extended, firmware, .. }, shown) = (Realm::default(), Realm::default().peer(DAY));
    let [extended, firmware, other] = [extended[3], firmware, [9; 32]].map(RealmMeasurement::new);
    let cca = Realm::validator;
    assert_eq!(check_ticket(&cca().require_extended(3, other.clone()), &shown), Err("measurement"));
    assert_eq!(check_ticket(&cca().allow_firmware(other), &shown), Err("tcb"));
    assert_eq!(check_ticket(&cca().require_personalization([1; 64]), &shown), Err("host_data"));
    let from_text = extended.to_string().to_uppercase().parse().unwrap();
    let all = cca().require_extended(3, from_text).allow_firmware(firmware);
    assert_eq!(check_ticket(&all.require_personalization([0; 64]), &shown), until_day(1));
}
