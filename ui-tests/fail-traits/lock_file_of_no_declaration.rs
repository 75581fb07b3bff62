#[mosaik::data]
struct Position(u8);

fn main() {
    mosaik::testing::assert_compatible!("schemas.lock", [Position]);
}
