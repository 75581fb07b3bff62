//! The cost of idle collections, stand-alone and as fields of one struct, measured in a fresh
//! process.

use std::{future::Future, pin::Pin, time::Duration};

use super::{Numbers, online};
use crate::{
    cluster::nodes,
    figures::{
        Figures, Goal, Unit,
        process::{of_child, watch},
    },
};

const CHILD: &str = "--idle-collections";

/// Sixteen maps in one group.
#[mosaik::replicated("bench.idle.fields")]
pub struct Fields {
    pub a: Map<u64, u64>,
    pub b: Map<u64, u64>,
    pub c: Map<u64, u64>,
    pub d: Map<u64, u64>,
    pub e: Map<u64, u64>,
    pub f: Map<u64, u64>,
    pub g: Map<u64, u64>,
    pub h: Map<u64, u64>,
    pub i: Map<u64, u64>,
    pub j: Map<u64, u64>,
    pub k: Map<u64, u64>,
    pub l: Map<u64, u64>,
    pub m: Map<u64, u64>,
    pub n: Map<u64, u64>,
    pub o: Map<u64, u64>,
    pub p: Map<u64, u64>,
}

/// The collections to keep open.
#[derive(Clone, Copy)]
enum Idle {
    Maps(usize),
    Fields,
}

/// Returns the workload if this is the measured child process: collections on a single node. It
/// reports resident bytes and the share of one core.
pub fn child() -> Option<Pin<Box<dyn Future<Output = String>>>> {
    let mut args = std::env::args().skip(1);
    (args.next()? == CHILD).then_some(())?;
    let idle = match &*args.next()? {
        "fields" => Idle::Fields,
        count => Idle::Maps(count.parse().ok()?),
    };
    Some(Box::pin(run(idle)))
}

async fn run(idle: Idle) -> String {
    const WATCHED: Duration = Duration::from_secs(5);
    let nodes = nodes(1).await;
    let mut maps = Vec::new();
    let mut fields = None;
    match idle {
        Idle::Maps(count) => {
            let open = |number| Numbers::writer(&nodes[0], &*format!("idle {number}"));
            maps.extend((0..count).map(open));
        }
        Idle::Fields => fields = Some(Fields::writer(&nodes[0])),
    }
    let all = maps.iter().map(Numbers::when).chain(fields.as_ref().map(FieldsWriter::when));
    for when in all {
        online(when).await;
    }
    // Until the founding and what follows it is over.
    watch(Duration::from_secs(3), WATCHED).await
}

async fn measure(idle: Idle) -> [f64; 2] {
    match idle {
        Idle::Maps(count) => of_child(&[CHILD, &count.to_string()]),
        Idle::Fields => of_child(&[CHILD, "fields"]),
    }
}

/// The twin of many is a node without collections; that of fields has one map.
pub async fn all(figures: &mut Figures) {
    let cases = [
        ("idle/1000-memory", Unit::Bytes, Goal::None),
        ("idle/1000-cpu", Unit::Share, Goal::Itself(0.05)),
    ];
    figures.compare_all(cases, |_| measure(Idle::Maps(1000)), |_| measure(Idle::Maps(0))).await;
    let cases = [
        ("idle/16-fields-memory", Unit::Bytes, Goal::Ratio(1.1)),
        ("idle/16-fields-cpu", Unit::Share, Goal::Itself(0.01)),
    ];
    figures.compare_all(cases, |_| measure(Idle::Fields), |_| measure(Idle::Maps(1))).await;
}
