use proptest::{collection::vec, prelude::*};

use super::*;
use crate::collections::{
    fuzzing::origin,
    kinds::map::{MapKind, MapState},
    store::FieldKind,
    table::op,
    testing::{apply_command, trigger, words},
};

type Numbers = MapKind<u8, u16>;

fn command() -> impl Strategy<Value = Vec<u8>> {
    let (key, value) = (0..6_u8, any::<u16>());
    let lifetime = (0..3_u64).prop_map(|times| times * 1_000_000_000);
    prop_oneof![
        4 => (key.clone(), value)
            .prop_map(|(key, value)| words(op::INSERT).value(&key).value(&value)),
        2 => (key.clone(), value, lifetime).prop_map(|(key, value, lifetime)| {
            words(op::INSERT_FOR).value(&key).value(&value).number(lifetime)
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
    trigger: Option<ExpiryTrigger>,
    /// If set, the batch runs as a transaction that is kept (true) or rolled back (false).
    tried: Option<bool>,
    /// True if a reader holds on to the published state.
    has_reader: bool,
}

fn batch() -> impl Strategy<Value = Batch> {
    let commands = vec(command(), 0..4);
    (commands, prop::option::of(trigger()), any::<Option<bool>>(), any::<bool>()).prop_map(
        |(commands, trigger, tried, has_reader)| Batch { commands, trigger, tried, has_reader },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn double_buffered_field_matches_single_state(batches in vec(batch(), 1..20)) {
        let kind = FieldKind::of::<Numbers>();
        let mut field = kind.work(None);
        let mut expected = MapState::<u8, u16>::default();
        let mut seen = Vec::new();
        for Batch { commands, trigger, tried, has_reader } in batches {
            let at = CommandOrigin { index: 1, time_us: 1_000_000, ..origin() };
            let before = expected.clone();
            if tried.is_some() {
                field.begin();
            }
            for command in commands {
                field.step(CommandReader(&command), &at, &mut BytesMut::new()).unwrap();
                apply_command::<Numbers>(&mut expected, &command).unwrap();
            }
            if let Some(trigger) = trigger {
                field.end(&trigger, &at);
                Numbers::end(&mut expected, &trigger, &mut |_| {});
            }
            if let Some(keep) = tried {
                field.finish(keep);
                expected = if keep { expected } else { before };
            }
            let published = field.state();
            field.emit_changes();
            seen.push((published.clone(), expected.clone()));
            for (published, expected) in &seen {
                let published: &MapState<u8, u16> = published.as_any().downcast_ref().unwrap();
                prop_assert_eq!(published, expected);
                prop_assert_eq!(Numbers::expiries(published), Numbers::expiries(expected));
            }
            if !has_reader {
                seen.pop();
            }
        }
    }
}
