//! A request that no handler could read.

use mosaik::Network;
use tokio::time::Instant;

#[mosaik::data]
#[derive(Clone, Debug)]
enum Rule {
    Always,
    Not(Box<Rule>),
}

#[mosaik::function("tests.deep")]
async fn holds(rule: Rule) -> bool {
    matches!(rule, Rule::Always)
}

#[mosaik::network_test(sim)]
async fn request_that_is_too_deep_fails_at_once_and_says_so(nodes: [Network; 2]) {
    let _serving = holds::serve(&nodes[0]).unwrap();
    let caller = holds::caller(&nodes[1]);
    assert!(caller.call(Rule::Always).await.unwrap());

    let deep = (0..200).fold(Rule::Always, |rule, _| Rule::Not(Box::new(rule)));
    let began = Instant::now();
    let error = caller.call(deep).await.unwrap_err().to_string();
    assert!(error.contains("nested deeper than 128 levels"), "{error}");
    assert_eq!(Instant::now(), began);
}
