//! Writes a graph as a Mermaid flowchart. Its ids are numbers, because a name such as `end` is a keyword there.

use super::{Graph, Kind, Part};
use cloudlysis_core::CollectTree;
use std::collections::BTreeMap;

pub fn write(graph: &Graph) -> String {
    let ids: BTreeMap<&Part, usize> = graph.parts.iter().zip(0..).collect_tree();
    let mut lines = vec!["flowchart LR".to_owned()];
    for (at, Part { kind, aggregate, name }) in graph.parts.iter().enumerate() {
        let label = format!("\"{} {name}\"", kind.as_str());
        lines.push(match kind {
            Kind::Aggregate => format!("  subgraph n{at} [{label}]"),
            Kind::Command => format!("    n{at}[{label}]"),
            Kind::Event => format!("    n{at}([{label}])"),
            Kind::View | Kind::ViewRead | Kind::AggregateRead => format!("  n{at}[({label})]"),
            Kind::Saga => format!("  n{at}[[{label}]]"),
            Kind::Schedule | Kind::Webhook => format!("  n{at}{{{{{label}}}}}"),
            Kind::Effect => format!("  n{at}[/{label}/]"),
        });

        // The subgraph of an aggregate ends after its last command or event.
        let is_inside = *kind == Kind::Aggregate || aggregate.is_some();
        if is_inside && graph.parts.get(at + 1).is_none_or(|next| next.aggregate.is_none()) {
            lines.push("  end".to_owned());
        }
    }

    // An edge to a command is dotted; all others are solid.
    lines.extend(graph.edges.iter().map(|(from, to)| {
        format!("  n{} {} n{}", ids[from], if to.kind == Kind::Command { "-.->" } else { "-->" }, ids[to])
    }));
    lines.join("\n")
}
