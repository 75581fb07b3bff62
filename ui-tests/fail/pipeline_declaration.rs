#[mosaik::pipeline(through(check))]
async fn without_an_end(number: u64);

#[mosaik::pipeline(into = store)]
async fn with_a_body(number: u64) {}

#[mosaik::pipeline(into = store)]
async fn with_two_items(first: u64, second: u64);

#[mosaik::pipeline(key = "from", through = check, into = "store", retry_for = 5)]
async fn with_wrong_forms(number: u64);

fn main() {}
