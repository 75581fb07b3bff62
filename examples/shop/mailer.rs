//! Sends each buyer a ticket.

use mosaik::{futures::TryStreamExt, groups::ClientOf};

pub async fn run(shop: ClientOf<crate::state::Shop>) -> anyhow::Result<()> {
    let mut sales = shop.sales().subscribe_or_wait("mailer");
    while let Some(sale) = sales.try_next().await? {
        println!("mail {}: order {} for {:?}", sale.offset(), sale.1.id, sale.0);
        sale.done().await?;
    }
    Ok(())
}
