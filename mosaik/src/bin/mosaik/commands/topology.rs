//! `topology`.

use std::{collections::BTreeSet, io};

use mosaik::{
    PeerId,
    inspect::{MemberRole, Overview},
};

use crate::{
    args::TopologyFormat,
    observer::Observer,
    output::{Output, Tone, printable, rate},
    select,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum VertexKind {
    Node,
    /// A stream that lacks one end.
    Stream,
    Group,
    Function,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Vertex {
    kind: VertexKind,
    title: String,
    /// The name in a diagram's source.
    key: String,
}

#[derive(Debug)]
struct Edge {
    from: Vertex,
    to: Vertex,
    label: String,
}

pub async fn run(observer: &Observer, format: TopologyFormat, out: &Output) -> anyhow::Result<()> {
    let overview = observer.overview_with_notes(&observer.survey_rates().await, out);
    let edges = edges(observer, &overview);
    let nodes = overview.peers.iter().map(|peer| node(observer, &peer.id));
    let ends = edges.iter().flat_map(|edge| [edge.from.clone(), edge.to.clone()]);
    let vertices: BTreeSet<Vertex> = nodes.chain(ends).collect();
    Ok(out.either(&overview, || match format {
        TopologyFormat::Text => text(&vertices, &edges, out),
        TopologyFormat::Dot => dot(&vertices, &edges, out),
        TopologyFormat::Mermaid => mermaid(&vertices, &edges, out),
    })?)
}

fn node(observer: &Observer, peer: &PeerId) -> Vertex {
    Vertex {
        kind: VertexKind::Node,
        title: observer.title(peer),
        key: format!("n{:.16}", peer.to_string()),
    }
}

fn edges(observer: &Observer, overview: &Overview) -> Vec<Edge> {
    let node = |peer: &PeerId| node(observer, peer);
    let hub = |kind, word: &str, id: &mosaik::UniqueId, name| {
        let title = format!("{word} {}", select::name(id, name));
        Vertex { kind, title, key: format!("h{}{:.16}", kind as u8, id.to_string()) }
    };
    let mut edges = Vec::new();
    let mut add = |from, to, label: String| edges.push(Edge { from, to, label });
    for it in &overview.streams {
        let name = select::name(&it.id, &it.name);
        let hub = hub(VertexKind::Stream, "stream", &it.id, &it.name);
        for flow in &it.flows {
            add(
                node(&flow.producer),
                node(&flow.consumer),
                format!("{name} {}", rate(flow.rate, "/s")),
            );
        }
        let ends: (BTreeSet<_>, BTreeSet<_>) =
            it.flows.iter().map(|it| (it.producer, it.consumer)).unzip();
        for producer in it.producers.iter().filter(|it| !ends.0.contains(&it.peer)) {
            add(node(&producer.peer), hub.clone(), "no consumer".into());
        }
        for consumer in it.consumers.difference(&ends.1) {
            add(node(consumer), hub.clone(), "no producer".into());
        }
    }
    for it in &overview.groups {
        let hub = hub(VertexKind::Group, &it.kind, &it.id, &it.name);
        for member in &it.members {
            let term = (member.role == MemberRole::Leader).then(|| format!(", term {}", it.term));
            add(
                node(&member.peer),
                hub.clone(),
                format!("{}{}", member.role, term.unwrap_or_default()),
            );
        }
    }
    for it in &overview.functions {
        let hub = hub(VertexKind::Function, "function", &it.id, &it.name);
        it.handlers.iter().for_each(|it| add(node(&it.peer), hub.clone(), "serves".into()));
        it.callers.iter().for_each(|peer| add(node(peer), hub.clone(), "calls".into()));
    }
    edges
}

fn text(vertices: &BTreeSet<Vertex>, edges: &[Edge], out: &Output) -> io::Result<()> {
    let mut by_node = std::collections::BTreeMap::<&str, Vec<&Edge>>::new();
    edges.iter().for_each(|edge| by_node.entry(&edge.from.key).or_default().push(edge));
    for vertex in vertices.iter().filter(|vertex| vertex.kind == VertexKind::Node) {
        out.line(Tone::Bold.of(&vertex.title))?;
        let rows = by_node.get(vertex.key.as_str()).into_iter().flatten().map(|edge| {
            let arrow = if edge.to.kind == VertexKind::Node { "  ->" } else { "  --" };
            vec![Tone::Dim.of(arrow), (&edge.to.title).into(), (&edge.label).into()]
        });
        out.table(&[], rows.collect())?;
    }
    Ok(())
}

fn dot(vertices: &BTreeSet<Vertex>, edges: &[Edge], out: &Output) -> io::Result<()> {
    let quoted = |text: &str| printable(text).replace('\\', "\\\\").replace('"', "\\\"");
    out.line("digraph mosaik {")?;
    out.line("  rankdir=LR;")?;
    for Vertex { kind, title, key } in vertices {
        let shape = match kind {
            VertexKind::Node => "box",
            VertexKind::Stream => "cds",
            VertexKind::Group => "cylinder",
            VertexKind::Function => "ellipse",
        };
        out.line(format_args!("  {key} [label=\"{}\", shape={shape}];", quoted(title)))?;
    }
    for Edge { from, to, label } in edges {
        let style = if to.kind == VertexKind::Node { "" } else { ", style=dashed, dir=none" };
        out.line(format_args!(
            "  {} -> {} [label=\"{}\"{style}];",
            from.key,
            to.key,
            quoted(label)
        ))?;
    }
    out.line("}")
}

fn mermaid(vertices: &BTreeSet<Vertex>, edges: &[Edge], out: &Output) -> io::Result<()> {
    // Mermaid reads HTML and Markdown in labels, so all other signs become entity codes.
    let escape = |it: char| match it.is_alphanumeric() || " .,:/()-".contains(it) {
        true => it.to_string(),
        false => format!("#{};", u32::from(it)),
    };
    let quoted = |text: &str| text.chars().map(escape).collect::<String>();
    out.line("flowchart LR")?;
    for Vertex { kind, title, key } in vertices {
        let (open, close) = match kind {
            VertexKind::Node => ("[", "]"),
            VertexKind::Stream => (">", "]"),
            VertexKind::Group => ("[(", ")]"),
            VertexKind::Function => ("([", "])"),
        };
        out.line(format_args!("  {key}{open}\"{}\"{close}", quoted(title)))?;
    }
    edges.iter().try_for_each(|Edge { from, to, label }| {
        let line = if to.kind == VertexKind::Node { "-->" } else { "-.-" };
        out.line(format_args!("  {} {line}|\"{}\"| {}", from.key, quoted(label), to.key))
    })
}
