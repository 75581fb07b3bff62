//! The procedures of `operating.md`, word for word.

use super::bank::Bank;

const NO_ERRORS: [&str; 0] = [];

const SET_ADDRESS: &str = "mosaik call bank.ledger set_address ann '1 Oak Lane' --once first";

#[track_caller]
fn assert_has(transcript: &str, text: &str) {
    assert!(transcript.contains(text), "`{text}` is not in\n{transcript}");
}

#[tokio::test]
#[ignore = "long"]
async fn scrub_erases_an_address_from_all_files() {
    let mut bank = Bank::open().await;
    bank.run(SET_ADDRESS).await;
    bank.run("rollout").await;
    bank.run("cp -r ada/groups copy && mv copy ada/groups/0000000000000001.damaged").await;
    assert_has(&bank.run("grep -rl 'Oak Lane' ada").await, "damaged");
    assert_has(&bank.follow("Erasing personal data").await, "is scrubbed on 3 members");
    bank.run(
        "mosaik backup bank.ledger new.backup && ! grep -r 'Oak Lane' ada ben cleo new.backup",
    )
    .await;
    assert_has(
        &bank.run(&format!("! {SET_ADDRESS}")).await,
        "it was applied, and its response is lost",
    );
    assert_eq!(bank.run("mosaik get bank.ledger accounts").await, "{}\n");

    bank.run(
        "mosaik call bank.ledger set_address bob 'Ash Way' && mosaik call bank.ledger close bob",
    )
    .await;
    bank.run("stop cleo").await;
    assert_has(
        &bank.run("! mosaik groups scrub bank.ledger --yes").await,
        "(it cannot be reached)",
    );
    bank.run("! grep -r 'Ash Way' ada ben && grep -rq 'Ash Way' cleo").await;
    bank.run("start cleo").await;
    bank.run("while grep -rq 'Ash Way' cleo; do sleep 0.1; done").await;
    bank.run("rollout").await;
    assert_eq!(bank.close("").await, NO_ERRORS);
}

#[tokio::test]
#[ignore = "long"]
async fn group_key_is_rotated_without_a_failed_payment() {
    let mut bank = Bank::open().await;
    assert_has(
        &bank.run("echo early > new.key && mosaik get bank.ledger --key-file new.key").await,
        "lack --rotated-keys",
    );
    let transcript = bank.follow("Replacing a leaked key").await;
    assert_has(&transcript, "still admits the previous key of bank.ledger");
    assert!(!transcript.contains("uses the previous key"), "{transcript}");
    assert_has(&bank.run("! mosaik get bank.ledger").await, "the key is not that of the group");
    bank.run("start late --client --rotated-keys bank.legder=new.key").await;
    bank.run("until mosaik doctor | grep '(late).*refused for an outdated'; do :; done").await;
    bank.run("mosaik doctor | grep 'keys for bank.legder, and no such group'").await;
    bank.run("stop ada").await;
    assert_has(&bank.run("! ./ledger-node --data-dir ada").await, "would admit the replaced key");
    assert_eq!(bank.close("--rotated-keys bank.ledger=both.keys").await, NO_ERRORS);
}

#[tokio::test]
#[ignore = "long"]
async fn network_secret_is_rotated_without_a_failed_payment() {
    let mut bank = Bank::open().await;
    assert_has(&bank.follow("Replacing the network's secret").await, "is healthy: 4 of 4 nodes");
    bank.run("! mosaik get bank.ledger --wait 1s").await;
    assert_eq!(bank.close("--rotated-secrets new.secret").await, NO_ERRORS);
}

#[tokio::test]
#[ignore = "long"]
async fn tickets_become_required_without_a_failed_payment() {
    let mut bank = Bank::open().await;
    let transcript = bank.follow("Beginning to require tickets").await;
    assert!(!transcript.contains("would be refused"), "{transcript}");
    assert_has(&bank.run("! mosaik get bank.ledger").await, "lacks a valid ticket");
    bank.run("rollout --tickets dry-run").await;
    assert_has(
        &bank.run("mosaik get bank.ledger accounts && mosaik doctor").await,
        "would be refused",
    );
    assert_eq!(bank.close("").await, NO_ERRORS);
}

#[tokio::test]
#[ignore = "long"]
async fn quorum_rises_and_falls_without_a_failed_payment() {
    let mut bank = Bank::open().await;
    assert_has(&bank.follow("Changing the quorum").await, "3 of 3");
    assert_eq!(bank.close("").await, NO_ERRORS);
}

