//! A verdict that changes while the peer's tickets stay the same.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use mosaik::{
    Network, UniqueId,
    collections::{CollectionConfig, Set},
    discovery::{Config, PeerEntry},
    testing::simulate,
    tickets::{Expiration, InvalidTicket, Ticket, TicketClass, TicketValidator},
};
use mosaik_tests::secs;
use tokio::time::sleep;

/// Passes every ticket for ever, but `revocable` only while the switch is off.
#[derive(Clone, Default)]
struct RevocationSwitch(Arc<AtomicBool>);

impl TicketValidator for RevocationSwitch {
    fn class(&self) -> TicketClass {
        "switch".into()
    }

    fn signature(&self) -> UniqueId {
        self.class()
    }

    fn validate(&self, ticket: &[u8], _: &PeerEntry) -> Result<Expiration, InvalidTicket> {
        if ticket == b"revocable" && self.0.load(Relaxed) {
            Err(InvalidTicket)
        } else {
            Ok(Expiration::Never)
        }
    }
}

impl RevocationSwitch {
    fn show(&self, node: &Network, text: &'static str) {
        node.discovery().add_ticket(Ticket::new(self.class(), text.into())).unwrap();
    }

    /// Sets the switch, and lets a minute pass in which the peer's record stays the same.
    async fn set(&self, is_revoked: bool) {
        self.0.store(is_revoked, Relaxed);
        sleep(secs(62)).await;
    }
}

#[mosaik::network_test(sim)]
async fn streams_and_callers_apply_a_revocation_within_a_minute(here: Network, there: Network) {
    let switch = RevocationSwitch::default();
    switch.show(&there, "revocable");
    let producer = here.streams().producer::<u8>().require_ticket(switch.clone()).build().unwrap();
    let consumer = here.streams().consumer::<u16>().require_ticket(switch.clone()).build();
    let caller = here.functions().caller::<u8, u8, ()>().require_ticket(switch.clone()).build();
    let _ends = (there.streams().consume::<u8>(), there.streams().produce::<u16>());
    let handler = there.functions().handler().require_handler_ticket(switch.clone());
    let _handler = handler.serve(async |number: u8, _| Ok::<u8, ()>(number)).unwrap();
    for is_revoked in [false, true, false] {
        switch.set(is_revoked).await;
        let peers =
            [producer.consumers().count(), consumer.producers().count(), caller.candidates().len()];
        assert_eq!(peers, [usize::from(!is_revoked); 3]);
    }
}

#[mosaik::network_test(sim)]
async fn group_applies_a_revocation_within_a_minute(here: Network, there: Network) {
    let switch = RevocationSwitch::default();
    switch.show(&here, "lasting");
    switch.show(&there, "revocable");
    let config = || CollectionConfig::default().require_ticket(switch.clone());
    let writer = Set::<bool>::new_with_config(&here, "set", config());
    let reader = Set::<bool>::reader_with_config(&there, "set", config());
    for is_revoked in [false, true] {
        switch.set(is_revoked).await;
        writer.insert(is_revoked).await.unwrap();
        sleep(secs(5)).await;
        assert_eq!(reader.contains(&is_revoked), !is_revoked);
    }
}

#[test]
fn gate_applies_a_revocation_within_a_minute() {
    simulate(0, async |simulation| {
        let switch = RevocationSwitch::default();
        let here = simulation.builder().require_ticket(switch.clone()).build().await.unwrap();
        let discovery = Config::builder().with_bootstrap(here.local().id());
        let there = simulation.builder().with_discovery(discovery).build().await.unwrap();
        switch.show(&there, "revocable");
        for is_revoked in [false, true, false] {
            switch.set(is_revoked).await;
            assert_eq!(here.discovery().catalog().get(&there.local().id()).is_none(), is_revoked);
        }
    });
}
