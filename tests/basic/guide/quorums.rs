//! The examples of the chapter on quorums.

use mosaik::{
    Network,
    groups::{ApplyContext, GroupEvent, GroupKey},
};
use mosaik_tests::{secs, within};

#[mosaik::group_state("cinema.seats", quorum = elastic)]
#[derive(Clone, Default)]
pub struct Seats {
    taken: std::collections::BTreeMap<u8, String>,
}

#[mosaik::group_state]
impl Seats {
    /// Books the first free seat. A replay books the seat that the guest was told, or none.
    pub fn book(&mut self, guest: String, ctx: &ApplyContext) -> Option<u8> {
        let is_free = |seat: &u8| !self.taken.contains_key(seat);
        let seat = match ctx.replayed::<Option<u8>>() {
            Some(first) => first.filter(is_free)?,
            None => (1..=100).find(is_free)?,
        };
        self.taken.insert(seat, guest);
        Some(seat)
    }
}

#[mosaik::network_test(sim, seed = 1)]
async fn a_seat_that_was_booked_twice_is_reported(nodes: [Network; 2]) -> anyhow::Result<()> {
    nodes.partition(&[&[0], &[1]]);
    let [seats, others] =
        nodes.each_ref().map(|it| Seats::join(it, GroupKey::from_secret("a key")));
    assert_eq!(
        (seats.book("Ann".into()).await?, others.book("Ann".into()).await?),
        (Some(1), Some(1))
    );
    nodes.heal();
    let reported = async {
        let mut events = seats.events();
        while let Ok(event) = events.recv().await {
            let GroupEvent::Replayed { changed, .. } = event else { continue };
            for change in &changed {
                let SeatsCommand::Book { guest } = change.command()?;
                let (before, after): (Option<u8>, Option<u8>) = (change.before()?, change.after()?);
                println!("{guest} had seat {before:?}, and now has {after:?}");
            }

            let [change] = &changed[..] else { panic!("{changed:?}") };
            return Ok((change.method.clone(), change.before()?, change.after()?));
        }
        anyhow::bail!("no replay")
    };
    assert_eq!(
        within(secs(60), "the replay", reported).await?,
        ("book".into(), Some(1_u8), None::<u8>)
    );

    let ctx = ApplyContext::for_tests().with_replayed(&Some(7_u8));
    assert_eq!(Seats::default().book("Ben".into(), &ctx), Some(7));
    Ok(())
}
