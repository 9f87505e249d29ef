//! The arguments of `cloudlysis new` and `cloudlysis schema`.

use clap::{Args, ValueEnum};
use cloudlysis_core::manifest::json_schema::FileKind;
use cloudlysis_core::wire::id::{IdError, Name};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct NewArguments {
    /// Folder of the new application. It must be empty or not exist.
    pub dir: PathBuf,
    /// Application to begin with.
    #[arg(long, value_enum, default_value = "shop")]
    pub template: Template,
    /// Name of the application; by default, the name of the folder.
    #[arg(long, value_parser = parse_name)]
    pub name: Option<Name>,
}

/// An application that is included in the program.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Template {
    /// Stock, orders and card payments.
    Shop,
    /// A list of tasks: one aggregate and one view.
    Minimal,
    /// Card payments that are authorised, then captured or released.
    Payment,
}

#[derive(Debug, Args)]
pub struct SchemaArguments {
    /// Describe only this kind of file; by default, the schema is for all of them.
    #[arg(long, value_enum)]
    pub kind: Option<SchemaKind>,
}

/// A kind of file in the folder of an application.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum SchemaKind {
    /// `aggregates/*.yaml`.
    Aggregate,
    /// `projections/*.yaml`.
    Projection,
    /// `sagas/*.yaml`.
    Saga,
    /// `effects/*.yaml`.
    Effect,
    /// `schedules/*.yaml`.
    Schedule,
    /// `webhooks/*.yaml`.
    Webhook,
    /// `access/*.yaml`.
    Role,
    /// `app.yaml`.
    App,
    /// `definitions.yaml`.
    Definitions,
    /// `tests/*.yaml`.
    Test,
    /// `simulation/*.yaml`.
    Simulation,
}

impl From<SchemaKind> for FileKind {
    fn from(kind: SchemaKind) -> Self {
        match kind {
            SchemaKind::Aggregate => Self::Aggregate,
            SchemaKind::Projection => Self::Projection,
            SchemaKind::Saga => Self::Saga,
            SchemaKind::Effect => Self::Effect,
            SchemaKind::Schedule => Self::Schedule,
            SchemaKind::Webhook => Self::Webhook,
            SchemaKind::Role => Self::Role,
            SchemaKind::App => Self::App,
            SchemaKind::Definitions => Self::Definitions,
            SchemaKind::Test => Self::Test,
            SchemaKind::Simulation => Self::Simulation,
        }
    }
}

fn parse_name(text: &str) -> Result<Name, IdError> {
    Name::parse(text)
}