#[tokio::test]
#[ignore = "long"]
async fn group_moves_with_every_acknowledged_payment() {
    let mut bank = Bank::open().await;
    bank.follow("Moving a group").await;
    bank.await_readiness().await;
    assert_has(&bank.run("! mosaik status").await, "is frozen by a final backup");
    bank.run(&format!("! {SET_ADDRESS} && {SET_ADDRESS} --network bank-2")).await;
    assert_eq!(bank.close("--network bank-2").await, ["Refused(Frozen)"]);
}

#[tokio::test]
#[ignore = "long"]
async fn votes_spread_over_three_sites() {
    let mut bank = Bank::open().await;
    assert_has(&bank.follow("Spreading voters over sites").await, "with the failure domain north");
    bank.run("mosaik groups | grep -E '\\((ada|ben|cleo)\\) +learner'").await;
    bank.run("stop fay").await;
    bank.run("start gus").await;
    bank.run("until mosaik doctor | grep 'failure-domain to .*(gus)'; do :; done").await;
    assert_eq!(bank.close("").await, NO_ERRORS);
}

#[tokio::test]
#[ignore = "long"]
async fn repaired_record_is_in_the_nightly_backup() {
    let mut bank = Bank::open().await;
    bank.run(SET_ADDRESS).await;
    assert_has(&bank.run("! mosaik get bank.ledger --limit 1").await, "by its path");
    let repair = bank.follow("Repairing a record").await;
    assert_eq!(
        Vec::from_iter(repair.lines()),
        [r#"{"address":"1 Oak Lane"}"#, "\"2 Elm Row\"", "\"2 Elm Row\""]
    );
    assert_has(&bank.follow("A nightly backup").await, r#"{"address":"2 Elm Row"}"#);
    assert_eq!(bank.close("").await, NO_ERRORS);
}

#[tokio::test]
#[ignore = "long"]
async fn group_that_awaits_its_restore_does_not_replace_its_backup() {
    let mut bank = Bank::open().await;
    bank.run("mosaik backup bank.ledger good && cp good copy").await;
    bank.run("start spare --network new --quorum 1 --await-restore bank.ledger").await;
    bank.run("until mosaik groups --network new | grep 'online.*leader'; do :; done").await;
    for flag in ["", "--local", "--final"] {
        let backup = format!("! mosaik backup bank.ledger good --network new --yes {flag}");
        assert_has(&bank.run(&backup).await, "waits for `mosaik restore`");
    }
    assert_has(
        &bank.run("! mosaik get bank.ledger --network new").await,
        "waits for `mosaik restore`",
    );
    bank.run("cmp good copy && mosaik restore bank.ledger good --network new --wait 60s").await;
    bank.run(&format!("{SET_ADDRESS} --network new")).await;
}

#[tokio::test]
#[ignore = "long"]
async fn node_without_the_rotated_secret_is_not_recovered() {
    let mut bank = Bank::open().await;
    // No other process binds this address.
    let [.., high, low] = std::process::id().to_be_bytes();
    let ada = format!("127.100.{high}.{low}:24700");
    bank.run("echo 'a secret that is new' > new.secret").await;
    bank.run("stop client ada ben").await;
    bank.run(&format!("start ada --rotated-secrets new.secret --bind {ada}")).await;
    bank.run("until mosaik status | grep recover; do :; done").await;
    let recover = format!("! mosaik groups recover bank.ledger --yes --bootstrap {ada}");
    assert_has(&bank.run(&recover).await, "under another secret");
}

#[tokio::test]
#[ignore = "long"]
async fn old_members_are_reported_during_and_after_a_restore() {
    let mut bank = Bank::open().await;
    bank.run(
        "mosaik backup bank.ledger old && for n in 1 2 3; do mosaik call bank.ledger pay $n; done",
    )
    .await;
    bank.run("stop client ben cleo").await;
    bank.run("until mosaik status | grep 'accepts no commands'; do :; done").await;
    assert_has(&bank.run("! mosaik restore bank.ledger old --wait 3s").await, "(ada) has a state");
    bank.run("stop ada").await;
    bank.run("start fay gus hal --await-restore bank.ledger").await;
    bank.run("mosaik restore bank.ledger old --wait 60s").await;
    bank.run("start ada ben cleo").await;
    bank.run("until mosaik status | grep 'returned after a restore'; do :; done").await;
    bank.run("stop ada ben cleo").await;
    bank.run("until mosaik status; do sleep 1; done").await;
}
