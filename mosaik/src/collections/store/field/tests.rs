use proptest::{collection::vec, prelude::*};

use super::*;
use crate::collections::{
    fuzzing::place,
    map::{MapKind, MapState},
    store::FieldKind,
    table::op,
    testing::{carry_out, ending, words},
};

type Numbers = MapKind<u8, u16>;

fn command() -> impl Strategy<Value = Vec<u8>> {
    let (key, value) = (0..6_u8, any::<u16>());
    let stay = (0..3_u64).prop_map(|times| times * 1_000_000_000);
    prop_oneof![
        4 => (key.clone(), value)
            .prop_map(|(key, value)| words(op::INSERT).value(&key).value(&value)),
        2 => (key.clone(), value, stay).prop_map(|(key, value, stay)| {
            words(op::INSERT_FOR).value(&key).value(&value).number(stay)
        }),
        2 => key.prop_map(|key| words(op::REMOVE).value(&key)),
        1 => Just(()).prop_map(|()| words(op::CLEAR)),
    ]
    .prop_map(|words| words.bytes().to_vec())
}

/// Commands that are published together.
#[derive(Clone, Debug)]
struct Batch {
    commands: Vec<Vec<u8>>,
    ending: Option<ExpiryTrigger>,
    /// If set, the batch runs as a transaction that is kept (true) or rolled back (false).
    tried: Option<bool>,
    /// True if a reader holds on to the published state.
    looks: bool,
}

fn batch() -> impl Strategy<Value = Batch> {
    let commands = vec(command(), 0..4);
    (commands, prop::option::of(ending()), any::<Option<bool>>(), any::<bool>())
        .prop_map(|(commands, ending, tried, looks)| Batch { commands, ending, tried, looks })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn two_states_that_take_turns_are_as_one(batches in vec(batch(), 1..20)) {
        let kind = FieldKind::of::<Numbers>();
        let mut field = kind.work(kind.make().1);
        let mut expected = MapState::<u8, u16>::default();
        let mut seen = Vec::new();
        for Batch { commands, ending, tried, looks } in batches {
            let at = CommandOrigin { index: 1, time_us: 1_000_000, ..place() };
            let before = expected.clone();
            if tried.is_some() {
                field.begin();
            }
            for command in commands {
                field.step(CommandReader(&command), &at, &mut BytesMut::new()).unwrap();
                carry_out::<Numbers>(&mut expected, &command).unwrap();
            }
            if let Some(ending) = ending {
                field.end(&ending, &at);
                Numbers::end(&mut expected, &ending, &mut |_| {});
            }
            if let Some(keep) = tried {
                field.settle(keep);
                expected = if keep { expected } else { before };
            }
            let published = field.state();
            field.tell();
            seen.push((published.clone(), expected.clone()));
            for (published, expected) in &seen {
                let published: &MapState<u8, u16> = published.as_any().downcast_ref().unwrap();
                prop_assert_eq!(published, expected);
                prop_assert_eq!(Numbers::lives(published), Numbers::lives(expected));
            }
            if !looks {
                seen.pop();
            }
        }
    }
}
