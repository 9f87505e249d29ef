//! The arguments of `cloudlysis graph`.

use super::ApplicationArguments;
use clap::{Args, ValueEnum};

#[derive(Debug, Args)]
pub struct GraphArguments {
    #[command(flatten)]
    pub application: ApplicationArguments,
    /// Format of the diagram.
    #[arg(long, value_enum, default_value = "mermaid")]
    pub format: GraphFormat,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum GraphFormat {
    /// A flowchart for Markdown files.
    Mermaid,
    /// A picture.
    Svg,
}
