//! The command among nodes that run two versions of their types.

use mosaik::{Datum, Network, collections::Map, groups::GroupKey};
use mosaik_tests::{eventually, secs, within};
use serde_json::json;
use tokio::task::JoinHandle;

use super::{
    RunningCommand, as_json, assert_has, fails, observing, outcome, running::three, succeeds,
};

/// Declares one version of a stream, a function and a group.
macro_rules! version {
    ($module:ident {$($field:tt)*} ($($parameter:tt)*)) => {
        mod $module {
            #[mosaik::stream("upgrading.readings")]
            #[derive(Clone, Default)]
            pub struct Reading {
                $($field)*
                pub celsius: u8,
            }

            #[mosaik::function("upgrading.version")]
            pub async fn version(_number: u8, $($parameter)*) -> String {
                stringify!($module).into()
            }

            #[mosaik::group_state("upgrading.till", quorum = 1, upgrade = "by-hand")]
            #[derive(Clone, Default)]
            pub struct Till {
                $($field)*
                pub total: u64,
            }

            #[mosaik::group_state]
            impl Till {
                pub fn add(&mut self, amount: u64) {
                    self.total += amount;
                }
            }
        }
    };
}

version!(old {}());
version!(new { pub note: Option<String>, } (_note: Option<String>));
version!(broken { pub note: Option<String>, pub owner: String, } (_owner: String));

fn key() -> GroupKey {
    GroupKey::from_secret("upgrading")
}

