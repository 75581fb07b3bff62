//! Sources and handlers with different versions of an item's type.

use mosaik_tests::secs;

use super::*;

/// Declares one version of an order, of its stage and of its pipeline.
macro_rules! version {
    ($module:ident($($mark:ident)?) { $($field:tt)* }) => {
        mod $module {
            #[mosaik::data($($mark)?)]
            #[derive(Clone, Debug, Default, PartialEq)]
            pub struct Order {
                pub id: u64,
                $($field)*
            }

            #[mosaik::function("tests.pass")]
            pub async fn pass(order: Order) -> Order {
                order
            }

            #[mosaik::function("tests.keep")]
            pub async fn keep(order: Order) -> String {
                format!("{order:?}")
            }

            #[mosaik::pipeline("tests.place", key = order.id, through(pass), into = keep)]
            pub async fn place(order: Order) -> String;
        }
    };
}

version!(old() {});
version!(new() { pub coupon: Option<u8> });
version!(old_json(json) {});
version!(new_json(json) { pub coupon: Option<u8> });

/// Tests two versions, between which a report names this part.
macro_rules! tests {
    ($module:ident: $old:ident, $new:ident, $part:literal) => {
        mod $module {
            use super::*;

            #[mosaik::network_test(sim, timeout = "1h")]
            async fn item_with_a_new_field_waits_for_a_handler_that_has_it(nodes: [Network; 3]) {
                let _handlers = ($old::pass::serve(&nodes[1]), $new::keep::serve(&nodes[2]));
                let orders = $new::place::open(&nodes[0]);

                let with_coupon = $new::Order { id: 1, coupon: Some(10) };
                let with_coupon = orders.submit(with_coupon).await.unwrap();
                let without = orders.submit($new::Order { id: 2, coupon: None }).await.unwrap();
                assert_eq!(without.await.unwrap(), "Order { id: 2, coupon: None }");

                sleep(secs(400)).await;
                let waits_for = orders.report().waits_for.unwrap();
                assert!(waits_for.contains($part), "{waits_for}");

                let _new = $new::pass::serve(&nodes[2]);
                assert_eq!(with_coupon.await.unwrap(), "Order { id: 1, coupon: Some(10) }");
            }

            #[mosaik::network_test(sim, timeout = "1h")]
            async fn old_source_passes_on_no_response_that_it_would_cut(nodes: [Network; 3]) {
                let add_coupon = async |order, _| Ok($new::Order { coupon: Some(10), ..order });
                let _handlers =
                    ($new::pass::serve_with(&nodes[1], add_coupon), $old::keep::serve(&nodes[2]));
                let orders = $old::place::open(&nodes[0]);

                let receipt = orders.submit($old::Order { id: 1 }).await.unwrap();
                sleep(secs(400)).await;
                let waits_for = orders.report().waits_for.unwrap();
                assert!(waits_for.contains($part), "{waits_for}");

                let _old = $old::pass::serve(&nodes[2]);
                assert_eq!(receipt.await.unwrap(), "Order { id: 1 }");
            }
        }
    };
}

tests!(binary: old, new, "`Order.coupon`");
tests!(json: old_json, new_json, "inside JSON");
