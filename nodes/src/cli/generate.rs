//! The arguments of `cloudlysis generate`.

use super::ApplicationArguments;
use clap::{Args, ValueEnum};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct GenerateArguments {
    /// Language of the client.
    #[arg(value_enum)]
    pub language: Language,
    #[command(flatten)]
    pub application: ApplicationArguments,
    /// Write to this file instead of the standard output.
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Language {
    Typescript,
    Python,
}
