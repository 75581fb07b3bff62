#[mosaik::function]
async fn parse(line: String) -> u64;

#[mosaik::function]
async fn check(number: u64) -> Result<Result<u32, String>, ()>;

#[mosaik::function]
async fn round(price: f64) -> u32;

#[mosaik::group_state("chain", quorum = 3)]
#[derive(Clone, Default)]
struct Chain;

#[mosaik::group_state]
impl Chain {
    pub fn submit(&mut self, number: u32) -> bool {
        number > 0
    }
}

#[mosaik::pipeline(through(parse, round), into = Chain::submit)]
async fn between_stages(line: String) -> bool;

#[mosaik::pipeline(through(parse), into = Chain::submit)]
async fn before_the_command(line: String) -> bool;

#[mosaik::pipeline(into = parse)]
async fn at_the_start(number: u8) -> u64;

#[mosaik::pipeline(through(round), into = Chain::submit)]
async fn at_the_end(price: f64) -> String;

#[mosaik::pipeline(through(check), into = Chain::submit)]
async fn other_refusal(number: u64) -> Result<bool, u8>;

fn main() {}