/// Sends default items until the task is aborted.
fn produce<D: Datum + Default>(node: &Network) -> JoinHandle<()> {
    let producer = node.streams().producer::<D>().with_stream_id("upgrading.readings");
    let (producer, mut clock) = (producer.build().unwrap(), tokio::time::interval(secs(1) / 20));
    tokio::spawn(async move {
        while producer.send(D::default()).await.is_ok() {
            clock.tick().await;
        }
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_is_shown_and_switched_by_hand() {
    let (name, nodes) = three().await;
    let run = |words: &str| {
        let mut command = observing(&name, &nodes[2], words);
        command.env("MOSAIK_GROUP_KEY", "upgrading");
        command
    };
    let ada = old::Till::join(&nodes[0], key());
    within(secs(30), "the group", ada.when().online()).await;
    let ben = new::Till::join(&nodes[1], key());
    let notes = Map::<u8, u8>::new(&nodes[2], "notes");
    within(secs(30), "the second member", ben.when().online()).await;
    within(secs(30), "the map", notes.when().online()).await;
    for node in &nodes {
        within(secs(30), "readiness", node.readiness().wait()).await.unwrap();
    }
    let holds = |count| ben.upgrade_status().is_some_and(|it| it.holds.len() == count);
    eventually(secs(30), "the holds", || holds(3)).await;
    let status = ben.upgrade_status().unwrap();
    let [agreed, own] =
        [&status.agreed_types, &status.own_types].map(|it| format!("version 0 (types {it})"));
    let held = "online; holds the switch back: runs other types, upgrades by hand";
    let listed = format!("0 ({})", status.agreed_types);
    assert_has(&succeeds(&mut run("groups")).await, &[&listed, held, &format!("has {own}")]);
    let described = succeeds(&mut run("describe upgrading.till")).await;
    assert_has(&described, &[&format!("agreed {agreed}"), "shown the types of", held]);
    let described = succeeds(&mut run("describe ben")).await;
    assert_has(&described, &[&format!("own {own}"), "(ada) runs other types"]);
    let waits = format!("note upgrade upgrading.till works in {agreed}, and waits to switch");
    assert_has(&succeeds(&mut run("doctor")).await, &[&waits, "-> run the new program on all"]);
    let hold = &as_json(&mut run("groups")).await[1]["upgrade"]["holds"][0];
    assert_eq!(
        [&hold["peer"], &hold["reason"]],
        [&json!(nodes[0].local().id()), &json!("other-types")]
    );
    fails(&mut run("groups upgrade upgrading.till"), "(ada) runs other types; run the new").await;

    ada.leave().await.unwrap();
    drop(ada);
    eventually(secs(30), "the last hold", || holds(1) && ben.is_leader()).await;
    assert_has(
        &succeeds(&mut run("status")).await,
        &["run `mosaik groups upgrade upgrading.till`"],
    );
    let mut wrong = run("groups upgrade upgrading.till");
    fails(wrong.env("MOSAIK_GROUP_KEY", "guess"), "the key is not that of the group").await;
    let switched = succeeds(&mut run("groups upgrade upgrading.till")).await;
    assert_eq!(switched, format!("upgrading.till has switched to {own}\n"));
    assert_eq!(ben.upgrade_status().unwrap().agreed_types, status.own_types);
    assert_eq!(as_json(&mut run("groups upgrade upgrading.till")).await["has_switched"], false);
    assert_has(&succeeds(&mut run("groups upgrade notes")).await, &["nothing to switch to"]);
    drop(notes);

    let _misfit = old::Till::join(&nodes[2], key());
    let is_refused = || nodes[2].readiness().reasons().concat().contains("is refused");
    eventually(secs(30), "the refusal", is_refused).await;
    let (code, output, _) = outcome(&mut run("doctor")).await;
    assert_eq!(code, 1);
    assert_has(&output, &["problem groups upgrading.till refuses", "the field `Till.note`"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_accepts_compatible_versions_and_names_the_field_of_others() {
    let (name, nodes) = three().await;
    let run = |words: &str| observing(&name, &nodes[0], words);
    let _new = (new::Reading::producer(&nodes[0]), new::version::serve(&nodes[0]).unwrap());
    let _old = (old::Reading::consumer(&nodes[1]), old::version::caller(&nodes[1]));
    assert_has(
        &succeeds(&mut run("doctor")).await,
        &[
            "note streams upgrading.readings has several versions, and no end refuses another; the \
            field `Reading.note` is missing on",
            "note functions upgrading.version has several versions",
        ],
    );

    let _broken = (broken::Reading::consumer(&nodes[2]), broken::version::caller(&nodes[2]));
    let (code, output, _) = outcome(&mut run("doctor")).await;
    assert_eq!(code, 1);
    assert_has(
        &output,
        &[
            "problem streams upgrading.readings has different types: in the item, `Reading.owner` \
            is a string on",
            "(cleo) and no field on",
            "-> a field that only one side has must be an `Option`",
            "problem functions upgrading.version has different types: in the request",
        ],
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_reaches_the_version_that_takes_its_arguments() {
    let (name, nodes) = three().await;
    let run = |words: &str| observing(&name, &nodes[0], &format!("call upgrading.version {words}"));
    let _handlers =
        (old::version::serve(&nodes[0]).unwrap(), new::version::serve(&nodes[1]).unwrap());
    assert_eq!(as_json(&mut run("1")).await, "old");
    assert_eq!(as_json(&mut run("1 note")).await, "new");
    let (code, _, errors) = outcome(&mut run("1 note more")).await;
    assert_eq!(code, 1);
    assert_has(&errors, &["takes u8 on", "takes (u8, Option<String>) on"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tap_follows_a_producer_to_its_next_version() {
    let (name, nodes) = three().await;
    let sending = produce::<old::Reading>(&nodes[1]);
    let tap = |words| RunningCommand::start(&mut observing(&name, &nodes[0], words));
    let mut taps = ["tap upgrading.readings", "tap upgrading.readings --subscribe"].map(tap);
    let (old, new) = (r#"{"celsius":0}"#, r#"{"note":null,"celsius":0}"#);
    for tap in &mut taps {
        assert_has(&tap.line().await, &[old]);
    }
    sending.abort();
    let has_ended = || nodes[1].discovery().me().streams().is_empty();
    eventually(secs(30), "the end of the producer", has_ended).await;
    produce::<new::Reading>(&nodes[1]);
    for tap in &mut taps {
        let mut line = tap.line().await;
        while line.ends_with(old) {
            line = tap.line().await;
        }
        assert_has(&line, &[new]);
    }
}
