//! The example of the chapter on types.

use mosaik::primitives::json::Json;
use rust_decimal::Decimal;

#[mosaik::data(json)]
#[derive(Clone)]
#[serde(tag = "type")]
pub enum Payment {
    Cash,
    Card { last_digits: String },
}

#[mosaik::group_state("shop.orders", quorum = 3)]
#[derive(Clone, Default)]
pub struct Orders {
    #[serde(with = "mosaik::primitives::json")]
    total: Decimal,
    payments: Vec<Payment>,
}

#[mosaik::group_state]
impl Orders {
    pub fn pay(&mut self, amount: Json<Decimal>, payment: Payment) -> Json<Decimal> {
        self.total += *amount;
        self.payments.push(payment);
        Json(self.total)
    }
}
