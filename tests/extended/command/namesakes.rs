//! Groups of one type, with different keys.

use mosaik::{
    groups::{Configure, GroupKey, Outbox},
    network::NetworkBuilder,
};
use mosaik_tests::{eventually, lone, private_dir, secs, unique_name};

use super::{assert_has, fails, observing, outcome, succeeds};

#[mosaik::group_state("command.piece", quorum = 1)]
#[derive(Clone, Default)]
struct Piece {
    count: u64,
    #[outbox(keep = "64 MiB")]
    counts: Outbox<u64>,
}

#[mosaik::group_state]
impl Piece {
    pub fn add(&mut self) {
        self.count += 1;
        self.counts.push(self.count);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn namesakes_are_told_apart_by_their_ids_keys_or_own_names() {
    let name = unique_name();
    let node = lone(&name).build().await.unwrap();
    let [first, second] =
        ["first", "second"].map(|key| Piece::join(&node, GroupKey::from_secret(key)));
    let named =
        Piece::join_as(&node, GroupKey::from_secret("third"), |piece| piece.with_name("piece-3"));
    node.readiness().wait().await.unwrap();
    let mosaik = |words: &str, key: &str| {
        let mut command = observing(&name, &node, words);
        command.env("MOSAIK_GROUP_KEY", key);
        command
    };

    let titles =
        [&first, &second].map(|piece| format!("command.piece@{:.10}", piece.id().to_string()));
    let (_, status, _) = outcome(&mut mosaik("status", "")).await;
    assert_has(&status, &[&titles[0], &titles[1], "piece-3 online"]);
    for words in ["doctor".into(), format!("may-stop {}", node.local().id())] {
        let (_, output, _) = outcome(&mut mosaik(&words, "")).await;
        assert_has(&output, &[&titles[0], &titles[1]]);
    }

    succeeds(&mut mosaik("call command.piece add", "second")).await;
    succeeds(&mut mosaik(&format!("call {} add", titles[1]), "second")).await;
    succeeds(&mut mosaik("call piece-3 add", "third")).await;
    fails(&mut mosaik("call command.piece add", "neither"), "fits more than one group").await;
    let counts = || [&first, &second, &named].map(|piece| piece.read(|piece| piece.count));
    eventually(secs(10), "the calls", || counts() == [0, 2, 1]).await;

    succeeds(&mut mosaik("tap command.piece --after 0-0 --count 2", "second")).await;
    fails(&mut mosaik(&format!("call {} add", titles[0]), "second"), "may be that of another")
        .await;

    let directory = private_dir().unwrap();
    let words = format!("backup --node {}", node.local().id());
    outcome(mosaik(&words, "second").arg(directory.path())).await;
    let file = directory.path().join(titles[1].replace('@', ".") + ".backup");
    let words = format!("restore command.piece {}", file.display());
    let (_, _, notes) = outcome(&mut mosaik(&words, "first")).await;
    assert_has(&notes, &[&format!("has another key or name than {}", titles[0])]);
}

#[tokio::test(flavor = "multi_thread")]
async fn namesakes_that_only_join_are_told_apart_and_not_advised_to_recover() {
    let name = unique_name();
    let node = lone(&name).join_only().build().await.unwrap();
    let pieces = ["first", "second"].map(|key| Piece::join(&node, GroupKey::from_secret(key)));

    let ids = pieces.each_ref().map(|piece| format!("(group {:.10})", piece.id().to_string()));
    assert_has(&node.readiness().reasons().concat(), &[&ids[0], &ids[1]]);

    let (_, status, _) = outcome(&mut observing(&name, &node, "status")).await;
    assert_has(&status, &["none of them has a state"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_many_reasons_not_to_be_ready_shows_five() {
    let name = unique_name();
    let node = lone(&name).join_only().build().await.unwrap();
    let keys = ["a", "b", "c", "d", "e", "f", "g"].map(GroupKey::from_secret);
    let _pieces = keys.map(|key| Piece::join(&node, key));

    let (_, status, _) = outcome(&mut observing(&name, &node, "status --json")).await;
    assert_has(&status, &["; and 2 more, which `mosaik describe` lists"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_of_a_node_fails_if_a_waiting_group_gets_no_file() {
    let directory = private_dir().unwrap();
    let run = async |configure: fn(NetworkBuilder) -> NetworkBuilder,
                     pieces: &[&str],
                     verb: &str| {
        let name = unique_name();
        let node = configure(lone(&name)).build().await.unwrap();
        let mut handles = Vec::new();
        for piece in pieces {
            let key = GroupKey::from_secret(*piece);
            handles.push(Piece::join_as(&node, key, |builder| builder.with_name(*piece)));
        }
        for handle in &handles {
            handle.when().online().await;
        }

        let mut command = observing(&name, &node, &format!("{verb} --node {}", node.local().id()));
        outcome(command.arg(directory.path()).env("MOSAIK_GROUP_KEY", "saved")).await
    };

    assert_eq!(run(|node| node, &["saved"], "backup").await.0, 0);
    let both = ["saved", "unsaved"];
    assert_eq!(run(|node| node.await_restore("saved"), &both, "restore").await.0, 0);

    let awaits_both = |node: NetworkBuilder| node.await_restore("saved").await_restore("unsaved");
    let (code, output, errors) = run(awaits_both, &both, "restore").await;
    assert_eq!(code, 1);
    assert_has(&(output + &errors), &["restored saved", "of unsaved, which waits for one"]);
}
