use mosaik::collections::{Cell, Map, Once, PriorityQueue, Set, Vec};

#[mosaik::replicated("ui.readers")]
pub struct World {
    pub players: Map<u8, u8>,
}

fn write(
    map: Map<u8, u8, false>,
    set: Set<u8, false>,
    vec: Vec<u8, false>,
    cell: Cell<u8, false>,
    once: Once<u8, false>,
    queue: PriorityQueue<u8, u8, u8, { u64::MAX }, false>,
    world: WorldReader,
) {
    drop(map.remove(&1));
    drop(set.extend([1]));
    drop(vec.push_back(1));
    drop(cell.write(1));
    drop(once.write(1));
    drop(queue.pop_max());
    drop(world.players().execute_many(vec![]));
    drop(world.transaction(|_| Ok(())));
}

fn main() {}
