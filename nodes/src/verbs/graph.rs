//! `cloudlysis graph`: prints the diagram of an application.

use super::{VerbError, print};
use crate::cli::{GraphArguments, GraphFormat};
use cloudlysis_gateway::graph::{Diagram, Graph, mermaid, svg};
use cloudlysis_process::application;

pub(super) fn run(GraphArguments { application, format }: &GraphArguments) -> Result<(), VerbError> {
    let graph = Graph::of(&application::load(&application.app_dir, &application.overrides())?);
    print(&match format {
        GraphFormat::Mermaid => mermaid::write(&graph),
        GraphFormat::Svg => svg::write(&Diagram::of(&graph)),
    });
    Ok(())
}
