//! The arguments of `cloudlysis plan`, `deploy` and `rollback`.

use super::{NodeArguments, parse_var};
use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct PlanArguments {
    /// Folder of the application.
    #[arg(default_value = ".")]
    pub app_dir: PathBuf,
    #[command(flatten)]
    pub change: ChangeArguments,
}

#[derive(Debug, Args)]
pub struct RollbackArguments {
    /// Number of the version whose files and variables come back; by default, the one before the active version.
    pub version: Option<u32>,
    /// Only print the plan.
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub change: ChangeArguments,
}

#[derive(Debug, Args)]
pub struct ChangeArguments {
    /// Set a variable of app.yaml; can be repeated. Later versions inherit it.
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = parse_var)]
    pub vars: Vec<(String, String)>,
    /// Give an inherited variable its value from app.yaml again; can be repeated.
    #[arg(long, value_name = "NAME")]
    pub reset_var: Vec<String>,
    /// Treat warnings as errors.
    #[arg(long)]
    pub strict: bool,
    /// Go on despite the finding with this id; can be repeated. The version records it.
    #[arg(long, value_name = "ID")]
    pub accept: Vec<String>,
    /// Refuse unless this version is active; 0 stands for the folder before the first deployment.
    #[arg(long, value_name = "VERSION")]
    pub expect: Option<u32>,
    #[command(flatten)]
    pub node: NodeArguments,
}
