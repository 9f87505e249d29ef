//! The diagrams of the example applications.

use super::layout::Placed;
use super::{Diagram, Graph, Kind, Part, mermaid, svg};
use cloudlysis_core::manifest::Overrides;
use cloudlysis_process::application;
use serde_json::json;
use std::path::Path;

/// An example of an earlier release that has only schedules, relative to `examples`.
const BEACON: &str = "../nodes/tests/released/2fb01c52/examples/beacon";

fn graph(example: &str) -> Graph {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../examples").join(example);
    Graph::of(&application::load(&folder, &Overrides::default()).expect("an application"))
}

#[test]
fn a_flowchart_has_every_part_and_every_message() {
    insta::assert_snapshot!(mermaid::write(&graph(BEACON)));
}

#[test]
fn boxes_are_inside_the_picture_and_do_not_overlap() {
    let is_apart = |a: &Placed, b: &Placed| a.x + a.width <= b.x || a.y + a.height <= b.y;
    for example in ["bank", BEACON, "booking", "claims", "shop"] {
        let diagram = Diagram::of(&graph(example));
        for (at, one) in diagram.boxes.iter().enumerate() {
            assert!(one.x + one.width < diagram.width && one.y + one.height < diagram.height, "{one:?}");
            let overlapping =
                diagram.boxes[..at].iter().find(|other| !is_apart(one, other) && !is_apart(other, one));
            assert!(overlapping.is_none(), "{one:?} and {overlapping:?}");
        }
        assert_eq!(svg::write(&diagram).matches("marker-end").count(), diagram.edges.len());
    }
}

#[test]
fn a_diagram_has_reads_and_erasures() {
    let graph = graph("claims");
    let has_edge = |is_it: fn(&Part, &Part) -> bool| graph.edges.iter().any(|(from, to)| is_it(from, to));
    assert!(has_edge(|from, to| from.name.as_str() == "erased" && to.kind == Kind::Saga));
    assert!(has_edge(|_, to| to.kind == Kind::ViewRead) && has_edge(|_, to| to.kind == Kind::AggregateRead));
}

#[test]
fn an_outline_has_what_any_case_of_a_program_can_do() {
    let diagram = json!(Diagram::of(&graph("booking")));
    let outline = &diagram["sagas"]["stay"];
    let reactions = outline["reactions"].as_array().expect("a list");

    let paid = json!({
        "trigger": "payment.succeeded", "kind": "outcome", "starts": false,
        "steps": ["finish"], "timers": ["patience"], "completes": false,
    });
    assert!(reactions.contains(&paid), "{outline}");
    assert_eq!(outline["compensations"], json!({ "hold": ["free"], "payment": ["refund"] }));
}
