//! Readers that come once the log has been cut: a snapshot brings them all fields, and what ends
//! entries.

use mosaik::{Network, collections::SetCommand, groups::ConsensusConfig};
use mosaik_tests::{eventually, secs};

use super::{done, online, reach};

/// A field of each kind.
#[mosaik::replicated("tests.shop", consensus = ConsensusConfig::fast(), snapshot_every = 5)]
pub struct Shop {
    pub stock: Map<String, u32>,
    pub log: Vec<u32>,
    pub open: Set<String>,
    pub owner: Once<String>,
    pub best: PriorityQueue<u32, String, u32, 3>,
    pub sold: u32,
}

fn key(text: &str) -> String {
    text.to_owned()
}

#[mosaik::network_test(sim, seed = 1)]
async fn late_member_gets_all_fields_and_expiries_in_one_snapshot(nodes: [Network; 3]) {
    let [one, two, three] = nodes;
    let shop = Shop::writer(&one);
    let other = Shop::writer(&two);
    online(shop.when()).await;
    online(other.when()).await;
    for number in 0..10 {
        done(shop.log().push_back(number)).await;
        done(shop.best().insert(number, number.to_string(), number)).await;
    }
    done(shop.stock().insert(key("tea"), 3)).await;
    done(shop.stock().insert_for(key("milk"), 1, secs(60))).await;
    done(other.stock().insert_while_member(key("cake"), 2)).await;
    done(shop.open().insert(key("front"))).await;
    done(shop.open().insert_for(key("back"), secs(60))).await;
    done(other.open().insert_while_member(key("side"))).await;
    done(shop.owner().write(key("ann"))).await;
    done(shop.sold().write(7)).await;
    let written = done(shop.open().execute(SetCommand::Remove(key("front")))).await;

    let late = Shop::reader(&three);
    reach(late.when(), written).await;
    assert_eq!(
        late.stock().iter_sorted().collect::<Vec<_>>(),
        shop.stock().iter_sorted().collect::<Vec<_>>()
    );
    assert_eq!((late.stock().len(), late.stock().get(&key("cake"))), (3, Some(2)));
    assert!(late.log().iter().eq(0..10_u32));
    assert_eq!(late.open().iter_sorted().collect::<Vec<_>>(), [key("back"), key("side")]);
    assert_eq!((late.owner().read(), late.sold().read()), (Some(key("ann")), Some(7)));
    assert!(late.best().iter().eq(shop.best().iter()) && late.best().len() == 3);

    drop(other);
    two.shutdown().await;
    let (stock, open) = (late.stock(), late.open());
    let gone = || !stock.contains_key(&key("cake")) && !open.contains(&key("side"));
    eventually(secs(30), "the end of a member's entries", gone).await;
    let over = || stock.len() == 1 && open.is_empty();
    eventually(secs(90), "the end of the others", over).await;
    assert_eq!(stock.get(&key("tea")), Some(3));
}
