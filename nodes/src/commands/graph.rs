//! `cloudlysis graph`: prints the diagram of an application.

use super::{CommandError, print};
use crate::application;
use crate::cli::{GraphArguments, GraphFormat};
use crate::graph::{Diagram, Graph, mermaid, svg};

pub(super) fn run(GraphArguments { application, format }: &GraphArguments) -> Result<(), CommandError> {
    let graph = Graph::of(&application::load(&application.app_dir, &application.overrides())?);
    print(&match format {
        GraphFormat::Mermaid => mermaid::write(&graph),
        GraphFormat::Svg => svg::write(&Diagram::of(&graph)),
    });
    Ok(())
}
