//! `topology`.

use std::{collections::BTreeSet, io};

use anyhow::ensure;
use mosaik::{
    PeerId, UniqueId,
    inspect::{MemberRole, Overview, PipelineOverview},
};

use crate::{
    args::TopologyFormat,
    observer::Observer,
    output::{Output, Tone, list, printable, rate},
    select,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum VertexKind {
    Role,
    Node,
    /// A stream that lacks one end.
    Stream,
    Group,
    Function,
    Pipeline,
}

impl VertexKind {
    /// Returns true if data flows along the edges to such a vertex.
    fn is_receiver(self) -> bool {
        matches!(self, Self::Role | Self::Node)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Vertex {
    kind: VertexKind,
    /// Orders roles by their declaration.
    position: usize,
    title: String,
    /// The name in a diagram's source.
    key: String,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Edge {
    from: Vertex,
    to: Vertex,
    label: String,
}

pub async fn run(
    observer: &Observer,
    format: TopologyFormat,
    only_roles: bool,
    out: &Output,
) -> anyhow::Result<()> {
    let overview = observer.overview_with_notes(&observer.survey_rates().await, out);
    ensure!(!only_roles || !overview.roles.is_empty(), "no node declares roles; leave out --roles");

    let mut edges = role_edges(&overview);
    let shown = overview.roles.iter().filter(|role| role.wanted > 0 || !role.nodes.is_empty());
    let mut vertices = BTreeSet::from_iter(shown.map(|shown| role(&overview, &shown.name)));
    if !only_roles {
        edges.extend(node_edges(observer, &overview));
        vertices.extend(overview.peers.iter().map(|peer| node(observer, &overview, &peer.id)));
    }
    vertices.extend(edges.iter().flat_map(|edge| [edge.from.clone(), edge.to.clone()]));

    Ok(out.either(&overview, || match format {
        TopologyFormat::Text => text(&vertices, &edges, out),
        TopologyFormat::Dot => dot(&vertices, &edges, out),
        TopologyFormat::Mermaid => mermaid(&vertices, &edges, out),
    })?)
}

fn node(observer: &Observer, overview: &Overview, peer: &PeerId) -> Vertex {
    let mut title = observer.title(peer);
    if let Ok(at) = overview.peers.binary_search_by_key(peer, |known| known.id)
        && !overview.peers[at].roles.is_empty()
    {
        title += &format!(": {}", list(&overview.peers[at].roles));
    }
    Vertex { kind: VertexKind::Node, position: 0, title, key: format!("n{:.16}", peer.to_string()) }
}

/// Returns the vertex of a role, or of another end of a flow.
fn role(overview: &Overview, name: &str) -> Vertex {
    let position = overview.roles.iter().position(|role| role.name == name);
    let title = match position.map(|position| &overview.roles[position]) {
        Some(role) => format!("role {name} ({} ready, wants {})", role.ready.len(), role.wanted),
        None => name.to_owned(),
    };
    Vertex {
        kind: VertexKind::Role,
        position: position.unwrap_or(usize::MAX),
        title,
        key: format!("r{:.16}", UniqueId::hash(name.as_bytes()).to_string()),
    }
}

fn role_edges(overview: &Overview) -> Vec<Edge> {
    let edges = overview.flows.iter().map(|flow| Edge {
        from: role(overview, &flow.from),
        to: role(overview, &flow.to),
        label: format!("{} {} {}", flow.kind, flow.name, rate(flow.rate, "/s")),
    });
    edges.collect()
}

/// Returns the vertex of a stream, a group, a function or a pipeline.
fn hub(kind: VertexKind, word: &str, id: &UniqueId, name: &Option<String>) -> Vertex {
    let title = format!("{word} {}", select::name(id, name));
    Vertex { kind, position: 0, title, key: format!("h{}{:.16}", kind as u8, id.to_string()) }
}

fn node_edges(observer: &Observer, overview: &Overview) -> Vec<Edge> {
    let node = |peer: &PeerId| node(observer, overview, peer);
    let mut edges = Vec::new();
    let mut add = |from, to, label: String| edges.push(Edge { from, to, label });

    for stream in &overview.streams {
        let name = select::name(&stream.id, &stream.name);
        let hub = hub(VertexKind::Stream, "stream", &stream.id, &stream.name);
        for flow in &stream.flows {
            add(
                node(&flow.producer),
                node(&flow.consumer),
                format!("{name} {}", rate(flow.rate, "/s")),
            );
        }

        let (sending, receiving): (BTreeSet<_>, BTreeSet<_>) =
            stream.flows.iter().map(|flow| (flow.producer, flow.consumer)).unzip();
        for producer in stream.producers.iter().filter(|producer| !sending.contains(&producer.peer))
        {
            add(node(&producer.peer), hub.clone(), "no consumer".into());
        }
        for consumer in stream.consumers.difference(&receiving) {
            add(node(consumer), hub.clone(), "no producer".into());
        }
    }

    for group in &overview.groups {
        let hub = hub(VertexKind::Group, &group.kind, &group.id, &Some(group.title.clone()));
        for member in &group.members {
            let term =
                (member.role == MemberRole::Leader).then(|| format!(", term {}", group.term));
            add(
                node(&member.peer),
                hub.clone(),
                format!("{}{}", member.role, term.unwrap_or_default()),
            );
        }
    }

    for function in &overview.functions {
        let hub = hub(VertexKind::Function, "function", &function.id, &function.name);
        for handler in &function.handlers {
            add(node(&handler.peer), hub.clone(), "serves".into());
        }
        for caller in &function.callers {
            add(node(caller), hub.clone(), "calls".into());
        }
    }

    edges.extend(pipeline_edges(observer, overview));
    edges
}

/// Connects each source to its pipeline, and the pipeline to each of its steps.
fn pipeline_edges(observer: &Observer, overview: &Overview) -> BTreeSet<Edge> {
    let mut edges = BTreeSet::new();
    for PipelineOverview { source, report, .. } in &overview.pipelines {
        let id = UniqueId::from(report.name.as_str());
        let pipeline = hub(VertexKind::Pipeline, "pipeline", &id, &Some(report.name.clone()));
        let label = match &report.waits_for {
            Some(waits_for) if report.is_stalled => {
                format!("{}; waits for {waits_for}", report.path())
            }
            _ => report.path(),
        };
        edges.insert(Edge { from: node(observer, overview, source), to: pipeline.clone(), label });

        let stages = report.stages.iter().map(|stage| {
            hub(VertexKind::Function, "function", &stage.id, &Some(stage.name.clone()))
        });
        let group = report.group.as_ref().map(|(id, name)| {
            match overview.groups.iter().find(|group| group.id == *id) {
                Some(group) => hub(VertexKind::Group, &group.kind, id, &Some(group.title.clone())),
                None => hub(VertexKind::Group, "group", id, &Some(name.clone())),
            }
        });
        for (to, number) in stages.chain(group).zip(1..) {
            edges.insert(Edge { from: pipeline.clone(), to, label: format!("step {number}") });
        }
    }
    edges
}

fn text(vertices: &BTreeSet<Vertex>, edges: &[Edge], out: &Output) -> io::Result<()> {
    let mut by_node = std::collections::BTreeMap::<&str, Vec<&Edge>>::new();
    for edge in edges {
        by_node.entry(&edge.from.key).or_default().push(edge);
    }

    for vertex in vertices.iter().filter(|vertex| vertex.kind.is_receiver()) {
        out.line(Tone::Bold.of(&vertex.title))?;
        let rows = by_node.get(vertex.key.as_str()).into_iter().flatten().map(|edge| {
            let arrow = if edge.to.kind.is_receiver() { "  ->" } else { "  --" };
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

    for Vertex { kind, title, key, .. } in vertices {
        let shape = match kind {
            VertexKind::Role => "box3d",
            VertexKind::Node => "box",
            VertexKind::Stream => "cds",
            VertexKind::Group => "cylinder",
            VertexKind::Function => "ellipse",
            VertexKind::Pipeline => "hexagon",
        };
        out.line(format_args!("  {key} [label=\"{}\", shape={shape}];", quoted(title)))?;
    }

    for Edge { from, to, label } in edges {
        let style = if to.kind.is_receiver() { "" } else { ", style=dashed, dir=none" };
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
    let escape = |c: char| match c.is_alphanumeric() || " .,:/()-".contains(c) {
        true => c.to_string(),
        false => format!("#{};", u32::from(c)),
    };
    let quoted = |text: &str| text.chars().map(escape).collect::<String>();

    out.line("flowchart LR")?;

    for Vertex { kind, title, key, .. } in vertices {
        let (open, close) = match kind {
            VertexKind::Role => ("[[", "]]"),
            VertexKind::Node => ("[", "]"),
            VertexKind::Stream => (">", "]"),
            VertexKind::Group => ("[(", ")]"),
            VertexKind::Function => ("([", "])"),
            VertexKind::Pipeline => ("{{", "}}"),
        };
        out.line(format_args!("  {key}{open}\"{}\"{close}", quoted(title)))?;
    }

    edges.iter().try_for_each(|Edge { from, to, label }| {
        let line = if to.kind.is_receiver() { "-->" } else { "-.-" };
        out.line(format_args!("  {} {line}|\"{}\"| {}", from.key, quoted(label), to.key))
    })
}
