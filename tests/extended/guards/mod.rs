//! Declared requirements hold on every route, and refuse whom the guide says.

mod clients;
mod cursors;
mod dry_runs;
mod handles;
mod routes;
mod secret_ids;

use mosaik::{
    Network,
    groups::{GroupBuilder, GroupKey, Quorum, StateMachine},
    tickets::{DryRun, Expiration, SharedKey},
};
use mosaik_tests::secs;

fn staff() -> SharedKey {
    SharedKey::new("00112233445566778899aabbccddeeff")
}

fn customers() -> SharedKey {
    SharedKey::new("ffeeddccbbaa99887766554433221100")
}

fn issue(key: &SharedKey, node: &Network) {
    node.discovery().add_ticket(key.issue(&node.local().id(), Expiration::Never)).unwrap();
}

fn key() -> GroupKey {
    GroupKey::from_secret("guards")
}

fn builder<M: StateMachine + Default>(node: &Network) -> GroupBuilder<'_, M> {
    node.groups().with_key(key()).with_quorum(Quorum::Strict(1)).with_state_machine(M::default())
}

#[track_caller]
fn within<F: Future>(future: F) -> impl Future<Output = F::Output> {
    mosaik_tests::within(secs(120), "the result", future)
}

/// Declares a counter with these options.
macro_rules! counter {
    ($name:ident, $($options:tt)*) => {
        #[mosaik::group_state("guards.counter", quorum = 1, $($options)*)]
        #[derive(Clone, Default)]
        struct $name(u64);

        #[mosaik::group_state]
        impl $name {
            pub fn add(&mut self) -> u64 {
                self.0 += 1;
                self.0
            }
        }
    };
}

counter!(Open,);
counter!(StaffOnly, require_ticket = staff());
counter!(StaffClients, require_ticket = DryRun(staff()), clients = staff());
counter!(ServesCustomers, require_ticket = staff(), clients = customers());
counter!(InZone, zone = "staff");
